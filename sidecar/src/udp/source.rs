//! What applications send datagrams to: sockets for one service port each, and the socket that rules bring all others to.

use super::socket;
use crate::descriptors::DescriptorBudget;
use causeway_capture::{RedirectedBatch, ReplySocket, TransparentUdp};
use causeway_wire::datagram::FLOW_PREFIX;
use rustc_hash::FxHashMap;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Weak};
use tokio::sync::OwnedSemaphorePermit;

/// So many datagrams are taken before others may run.
const DATAGRAMS_PER_YIELD: usize = 64;

/// Whom a flow is between: where the application sends from, and to, if that is not the same for all of a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct FlowKey {
    pub(super) from: SocketAddr,
    pub(super) to: Option<SocketAddr>,
}

/// Answers to applications.
#[derive(Debug)]
pub(crate) enum FlowReplySocket {
    /// From the socket that they send to.
    Port(UdpSocket),
    /// From a virtual address.
    Virtual {
        /// The socket.
        socket: ReplySocket,
        /// Its descriptor, one of those that connections may have.
        _descriptor: OwnedSemaphorePermit,
    },
}

impl FlowReplySocket {
    /// Sends a payload. Never waits.
    ///
    /// # Errors
    /// What the system says; [`ErrorKind::WouldBlock`] if there is no room.
    pub(super) fn send(&self, payload: &[u8], to: SocketAddr) -> io::Result<()> {
        match self {
            Self::Port(socket) => socket::send(socket, payload, Some(to)),
            Self::Virtual { socket, .. } => loop {
                match socket.send_to(payload, to) {
                    Err(error) if error.kind() == ErrorKind::Interrupted => {}
                    sent => return sent,
                }
            },
        }
    }
}

/// Where an application's datagrams come from.
pub(crate) enum FlowSource {
    /// A socket of one service port.
    Port {
        /// What is read.
        socket: tokio::net::UdpSocket,
        /// The same, for answers.
        replies: Arc<FlowReplySocket>,
    },
    /// The socket that gets what was for virtual addresses.
    Transparent {
        /// What is read.
        socket: TransparentUdp,
        /// What was read.
        batch: Box<RedirectedBatch>,
        /// What answers, by the address that it answers from.
        replies: FxHashMap<SocketAddr, Weak<FlowReplySocket>>,
    },
}

impl FlowSource {
    /// A bound socket for one service port. Must be called in the runtime that is to read it.
    ///
    /// # Errors
    /// What the system says.
    pub(crate) fn port(socket: UdpSocket) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        let replies = Arc::new(FlowReplySocket::Port(socket.try_clone()?));
        Ok(Self::Port { socket: tokio::net::UdpSocket::from_std(socket)?, replies })
    }

    /// What rules bring from virtual addresses.
    pub(crate) fn transparent(socket: TransparentUdp) -> Self {
        Self::Transparent { socket, batch: Box::default(), replies: FxHashMap::default() }
    }

    /// Waits until there may be something to [take](Self::take). Cancel safe, as long as it is taken at once.
    pub(super) async fn ready(&mut self) -> io::Result<()> {
        match self {
            Self::Port { socket, .. } => socket.readable().await,
            Self::Transparent { socket, batch, .. } => socket.recv(batch).await,
        }
    }

    /// Gives `take` what is there, up to a turn's worth: between whom, and a buffer with the payload behind [`FLOW_PREFIX`] bytes.
    /// Whether there may be more.
    ///
    /// # Errors
    /// What the system says.
    pub(super) fn read_batch(&mut self, mut take: impl FnMut(FlowKey, &mut [u8])) -> io::Result<bool> {
        match self {
            Self::Port { socket, .. } => socket::with_scratch(|scratch| {
                for _ in 0..DATAGRAMS_PER_YIELD {
                    match socket.try_recv_from(scratch.get_mut(FLOW_PREFIX..).unwrap_or_default()) {
                        Ok((length, from)) => {
                            let framed = scratch.get_mut(..FLOW_PREFIX + length).unwrap_or_default();
                            take(FlowKey { from, to: None }, framed);
                        }
                        Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                        Err(error) => return Err(error),
                    }
                }
                Ok(true)
            }),
            Self::Transparent { batch, .. } => socket::with_scratch(|scratch| {
                for datagram in batch.iter() {
                    let end = FLOW_PREFIX + datagram.payload.len();
                    let Some(framed) = scratch.get_mut(..end) else { continue };
                    framed[FLOW_PREFIX..].copy_from_slice(datagram.payload);
                    take(FlowKey { from: datagram.source, to: Some(datagram.original) }, framed);
                }
                Ok(false)
            }),
        }
    }

    /// What answers to `ends` are sent from. A socket that this takes is one of `descriptors`.
    ///
    /// # Errors
    /// What the system says: there is no route to the virtual address; or no descriptor is left.
    pub(super) fn replies(
        &mut self,
        key: FlowKey,
        descriptors: &DescriptorBudget,
    ) -> io::Result<Arc<FlowReplySocket>> {
        match (self, key.to) {
            (Self::Port { replies, .. }, _) => Ok(Arc::clone(replies)),
            (Self::Transparent { replies, .. }, Some(to)) => {
                if let Some(socket) = replies.get(&to).and_then(Weak::upgrade) {
                    return Ok(socket);
                }
                let descriptor = descriptors.try_acquire().map_err(io::Error::other)?;
                let socket = ReplySocket::new(to).map_err(|error| io::Error::other(error.to_string()))?;
                let socket = Arc::new(FlowReplySocket::Virtual { socket, _descriptor: descriptor });
                replies.insert(to, Arc::downgrade(&socket));
                Ok(socket)
            }
            (Self::Transparent { .. }, None) => Err(ErrorKind::AddrNotAvailable.into()),
        }
    }

    /// Forgets what no flow uses any more.
    pub(super) fn sweep(&mut self) {
        if let Self::Transparent { replies, .. } = self {
            replies.retain(|_, socket| socket.strong_count() > 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_capture::bind_transparent;

    #[tokio::test]
    async fn a_socket_that_answers_takes_a_descriptor_while_a_flow_uses_it() {
        let bound = match bind_transparent("127.0.0.1:0".parse().unwrap()) {
            Ok(bound) => bound,
            Err(error) => return println!("skipped: {error}"),
        };
        let mut source = FlowSource::transparent(TransparentUdp::from_std(bound).unwrap());
        let descriptors = DescriptorBudget::new(1, 0);
        let ends = |to: &str| FlowKey { from: "127.0.0.1:9".parse().unwrap(), to: to.parse().ok() };
        let (one, other) = (ends("127.0.0.71:0"), ends("127.0.0.72:0"));
        let socket = source.replies(one, &descriptors).unwrap();
        assert!(Arc::ptr_eq(&socket, &source.replies(one, &descriptors).unwrap()), "flows share it");
        let error = source.replies(other, &descriptors).unwrap_err().to_string();
        assert!(error.contains("LimitNOFILE"), "{error}");
        drop(socket);
        source.replies(other, &descriptors).unwrap();
    }
}
