//! The new process's side of a handover: receives the sockets and picks those that it needs.

use super::channel::HandoverChannel;
use super::error::HandoverError;
use super::message::{
    DescriptorInfo, DescriptorKind, PredecessorMessage, SuccessorMessage, VERSION,
};
use super::{HandoverSocket, MAX_SOCKETS, RetainedFlow, socket_path};
use crate::files::{DirLock, LockError, adopt_lock};
use rustix::net::{SocketType, sockopt};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;
use tokio::time::timeout;

/// Timeout for the old process's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The old process and the descriptors received from it. If this is dropped, the old process
/// continues.
#[derive(Debug)]
pub struct Predecessor {
    channel: HandoverChannel,
    lock: Option<OwnedFd>,
    sockets: Vec<(String, HandoverSocket)>,
}

/// What the old process sends once the new one is ready.
#[derive(Debug, Default)]
pub struct PostReadySockets {
    /// The named sockets that it has opened during the handover.
    pub listeners: Vec<(String, HandoverSocket)>,
    /// The flows that it or an earlier process still serves.
    pub flows: Vec<RetainedFlow>,
}

/// Requests the sockets of the process that runs in `dir`. Returns `None` if no process is
/// listening for a handover. Must run on a tokio runtime.
///
/// # Errors
/// The process refused or sent an invalid message. The directory is then still in use.
pub async fn take_over(dir: &Path) -> Result<Option<Predecessor>, HandoverError> {
    let Some(channel) = HandoverChannel::connect(&socket_path(dir))? else { return Ok(None) };
    let mut taken = Predecessor { channel, lock: None, sockets: Vec::new() };
    timeout(RESPONSE_TIMEOUT, taken.receive()).await.map_err(|_| HandoverError::Timeout)??;
    Ok(Some(taken))
}

impl Predecessor {
    async fn receive(&mut self) -> Result<(), HandoverError> {
        let hello = SuccessorMessage::Hello { version: VERSION, forwards_flows: true };
        // the peer may have refused and closed already, and its refusal can still be read
        let sent = self.channel.send(&hello, &[]).await;
        loop {
            let Some((message, fds)) = self.channel.receive().await? else {
                sent?;
                return Err(HandoverError::Refused { why: "it is shutting down".to_owned() });
            };
            let (items, more) = match message {
                PredecessorMessage::Offer { items, more } => (items, more),
                PredecessorMessage::Refused { why } => return Err(HandoverError::Refused { why }),
                PredecessorMessage::Leaving | PredecessorMessage::Flows { .. } => {
                    return Err(HandoverError::Malformed(
                        "the old process left before the handover".to_owned(),
                    ));
                }
            };
            self.add(items, fds)?;
            if !more {
                return Ok(());
            }
        }
    }

    fn add(&mut self, items: Vec<DescriptorInfo>, fds: Vec<OwnedFd>) -> Result<(), HandoverError> {
        if items.len() != fds.len()
            || items.is_empty()
            || self.sockets.len() + items.len() > MAX_SOCKETS + 1
        {
            let counts = format!("{} descriptors for {} names", fds.len(), items.len());
            return Err(HandoverError::Malformed(counts));
        }
        for (item, fd) in items.into_iter().zip(fds) {
            let socket =
                match item.kind {
                    DescriptorKind::Lock => {
                        self.lock = Some(fd);
                        continue;
                    }
                    DescriptorKind::Tcp => HandoverSocket::Tcp(TcpListener::from(
                        check_socket_type(&item, fd, SocketType::STREAM)?,
                    )),
                    DescriptorKind::Udp => HandoverSocket::Udp(UdpSocket::from(check_socket_type(
                        &item,
                        fd,
                        SocketType::DGRAM,
                    )?)),
                };
            if item.addr.is_none() || socket.local_addr() != item.addr {
                let text = format!(
                    "{} is bound to {:?}, not to {:?}",
                    item.name,
                    socket.local_addr(),
                    item.addr
                );
                return Err(HandoverError::Malformed(text));
            }
            self.sockets.push((item.name, socket));
        }
        Ok(())
    }

    /// The old process's id.
    pub fn pid(&self) -> u32 {
        self.channel.peer()
    }

    /// Adopts the directory lock, which both processes then hold.
    ///
    /// # Errors
    /// The lock on `dir` was not handed over.
    pub fn lock(&mut self, dir: &Path) -> Result<DirLock, LockError> {
        match self.lock.take() {
            Some(fd) => adopt_lock(dir, fd),
            None => Err(LockError::InUse { dir: dir.to_owned(), pid: Some(self.pid()) }),
        }
    }

