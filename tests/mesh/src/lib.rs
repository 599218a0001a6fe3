//! A harness that runs real Causeway processes on loopback.
//!
//! It finds the binary, gives each process its own address, starts and kills processes, and runs
//! CLI commands. The tests are in `tests/`. Only [`Hosts`] needs root, and nothing needs a network.
//! Every wait has a deadline, and nothing is retried to hide a failure.
//!
//! `CAUSEWAY_BIN` selects another binary to test, for example a release build.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "the harness of tests: what cannot go on ends the test and says where"
)]

mod address;
mod binary;
mod child_lifetime;
mod cluster;
mod endpoint;
mod hosts_file;
mod http;
mod interruption;
mod mesh;
mod metrics;
mod netns;
mod process;
mod protocol_client;
mod service;
mod sidecar;
mod skip;
mod strict_timing;
mod wait;

pub use address::loopback;
pub use binary::binary;
pub use cluster::{Cluster, ClusterBuilder, Gateway};
pub use endpoint::{Application, Behavior, Endpoint};
pub use http::{Response, get};
pub use interruption::uninterrupted;
pub use mesh::{CommandOutput, Mesh};
pub use metrics::Scrape;
pub use netns::Hosts;
pub use process::Process;
pub use protocol_client::{ProtocolClient, StoredIdentity};
pub use service::{Service, reset};
pub use sidecar::{Sidecar, SidecarBuilder};
pub use skip::skip;
pub use strict_timing::{is_measured, within};
pub use wait::{wait_for, wait_until};

use std::time::Duration;

/// The timeout for operations that should take far less. Only a hang exceeds it, even on a busy
/// machine.
pub const SOON: Duration = Duration::from_secs(20);
