//! The gateway: control-plane server, links and admin API.
//!
//! A gateway forwards packets that it cannot decrypt (`causeway-forwarder`) and keeps a replica of
//! its cluster's registry. It serves sidecars (`sessions`) and operators ([`admin`]), and connects
//! to the other gateways of its cluster (`cluster_peers`) and of linked clusters (`links`). All of
//! these share one `state`.

pub mod admin;
mod ca_rotation;
mod cluster_peers;
pub mod config;
pub mod disk;
mod dry_runs;
mod instance_watch;
mod join_tokens;
mod lifecycle;
mod links;
mod malloc_trim;
mod membership;
mod node;
mod operator_access;
mod protocol_mismatch;
pub mod restore;
mod revalidation;
mod server;
mod sessions;
mod sibling_status;
mod state;
mod svid_renewal;
mod token_bucket;
mod workload_id;

pub use config::{GatewayConfig, GatewayOptions};
pub use lifecycle::{Gateway, run};
pub use node::NodeError;
