//! A gateway: the control-plane server, the links and the admin API.
//!
//! A gateway forwards packets that it cannot read (`causeway-forwarder`), keeps a replica of its cluster's registry, answers its
//! sidecars (`control`), talks to the cluster's other gateways (`peers`) and to those of linked clusters (`links`), and serves
//! operators ([`admin`]). What it knows is in one place, the `hub`.

pub mod admin;
mod ca_rotation;
mod cluster_peers;
pub mod config;
pub mod context;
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
