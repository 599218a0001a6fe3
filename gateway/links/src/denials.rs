//! What a linked cluster has denied, for telling it after it was restored.

use causeway_catalog::{Catalog, LinkRecord};
use causeway_wire::link::{MAX_REFUSED, PreRestoreDenials};

/// The revocations and refusals that this cluster knows of the peer of `link`.
pub(crate) fn pre_restore_denials(catalog: &Catalog, link: &LinkRecord) -> PreRestoreDenials {
    let roster = catalog.federation().map(|federation| &federation.roster);
    let profile =
        roster.zip(link.member).and_then(|(roster, id)| roster.profile(roster.member(&id)?));
    let refused = profile.into_iter().flat_map(|profile| &profile.refuses);
    PreRestoreDenials {
        revoked: link.revoked.clone(),
        refused: refused.take(MAX_REFUSED).copied().collect(),
    }
}
