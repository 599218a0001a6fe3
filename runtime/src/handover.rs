//! Socket handover for hot restarts: a process passes its listening sockets and directory lock to
//! its replacement.
//!
//! The old process listens on the Unix socket `handover.sock` in its directory. The new one
//! connects, receives the sockets and the lock (`SCM_RIGHTS`, see unix(7)), initializes, and
//! reports that it is ready. The old process then sends any sockets opened in the meantime and
//! stops.
//!
//! New connections queue in the shared sockets, so none is refused. If the new process exits before
//! it is ready, the old one continues. Both must run as the same user. Using the sockets and
//! shutting down are up to the caller.

mod channel;
mod error;
mod message;
mod new_process;
mod old_process;

pub use error::HandoverError;
pub use new_process::{PostReadySockets, Predecessor, take_over};
pub use old_process::{HandoverListener, HandoverSet, Successor};

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

/// The name of the handover socket in the directory.
const SOCKET_FILE: &str = "handover.sock";
/// Maximum number of sockets handed over. The new process binds any others after the old one exits.
pub const MAX_SOCKETS: usize = 4096;
/// Maximum length of a socket name, in bytes.
pub const MAX_NAME: usize = 512;

/// A socket that is handed over.
#[derive(Debug)]
pub enum HandoverSocket {
    /// A TCP listener.
    Tcp(TcpListener),
    /// A UDP socket.
    Udp(UdpSocket),
}

impl HandoverSocket {
    /// The bound address, or `None` if the OS does not report it.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        match self {
            Self::Tcp(socket) => socket.local_addr().ok(),
            Self::Udp(socket) => socket.local_addr().ok(),
        }
    }
}

/// A UDP flow that stays in the process that has opened it.
#[derive(Debug)]
pub struct RetainedFlow {
    /// The application's address.
    pub from: SocketAddr,
    /// The address that it sends to.
    pub to: SocketAddr,
    /// Takes its datagrams to that process.
    pub socket: OwnedFd,
}

fn socket_path(dir: &Path) -> PathBuf {
    dir.join(SOCKET_FILE)
}

#[cfg(test)]
mod tests;
