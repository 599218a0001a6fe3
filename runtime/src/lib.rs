//! Process infrastructure: named tasks, workers, shutdown and drain, readiness, configuration,
//! logs, metrics, HTTP servers, atomic files, TCP reads and socket handover.
//!
//! This crate has no mesh concepts (clusters, services, gateways) or protocols. Its only global
//! state is the release, the log subscriber and the signal handlers.

pub mod bind;
pub mod clock;
pub mod config;
pub mod cpu_wait;
pub mod drain;
pub mod files;
#[cfg(target_os = "linux")]
pub mod handover;
pub mod https;
pub mod limits;
pub mod logs;
pub mod memory;
pub mod metrics;
pub mod readiness;
pub mod release;
pub mod runtimes;
pub mod scheduling;
pub mod signals;
pub mod suggest;
pub mod tasks;
pub mod tcp;
pub mod telemetry;
pub mod workers;

mod boxed;
mod http_connections;

pub use bind::{BindError, all_addresses, bind_error, bind_tcp};
pub use boxed::pin_in_place;
pub use config::{
    ConfigDuration, ConfigError, ConfigErrors, ConfigReader, ConfigSection, Secret, SettingFlags,
    Settings,
};
pub use drain::{Drain, DrainGuard, DrainOutcome, DrainTrigger};
pub use files::{DirLock, DiskError, LockError};
#[cfg(target_os = "linux")]
pub use handover::{
    HandoverError, HandoverListener, HandoverSet, HandoverSocket, PostReadySockets, Predecessor,
    RetainedFlow, Successor, take_over,
};
pub use http_connections::PreambleReader;
pub use https::serve_https;
pub use logs::{InSpan, LogError, LogFormat, init_logs};
pub use metrics::Metrics;
pub use readiness::{Readiness, ReadyGuard};
pub use runtimes::{DataRuntime, control_runtime};
pub use signals::shutdown_signal;
pub use tasks::{TaskFailure, TaskOutput, Tasks};
pub use telemetry::TelemetryServer;
pub use workers::{WorkerPlacement, Workers};