    /// The names and addresses of the sockets that have not been taken yet.
    pub fn remaining(&self) -> impl Iterator<Item = (&str, SocketAddr)> {
        self.sockets.iter().filter_map(|(name, socket)| Some((name.as_str(), socket.local_addr()?)))
    }

    /// Takes the listener named `name` if it matches `addr`, or else any listener on `addr` if its
    /// port is not 0.
    pub fn tcp(&mut self, name: &str, addr: SocketAddr) -> Option<TcpListener> {
        match self.take(name, addr, |socket| matches!(socket, HandoverSocket::Tcp(_)))? {
            HandoverSocket::Tcp(listener) => Some(listener),
            HandoverSocket::Udp(_) => None,
        }
    }

    /// Like [`Predecessor::tcp`], for a UDP socket.
    pub fn udp(&mut self, name: &str, addr: SocketAddr) -> Option<UdpSocket> {
        match self.take(name, addr, |socket| matches!(socket, HandoverSocket::Udp(_)))? {
            HandoverSocket::Udp(socket) => Some(socket),
            HandoverSocket::Tcp(_) => None,
        }
    }

    fn take(
        &mut self,
        name: &str,
        addr: SocketAddr,
        kind: impl Fn(&HandoverSocket) -> bool,
    ) -> Option<HandoverSocket> {
        let fits = |bound: Option<SocketAddr>| {
            bound.is_some_and(|bound| {
                bound.ip() == addr.ip() && (addr.port() == 0 || bound.port() == addr.port())
            })
        };
        let named = |(used_for, socket): &(String, HandoverSocket)| {
            used_for == name && kind(socket) && fits(socket.local_addr())
        };
        let same_addr = |(_, socket): &(String, HandoverSocket)| {
            addr.port() != 0 && kind(socket) && socket.local_addr() == Some(addr)
        };
        let at = self
            .sockets
            .iter()
            .position(named)
            .or_else(|| self.sockets.iter().position(same_addr))?;
        Some(self.sockets.swap_remove(at).1)
    }

    /// Reports that this process is ready and waits until the old one stops accepting work. Closes
    /// the sockets that were not taken. It is not an error if the old process has exited.
    pub async fn confirm(mut self) -> PostReadySockets {
        let mut flows = Vec::new();
        let pid = self.pid();
        for (name, _) in self.sockets.drain(..) {
            tracing::info!(socket = name, "closing an unused socket from the previous process");
        }
        let leaves = async {
            self.channel.send(&SuccessorMessage::Ready, &[]).await?;
            loop {
                match self.channel.receive().await? {
                    Some((PredecessorMessage::Offer { items, .. }, fds)) => self.add(items, fds)?,
                    Some((PredecessorMessage::Flows { addresses }, fds)) => {
                        let flow = |((from, to), socket)| RetainedFlow { from, to, socket };
                        flows.extend(addresses.into_iter().zip(fds).map(flow));
                    }
                    last => return Ok::<_, HandoverError>(last),
                }
            }
        };
        match timeout(RESPONSE_TIMEOUT, leaves).await {
            Ok(Ok(Some((PredecessorMessage::Leaving, _)))) => {
                tracing::info!(pid, "took over; the previous process drains and exits");
            }
            Ok(Ok(None)) => {
                tracing::warn!(pid, "took over from a process that has exited")
            }
            Ok(Ok(Some(_))) => {
                tracing::warn!(pid, "took over from a process that did not confirm the handover")
            }
            Ok(Err(error)) => {
                tracing::warn!(
                    pid, %error, reason = error.reason(),
                    "took over from a process that does not respond"
                );
            }
            Err(_) => {
                tracing::warn!(pid, "took over from a process that does not respond")
            }
        }
        PostReadySockets { listeners: self.sockets, flows }
    }
}

/// Returns `fd` if it is a socket of the `wanted` type, and listening if it is a stream socket.
fn check_socket_type(
    item: &DescriptorInfo,
    fd: OwnedFd,
    wanted: SocketType,
) -> Result<OwnedFd, HandoverError> {
    let malformed = |text: String| HandoverError::Malformed(format!("{}: {text}", item.name));
    let kind = sockopt::socket_type(&fd).map_err(|error| malformed(error.to_string()))?;
    let listens = wanted != SocketType::STREAM
        || sockopt::socket_acceptconn(&fd).map_err(|error| malformed(error.to_string()))?;
    if kind != wanted || !listens {
        return Err(malformed("wrong socket type".to_owned()));
    }
    Ok(fd)
}
