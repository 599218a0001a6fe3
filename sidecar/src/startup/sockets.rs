//! Listening sockets at startup: inherited from the previous process or newly bound, and offered to
//! the next process.

use super::error::{SidecarError, system_error};
use crate::config::SidecarConfig;
use crate::outbound::{InheritedVipSockets, VIP_SOCKET_PREFIX};
use causeway_runtime::files::{create_private_dir, lock_dir};
use causeway_runtime::{DirLock, HandoverSet, HandoverSocket, Predecessor, bind_tcp, take_over};
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::Path;
use std::sync::Arc;

/// Provides listening sockets and registers them for handover.
#[derive(Debug, Default)]
pub(super) struct StartupSockets {
    pub(super) predecessor: Option<Predecessor>,
    pub(super) handover_set: Option<HandoverSet>,
    lock: Option<Arc<DirLock>>,
    /// Inherited virtual address sockets, if needed.
    pub(super) inherited: Option<InheritedVipSockets>,
}

impl StartupSockets {
    /// Locks the state directory, if any. In a hot restart, shares the lock with the running
    /// process.
    ///
    /// # Errors
    /// Another process holds the directory and does not hand over.
    pub(super) async fn open(config: &SidecarConfig) -> Result<Self, SidecarError> {
        let Some(dir) = &config.state_dir else { return Ok(Self::default()) };
        create_private_dir(dir)?;
        let mut predecessor = if config.handover { predecessor(dir).await } else { None };
        let lock = Arc::new(match &mut predecessor {
            Some(process) => process.lock(dir)?,
            None => lock_dir(dir)?,
        });
        let handover_set = config.handover.then(|| HandoverSet::new(Arc::clone(&lock)));
        Ok(Self { predecessor, handover_set, lock: Some(lock), inherited: None })
    }

    /// Whether this process is taking over from another.
    pub(super) fn is_successor(&self) -> bool {
        self.predecessor.is_some()
    }

    /// Whether an earlier process is running, also one whose successor has exited.
    pub(super) fn has_predecessor(&self) -> bool {
        self.is_successor() || self.lock.as_ref().is_some_and(|lock| lock.has_predecessor())
    }

    /// The lock of the state directory, if there is one.
    pub(super) fn lock(&self) -> Option<Arc<DirLock>> {
        self.lock.clone()
    }

    /// Inherits the TCP listener `name` or binds `addr`. `what` and `flag` are used in the error
    /// message.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub(super) fn tcp(
        &mut self,
        what: &'static str,
        flag: &'static str,
        name: String,
        addr: SocketAddr,
    ) -> Result<TcpListener, SidecarError> {
        let taken = self.predecessor.as_mut().and_then(|process| process.tcp(&name, addr));
        let listener = taken.map_or_else(|| bind_tcp(what, flag, addr), Ok)?;
        if let Some(handover_set) = &self.handover_set {
            let shared = listener
                .try_clone()
                .map_err(system_error(format!("cannot share the listener on {addr}")))?;
            handover_set.add(name, HandoverSocket::Tcp(shared))?;
        }
        Ok(listener)
    }

    /// Inherits the UDP socket `name` on `addr`, or calls `bind`.
    ///
    /// # Errors
    /// The error from `bind`.
    pub(super) fn udp(
        &mut self,
        name: String,
        addr: SocketAddr,
        bind: impl FnOnce() -> io::Result<UdpSocket>,
    ) -> io::Result<UdpSocket> {
        let taken = self.predecessor.as_mut().and_then(|process| process.udp(&name, addr));
        let socket = taken.map_or_else(bind, Ok)?;
        if let Some(handover_set) = &self.handover_set {
            handover_set
                .add(name, HandoverSocket::Udp(socket.try_clone()?))
                .map_err(io::Error::other)?;
        }
        Ok(socket)
    }

    /// The previous process's virtual address sockets, including those it opens before the handover
    /// completes.
    pub(super) fn inherit(&mut self) -> InheritedVipSockets {
        let inherited = InheritedVipSockets::new(self.take_vip_sockets());
        self.inherited = Some(inherited.clone());
        inherited
    }

    fn take_vip_sockets(&mut self) -> Vec<(SocketAddr, HandoverSocket)> {
        let Some(process) = &mut self.predecessor else { return Vec::new() };
        let remaining = process.remaining().filter(|(name, _)| name.starts_with(VIP_SOCKET_PREFIX));
        let remaining: Vec<_> = remaining.map(|(name, addr)| (name.to_owned(), addr)).collect();
        let mut take = |name: &str, addr| {
            let tcp = process.tcp(name, addr).map(HandoverSocket::Tcp);
            tcp.or_else(|| process.udp(name, addr).map(HandoverSocket::Udp))
        };
        remaining.iter().filter_map(|(name, addr)| Some((*addr, take(name, *addr)?))).collect()
    }

    /// Where to register sockets bound later; `None` if handover is disabled.
    pub(super) fn handover_set(&self) -> Option<HandoverSet> {
        self.handover_set.clone()
    }
}

async fn predecessor(dir: &Path) -> Option<Predecessor> {
    match take_over(dir).await {
        Ok(Some(process)) => {
            tracing::info!(
                pid = process.pid(),
                "taking over from the process that uses this state directory"
            );
            Some(process)
        }
        Ok(None) => None,
        Err(error) => {
            // if it is running it holds the lock, and locking reports that
            tracing::warn!(
                %error, reason = error.reason(),
                "cannot take over from the process that uses this state directory"
            );
            None
        }
    }
}
