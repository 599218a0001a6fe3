//! Services and their exports.

use crate::ExportTo;
use causeway_model::{PortSet, Revision, ServiceHandle, ServiceName, Since, SpiffeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A service of this cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceRecord {
    /// Its name.
    pub name: ServiceName,
    /// Its ports; empty until they are declared.
    pub ports: PortSet,
    /// The identities that may serve it.
    pub identities: BTreeSet<SpiffeId>,
    /// The revision at which it last changed.
    pub changed: Revision,
    /// Whether its local name may lead to other clusters, with defaults 0.3.
    #[serde(default, with = "Since::<5>")]
    pub failover: bool,
}

impl ServiceRecord {
    /// Whether the service is only a referenced name, with no ports or identities.
    pub fn is_placeholder(&self) -> bool {
        self.ports.is_empty() && self.identities.is_empty()
    }
}

/// The export of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportRecord {
    /// The service.
    pub service: ServiceName,
    /// Its opaque identifier in connection IDs, valid while it is exported.
    pub handle: ServiceHandle,
    /// The targets.
    pub to: ExportTo,
    /// The revision at which it last changed.
    pub changed: Revision,
}
