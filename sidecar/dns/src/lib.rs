//! The sidecar's DNS server. It resolves service names and forwards all other queries.
//!
//! It is authoritative for the mesh zones: `SERVICE.NAMESPACE.mesh`,
//! `SERVICE.NAMESPACE.at.CLUSTER.mesh`, `SERVICE.NAMESPACE.svc.clusterset.local`, and the reverse
//! zones of virtual addresses. A [`MeshNames`] implementation supplies the services and their
//! addresses.
//!
//! It uses hickory-proto for messages, but not hickory-server, which spawns a task and copies the
//! message for each datagram and limits neither connections nor pending queries. Here the read loop
//! answers known names directly. Forwarded answers are relayed verbatim, which hickory-resolver
//! cannot do: it follows aliases itself, and ignores the client's EDNS, DO and CD settings.

mod cluster_ip;
mod config;
mod error;
mod failure_streak;
mod forward;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod handler;
mod metrics;
mod names;
mod negative_cache;
mod question;
mod reply;
mod server;
mod single_flight;
mod upstream_config;
mod zone;

pub use cluster_ip::{AddressOwner, ClusterIpLookup};
pub use config::{DnsConfig, DnsLimits, DnsUpstreams};
pub use error::DnsError;
pub use hickory_proto::rr::Name;
pub use metrics::DnsMetrics;
pub use names::{ClustersetAnswer, MeshNameError, MeshNames, ResolvedMember, ResolvedVip};
pub use server::{DnsServer, DnsSockets};
