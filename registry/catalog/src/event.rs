//! Change events for catalog watchers.

use causeway_model::{ClusterName, Label, PolicyName, RouteName, ServiceName};
use serde::{Deserialize, Serialize};

/// Identifies something that changed. Watchers read the new value from the catalog, whose revision
/// is at least the event's.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum CatalogEvent {
    /// The cluster's facts or CA.
    ClusterChanged,
    /// The list of the cluster's own gateways.
    GatewaysChanged,
    /// A service was created, or its ports or identities changed.
    ServiceChanged(ServiceName),
    /// A service was removed.
    ServiceRemoved(ServiceName),
    /// An export was created, removed or retargeted.
    ExportChanged(ServiceName),
    /// A link was created or changed.
    LinkChanged(ClusterName),
    /// A link was removed.
    LinkRemoved(ClusterName),
    /// Tokens or invites were created, used, revoked or purged.
    TokensChanged,
    /// Keys for connection IDs or probes were added or dropped.
    KeysChanged,
    /// Virtual addresses were allocated.
    VipsAllocated,
    /// An access policy was created, changed or removed.
    AccessChanged(PolicyName),
    /// A route was created, changed or removed.
    RouteChanged(RouteName),
    /// An attestor was created, changed or removed.
    AttestorChanged(Label),
}
