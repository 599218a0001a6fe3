//! Control messages about the platform's addresses.
//!
//! Every sidecar with an instance name gets a summary of which addresses are in the mesh. It
//! watches only those that it uses, and gets a new answer whenever one changes.

mod summary;

pub use summary::{
    AddressBlock, AddressFlags, AddressListing, AddressSummary, RestrictedUdp, SummaryUpdate,
};

use crate::codec::at_most;
use crate::view::EndpointView;
use causeway_model::network_policy::AllowedPorts;
use causeway_model::{AccessMode, Locality, ServiceName, ServicePort, Since, SpiffeId};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};

/// Maximum number of queries that one sidecar may watch.
pub const MAX_ADDRESS_QUERIES: usize = 16_384;
/// Maximum number of queries that one message adds.
pub const MAX_ADDED_QUERIES: usize = 256;
/// Maximum number of addresses of one instance.
pub const MAX_INSTANCE_ADDRESSES: usize = 8;

/// Maximum number of closed ports of instances that a gateway reports.
pub const MAX_CLOSED_SOCKETS: usize = 2048;
/// Maximum number of entries in [`RestrictedUdp`] that a gateway sends.
pub const MAX_RESTRICTED_UDP: usize = 1024;

/// A question about an address.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AddressQuery {
    /// Where a TCP connection to this address belongs.
    Destination(SocketAddr),
    /// What a client in the same cluster may call on the asking workload.
    Caller {
        /// The identity in its certificate.
        identity: SpiffeId,
        /// The address that it claims to have.
        ip: Option<IpAddr>,
    },
}

/// Changes the watched queries. The sidecar chooses their IDs and never reuses one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchAddresses {
    /// The queries that end.
    #[serde(deserialize_with = "at_most::<_, _, MAX_ADDRESS_QUERIES>")]
    pub remove: Vec<u64>,
    /// The new queries.
    #[serde(deserialize_with = "at_most::<_, _, MAX_ADDED_QUERIES>")]
    pub add: Vec<(u64, AddressQuery)>,
}

/// The current answer to a query. A gateway that has no inventory sends none.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AddressIs {
    /// The ID of the query.
    pub query: u64,
    /// The platform's revision.
    pub revision: u64,
    /// The answer.
    pub answer: AddressAnswer,
}

/// What an address is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum AddressAnswer {
    /// The destination is not in the mesh.
    Outside,
    /// The destination is a service.
    Service {
        /// The service.
        name: ServiceName,
        /// Its port.
        port: u16,
    },
    /// The destination is a single instance.
    Instance {
        /// What to call it as.
        target: InstanceTarget,
        /// Its sidecar, while that runs.
        endpoint: Option<EndpointView>,
        /// Its last sidecar, if that has fallen silent and may be called if it responds.
        #[serde(default, with = "Since::<5>")]
        silent: Option<EndpointView>,
    },
    /// The answer to [`AddressQuery::Caller`].
    Caller(CallerAccess),
}

/// A port of a single instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceTarget {
    /// The identity that its sidecar must present.
    pub identity: SpiffeId,
    /// A service that leads to the port, or [`ServiceName::workload_ports`].
    pub service: ServiceName,
    /// The port of that service.
    pub port: ServicePort,
    /// Whether the service's routes apply, because it has no address of its own.
    pub has_routes: bool,
}

/// What the platform says about a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerAccess {
    /// Its addresses, if the platform confirms its claim.
    #[serde(deserialize_with = "at_most::<_, _, MAX_INSTANCE_ADDRESSES>")]
    pub addresses: Vec<IpAddr>,
    /// The claim is unconfirmed, but its identity has instances, so the platform may be late.
    pub is_pending: bool,
    /// The application ports that network policies allow it to call.
    pub ports: AllowedPorts,
}

/// What the platform says about the receiving workload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The platform's revision.
    pub revision: u64,
    /// Where its node is, if the platform knows.
    pub locality: Option<Locality>,
    /// How network policies apply; `None` if none can restrict its callers.
    pub network_policies: Option<AccessMode>,
    /// The application ports that they allow other clusters to call.
    pub remote_callers: AllowedPorts,
    /// Whether they limit what it may call. Only a gateway that has sent a placement applies those
    /// limits to services.
    pub restricts_egress: bool,
    /// The services in which it has a name of its own.
    #[serde(default, with = "Since::<5>")]
    pub member_of: Vec<ServiceName>,
}

/// How the receiving workload must balance a service. Sent before the service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceBalancing {
    /// The service.
    pub service: ServiceName,
    /// Replaces the previous rules.
    pub rules: BalancingRules,
}

/// The platform's rules for choosing an endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalancingRules {
    /// The local endpoints are equally near, because the gateway chose them by topology.
    pub ignores_zones: bool,
    /// How long an idle client stays with its endpoint; 0 for no affinity.
    pub affinity_seconds: u32,
    /// A network policy removed endpoints or ports from the view.
    pub is_restricted: bool,
}
