//! The configuration store: everything that gateways send with a revision. Pure.
//!
//! Every value is a [`Versioned`], which applies the only acceptance rule,
//! [`Version::may_replace`]. [`Incarnations`] decides which incarnation is the current one.

mod assignment_history;
mod incarnations;
mod platform_value;
mod received_policies;
mod service_table;
mod versioned;

pub use assignment_history::{AssignmentHistory, RecordedPort};
pub(crate) use incarnations::{GatewayOrigin, IncarnationError, Incarnations, Succession};
pub(crate) use platform_value::{PLATFORM_GRACE, PlatformValue};
pub(crate) use received_policies::{MissedChange, ReceivedPolicies};
pub(crate) use service_table::ServiceTable;
pub(crate) use versioned::{Accepted, Decision, Delivery, Versioned};

use crate::routes::CachedRoute;
use causeway_model::ingress::IngressEntries;
use causeway_model::{Defaults, GatewayFacts, Incarnation, NodeId, Revision, TrustDomain, Version};
use causeway_wire::addresses::Placement;
use causeway_wire::control::{Assigned, EgressPolicies, Keys, ServiceAccess};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A gateway, and the incarnation that its revisions belong to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Source {
    pub(crate) gateway: NodeId,
    pub(crate) incarnation: Incarnation,
}

/// The newest configuration from any gateway. A value's own `revision` field is always 0, so that
/// equal content compares as equal.
#[derive(Debug, Default)]
pub(crate) struct ConfigStore {
    pub(crate) incarnations: Incarnations,
    /// The list has no revision, because it includes the addresses that currently respond.
    pub(crate) gateways: Versioned<Arc<Vec<GatewayFacts>>>,
    pub(crate) keys: Versioned<Option<Keys>>,
    /// The bundles themselves are in the `BundleStore` that TLS uses.
    pub(crate) trust: Versioned<()>,
    pub(crate) defaults: Versioned<Defaults>,
    pub(crate) egress: Versioned<Option<Arc<EgressPolicies>>>,
    pub(crate) access: ServiceTable<Arc<ServiceAccess>>,
    /// From the connected gateways.
    pub(crate) outdated: Vec<MissedChange>,
    pub(crate) backend_access: ServiceTable<Arc<ServiceAccess>>,
    pub(crate) exports: ServiceTable<BTreeSet<TrustDomain>>,
    pub(crate) routes: ServiceTable<Arc<Vec<CachedRoute>>>,
    pub(crate) assigned: PlatformValue<Arc<Assigned>>,
    pub(crate) history: Arc<AssignmentHistory>,
    pub(crate) placement: PlatformValue<Placement>,
    pub(crate) ingress: PlatformValue<Arc<IngressEntries>>,
}

impl ConfigStore {
    /// Describes a value that `source` has sent with `revision`.
    pub(crate) fn delivery(&self, source: Source, revision: Revision) -> Delivery {
        Delivery {
            gateway: source.gateway,
            version: Version { incarnation: source.incarnation, revision },
            current: self.incarnations.current(),
        }
    }

    /// Call after `assigned` may have changed.
    pub(crate) fn record_assignment(&mut self) {
        if let Some(assigned) = self.assigned.value() {
            Arc::make_mut(&mut self.history).record(assigned);
        }
    }

    /// The revision of the trust bundles; 0 until the current incarnation has sent them.
    pub(crate) fn trust_revision(&self) -> Revision {
        self.trust.revision_in(self.incarnations.current()).unwrap_or_default()
    }

    /// Lets any version replace the registry's values that have `version`.
    pub(crate) fn forget(&mut self, version: Version) {
        self.access.forget(version);
        self.backend_access.forget(version);
        self.exports.forget(version);
        self.routes.forget(version);
        self.defaults.forget(version);
        self.egress.forget(version);
        self.trust.forget(version);
    }

    /// Drops what a starting sidecar must not use in a new incarnation. It then refuses all calls
    /// until it has that incarnation's policies.
    pub(crate) fn discard_permissions(&mut self) {
        self.access = ServiceTable::default();
        self.backend_access = ServiceTable::default();
        self.exports = ServiceTable::default();
        self.routes = ServiceTable::default();
        // unknown egress policies may allow everything, so restrictions stay
        if self.egress.value().as_ref().is_some_and(|egress| egress.policies.is_empty()) {
            self.egress = Versioned::default();
        }
    }
}

/// Orders keys, which have no revision. Every rotation or removal raises one of these epochs.
pub(crate) fn revision_of_keys(keys: &Keys) -> Revision {
    let epochs = keys.cid_keys.iter().map(|key| key.epoch.0);
    let oldest = epochs.clone().min().unwrap_or_default();
    let newest = epochs.max().unwrap_or_default();
    Revision(oldest.saturating_add(newest).saturating_add(keys.probe_key.epoch.0))
}

#[cfg(test)]
mod tests;
