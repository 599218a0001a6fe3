//! The forwarder: the packet path of a gateway.
//!
//! It owns the overlay port. One thread per core receives batches of packets and forwards each by
//! its destination connection ID. It has no traffic keys and no per-connection state. Threads read
//! an immutable snapshot (`tables`) that is swapped atomically, so the packet path never locks or
//! allocates. Packets for a directly reachable cluster are forwarded unchanged; others are wrapped
//! in envelopes (`transit`). Where UDP is blocked, packets travel in tunnels (`tcp_fallback`).
//!
//! `worker` receives and sends packets, and `route` decides where each one goes. `path_choice`
//! moves traffic away from degraded paths.

mod activity;
mod admission;
mod arrivals;
mod config;
mod counters;
mod envelope_arena;
mod failover_notices;
mod gateway_paths;
mod gateway_prober;
mod handle;
mod metrics;
mod mtu_probes;
mod nat_traversal;
mod overload;
mod path_choice;
mod path_measurement;
mod probing;
mod route;
mod sharded_map;
mod shared;
mod size_check;
mod source;
mod startup;
mod table_updates;
mod tables;
mod tcp_fallback;
mod transit;
mod transit_sender;
mod tunnels;
mod worker;

pub use config::{ForwarderConfig, MAX_LISTENERS, MAX_THREADS};
pub use counters::{DropReason, ForwarderCounters, ForwarderTotals};
pub use handle::{ControlAdmission, Forwarder, PathStatus};
pub use metrics::ForwarderCollector;
pub use shared::ForwarderSocketInfo;
pub use source::{SourceClass, SourceLimits};
pub use startup::BoundForwarder;
pub use tables::{
    ForwarderInputs, LinkRoute, LinkRouteMap, ServiceTargetMap, ServiceTargets, SiblingAddrs,
    SiblingReachability, TransitRoutes,
};
