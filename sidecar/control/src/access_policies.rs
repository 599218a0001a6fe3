//! Access policies of the services that this workload serves.

use crate::store::ServiceTable;
use causeway_model::{Revision, ServiceName};
use causeway_wire::control::ServiceAccess;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The access policies of the served services. A missing service has no known policies yet and must
/// refuse all traffic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServedPolicies {
    /// The newest revision of any service. Only set in the state file, for earlier releases.
    pub(crate) revision: Revision,
    /// Policies by service.
    pub(crate) services: BTreeMap<ServiceName, Arc<ServiceAccess>>,
}

impl ServedPolicies {
    /// The active policies in `table`.
    pub(crate) fn from_table(table: &ServiceTable<Arc<ServiceAccess>>) -> Self {
        let services = table.iter().map(|(name, held)| (name.clone(), Arc::clone(held.value())));
        Self { revision: Revision::default(), services: services.collect() }
    }

    /// The policies of `service`, if known.
    pub fn get(&self, service: &ServiceName) -> Option<&ServiceAccess> {
        self.services.get(service).map(AsRef::as_ref)
    }
}
