//! Which services are exported to which trust domains.

use causeway_model::{ServiceName, TrustDomain};
use std::collections::{BTreeMap, BTreeSet};

/// A cluster's exports: the trust domains that may use each service.
///
/// A service that is not in the set cannot be used from outside the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExportSet {
    allowed: BTreeMap<ServiceName, BTreeSet<TrustDomain>>,
}

impl ExportSet {
    /// Creates a set that allows exactly `exported`. Services without trust domains are dropped.
    pub fn new(mut exported: BTreeMap<ServiceName, BTreeSet<TrustDomain>>) -> Self {
        exported.retain(|_, domains| !domains.is_empty());
        Self { allowed: exported }
    }

    /// Whether `service` is exported to `domain`.
    pub fn allows(&self, service: &ServiceName, domain: &TrustDomain) -> bool {
        self.allowed.get(service).is_some_and(|domains| domains.contains(domain))
    }
}
