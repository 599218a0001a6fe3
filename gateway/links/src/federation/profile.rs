//! Keeps this cluster's profile in the roster up to date.

use super::recording::record_received;
use super::signing::MemberSigner;
use crate::LinkError;
use crate::introduction::advertised_gateways;
use causeway_catalog::{Catalog, MemberStanding};
use causeway_gateway_state::ClusterReplica;
use causeway_model::federation::{MemberProfile, StatementBody};
use causeway_model::{RevokedSubject, SpiffeRole};
use causeway_runtime::clock::unix_now;
use std::time::Duration;
use tokio::time::sleep;

/// Minimum time between two checks. A new profile is a registry write in every member.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(super) async fn run(replica: &ClusterReplica) {
    let mut catalog = replica.registry.watch();
    loop {
        catalog.mark_unchanged();
        if !replica.is_leader() {
            // The leader goes first.
            sleep(2 * CHECK_INTERVAL).await;
        }
        let published = publish(replica).await.inspect_err(|error| {
            tracing::debug!(reason = error.reason().as_str(), "profile not published yet: {error}");
        });
        sleep(CHECK_INTERVAL).await;
        if published.is_ok() && catalog.changed().await.is_err() {
            // The process is shutting down.
            return std::future::pending().await;
        }
    }
}

/// Records a new profile if the roster's is outdated.
pub(super) async fn publish(replica: &ClusterReplica) -> Result<(), LinkError> {
    let catalog = replica.catalog();
    let Some(federation) = catalog.federation() else { return Ok(()) };
    let signer = MemberSigner::of(replica)?;
    let profile = current(replica, &catalog, &signer);
    if let Some(known) = federation.own_member().and_then(|own| federation.roster.profile(own))
        && (known.revision >= profile.revision
            || MemberProfile { revision: profile.revision, ..known.clone() } == profile)
    {
        return Ok(());
    }
    let draft =
        federation.roster.draft(federation.own, unix_now(), StatementBody::Profile(profile));
    let statement = signer.prepare(signer.sign(draft)?);
    // It is no error if another gateway was faster.
    record_received(replica, "federation", &[statement]).await
}

/// This cluster's profile according to `catalog`.
pub(super) fn current(
    replica: &ClusterReplica,
    catalog: &Catalog,
    signer: &MemberSigner,
) -> MemberProfile {
    let mut bundle = replica.own_bundle(catalog);
    bundle.revoked.retain(|revocation| match &revocation.subject {
        RevokedSubject::Identity(id) => !matches!(id.role(), SpiffeRole::Workload { .. }),
        RevokedSubject::Key(_) => true,
    });
    let members =
        catalog.federation().into_iter().flat_map(|federation| federation.roster.members());
    let refused = members.filter(|member| match catalog.member_standing(member) {
        MemberStanding::Refused | MemberStanding::KeyChanged => true,
        MemberStanding::Conflict(_) => catalog.link_by_id(member.cluster.id).is_none(),
        _ => false,
    });
    MemberProfile {
        cluster: replica.cluster(),
        revision: catalog.revision(),
        exchange_key: signer.key.exchange_public,
        roots: bundle.roots,
        revoked: bundle.revoked,
        gateways: advertised_gateways(catalog.gateways().cloned().collect()),
        refuses: refused.map(|member| member.cluster.id).collect(),
    }
}
