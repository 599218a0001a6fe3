//! How a cluster becomes a member of a federation, by document or by request.

use causeway_api::ExportConsent;
use causeway_api::text::join_limited;
use causeway_catalog::{Catalog, MergeRule};
use causeway_model::{ClusterLabels, ClusterName, Label};
use causeway_wire::join_token::FederationToken;
use std::collections::BTreeSet;

/// The choices of a cluster that creates or joins a federation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FederationEntry {
    /// The federation.
    pub name: Label,
    /// The invitation. Without one, the federation is created.
    pub token: Option<FederationToken>,
    /// The labels that the cluster asks for.
    pub labels: ClusterLabels,
    /// The clusters that it does not link with.
    pub refused: BTreeSet<ClusterName>,
    /// Namespaces in which members' services merge with local ones.
    pub merge: MergeRule,
    /// What happens to its exports.
    pub consent: Option<ExportConsent>,
}

impl FederationEntry {
    /// The message for an entry that could widen exports and does not say whether it should.
    pub fn missing_consent(&self, catalog: &Catalog) -> Option<String> {
        let services = catalog.widening_exports().map(|export| export.service.to_string());
        let services = join_limited(services, 10, ", ");
        (self.consent.is_none() && !services.is_empty()).then(|| {
            format!(
                "existing exports would become visible to members of {} ({services}): choose \
                 \"share\" to allow that, or \"hold\" to keep them from the members",
                self.name
            )
        })
    }
}
