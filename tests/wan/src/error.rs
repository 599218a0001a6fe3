//! Startup errors of relays and links.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Why a relay or link did not start.
#[derive(Debug, thiserror::Error)]
pub enum RelayError {
    /// The listening socket could not be created or bound.
    #[error("cannot listen on {address}: {source}; choose a free local address, or port 0")]
    Bind {
        /// The requested address.
        address: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// A link's TUN device could not be created.
    #[error("cannot create a TUN device in {}: {source}; create the namespace with \
         `ip netns add`, and run as root", namespace.display())]
    Device {
        /// The namespace's file.
        namespace: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// A kernel resource that the relay needs could not be created.
    #[error("cannot set up {what}: {source}; raise the limit of open files")]
    Setup {
        /// The name of the resource.
        what: &'static str,
        /// The system's error.
        source: io::Error,
    },
}

impl RelayError {
    /// The stable name of this error.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Bind { .. } => "bind-failed",
            Self::Device { .. } => "device-failed",
            Self::Setup { .. } => "setup-failed",
        }
    }
}
