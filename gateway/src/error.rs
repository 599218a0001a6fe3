//! Why a gateway cannot start, or stopped.

use causeway_gateway_state::node::NodeError;
use causeway_identity::IdentityError;
use causeway_runtime::{BindError, DiskError, LogError, TaskFailure};
use causeway_store::{InitError, StoreError};
use causeway_transport::ConnectError;
use std::io;
use std::path::PathBuf;

/// Why a gateway cannot start, or stopped.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    /// The log filter is invalid.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The OTLP exporter cannot be started.
    #[error(transparent)]
    Otlp(#[from] causeway_otlp::OtlpError),
    /// An address cannot be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The gateway's identity cannot be loaded, created or used.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The data directory is not writable.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// A certificate or TLS configuration cannot be built.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The QUIC endpoint cannot be created.
    #[error(transparent)]
    Endpoint(#[from] ConnectError),
    /// A system call failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The runtime's threads cannot be started.
    #[error("starting the control runtime")]
    Runtime(#[source] io::Error),
    /// The overlay sockets cannot be shared with the control plane.
    #[error("the overlay sockets")]
    OverlaySockets(#[source] io::Error),
    /// The registry's database cannot be opened.
    #[error("opening the registry")]
    OpenRegistry(#[source] StoreError),
    /// The registry of a new cluster cannot be initialized.
    #[error("creating the registry")]
    CreateRegistry(#[source] InitError),
    /// The database of a voter was lost.
    #[error("the registry is missing in {dir}: {cause}")]
    RegistryMissing {
        /// The registry's directory.
        dir: PathBuf,
        /// What happened, and what to do.
        cause: String,
    },
    /// The leader did not send the registry to a gateway that joined.
    #[error(
        "the cluster's registry did not arrive within 30 s: the leader must be able to reach this \
        gateway at {addrs}; check --advertise and that the UDP port is open between gateways"
    )]
    RegistryTimeout {
        /// The addresses that this gateway advertises to its cluster.
        addrs: String,
    },
    /// The gateway was stopped before it had the registry.
    #[error("stopped while waiting for the registry")]
    Interrupted,
    /// The registry failed, for example on a full disk.
    #[error("the registry stopped: {0}")]
    RegistryStopped(String),
    /// A critical task failed.
    #[error("{0}")]
    Task(TaskFailure),
    /// These tasks were still running after shutdown.
    #[error("tasks did not stop: {}", .0.join(", "))]
    ShutdownTimeout(Vec<String>),
}
