//! The sockets that applications send datagrams to: one per service port, or one for all captured
//! traffic.

use super::socket::{self, DATAGRAMS_PER_YIELD};
use crate::descriptors::DescriptorBudget;
use causeway_capture::{RedirectedBatch, ReplySocket, TransparentUdp, send_from};
use causeway_wire::datagram::FLOW_PREFIX;
use rustc_hash::FxHashMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, Weak};
use tokio::sync::OwnedSemaphorePermit;

/// Identifies a flow by its source and, for captured traffic, its original destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FlowKey {
    pub(crate) from: SocketAddr,
    pub(crate) to: Option<SocketAddr>,
}

/// The socket that sends replies to applications.
#[derive(Debug)]
pub(crate) enum FlowReplySocket {
    /// Replies from the listening socket.
    Port(UdpSocket),
    /// Replies from the capturing socket with this virtual address. NAT restores the port.
    Translated(Arc<UdpSocket>, IpAddr),
    /// Replies from a virtual address.
    Virtual {
        /// The socket.
        socket: ReplySocket,
        /// Its permit from the descriptor budget.
        _descriptor: OwnedSemaphorePermit,
    },
}

impl FlowReplySocket {
    /// Sends a payload. Never blocks.
    ///
    /// # Errors
    /// The system error; [`ErrorKind::WouldBlock`] if the buffer is full.
    pub(crate) fn send(&self, payload: &[u8], to: SocketAddr) -> io::Result<()> {
        match self {
            Self::Port(socket) => socket::send(socket, payload, Some(to)),
            Self::Translated(socket, from) => send_from(socket, *from, payload, to),
            Self::Virtual { socket, .. } => loop {
                match socket.send_to(payload, to) {
                    Err(error) if error.kind() == ErrorKind::Interrupted => {}
                    sent => return sent,
                }
            },
        }
    }
}

/// A source of application datagrams.
pub(crate) enum FlowSource {
    /// A socket for one service port.
    Port {
        /// The receiving socket.
        socket: tokio::net::UdpSocket,
        /// A duplicate of it, for replies.
        replies: Arc<FlowReplySocket>,
        /// Its address.
        addr: SocketAddr,
    },
    /// The socket that captures traffic to virtual addresses.
    Transparent {
        /// The receiving socket.
        socket: TransparentUdp,
        /// The last batch received.
        batch: Box<RedirectedBatch>,
        /// A duplicate for replies, if NAT captures the traffic.
        translated: Option<Arc<UdpSocket>>,
        /// Reply sockets, by virtual address.
        replies: FxHashMap<SocketAddr, Weak<FlowReplySocket>>,
    },
}

impl FlowSource {
    /// Wraps a bound socket for one service port. Must be called in the runtime that reads it.
    ///
    /// # Errors
    /// The system error.
    pub(crate) fn port(socket: UdpSocket) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        let replies = Arc::new(FlowReplySocket::Port(socket.try_clone()?));
        let addr = socket.local_addr()?;
        Ok(Self::Port { socket: tokio::net::UdpSocket::from_std(socket)?, replies, addr })
    }

    /// Wraps the socket for captured traffic. Must be called in the runtime that reads it.
    pub(crate) fn transparent(socket: UdpSocket) -> io::Result<Self> {
        let translated = match socket.local_addr()?.ip().is_unspecified() {
            true => Some(Arc::new(socket.try_clone()?)),
            false => None,
        };
        let socket = TransparentUdp::from_std(socket)?;
        Ok(Self::Transparent {
            socket,
            batch: Box::default(),
            translated,
            replies: FxHashMap::default(),
        })
    }

    /// Waits until there may be datagrams to [read](Self::read_batch). Cancel safe, provided they
    /// are read immediately.
    pub(crate) async fn ready(&mut self) -> io::Result<()> {
        match self {
            Self::Port { socket, .. } => socket.readable().await,
            Self::Transparent { socket, batch, .. } => socket.recv(batch).await,
        }
    }

    /// Calls `on_datagram` for each datagram of one batch, with the payload after [`FLOW_PREFIX`]
    /// bytes. Returns whether more may be pending.
    ///
    /// # Errors
    /// The system error.
    pub(crate) fn read_batch(
        &mut self,
        mut on_datagram: impl FnMut(FlowKey, &mut [u8]),
    ) -> io::Result<bool> {
        match self {
            Self::Port { socket, .. } => socket::with_scratch(|scratch| {
                for _ in 0..DATAGRAMS_PER_YIELD {
                    match socket.try_recv_from(scratch.get_mut(FLOW_PREFIX..).unwrap_or_default()) {
                        Ok((length, from)) => {
                            let framed =
                                scratch.get_mut(..FLOW_PREFIX + length).unwrap_or_default();
                            on_datagram(FlowKey { from, to: None }, framed);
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
                    on_datagram(
                        FlowKey { from: datagram.source, to: Some(datagram.original) },
                        framed,
                    );
                }
                Ok(false)
            }),
        }
    }

    /// The reply socket for `key`. A new socket counts against `descriptors`.
    ///
    /// # Errors
    /// There is no route to the virtual address, or no descriptor is left.
    pub(crate) fn replies(
        &mut self,
        key: FlowKey,
        descriptors: &DescriptorBudget,
    ) -> io::Result<Arc<FlowReplySocket>> {
        match (self, key.to) {
            (Self::Port { replies, .. }, _) => Ok(Arc::clone(replies)),
            (Self::Transparent { translated: Some(socket), .. }, Some(to)) => {
                Ok(Arc::new(FlowReplySocket::Translated(Arc::clone(socket), to.ip())))
            }
            (Self::Transparent { replies, .. }, Some(to)) => {
                if let Some(socket) = replies.get(&to).and_then(Weak::upgrade) {
                    return Ok(socket);
                }
                let descriptor = descriptors.try_acquire().map_err(io::Error::other)?;
                let socket =
                    ReplySocket::new(to).map_err(|error| io::Error::other(error.to_string()))?;
                let socket = Arc::new(FlowReplySocket::Virtual { socket, _descriptor: descriptor });
                replies.insert(to, Arc::downgrade(&socket));
                Ok(socket)
            }
            (Self::Transparent { .. }, None) => Err(ErrorKind::AddrNotAvailable.into()),
        }
    }

    /// The source and destination of a flow, which identify it among all listeners.
    pub(crate) fn addresses(&self, key: FlowKey) -> (SocketAddr, SocketAddr) {
        match self {
            Self::Port { addr, .. } => (key.from, *addr),
            Self::Transparent { .. } => (key.from, key.to.unwrap_or(key.from)),
        }
    }

    /// Removes reply sockets that no flow uses.
    pub(crate) fn sweep(&mut self) {
        if let Self::Transparent { replies, .. } = self {
            replies.retain(|_, socket| socket.strong_count() > 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_capture::bind_transparent;
    use std::io::Write;

    #[tokio::test]
    async fn a_reply_socket_takes_a_descriptor_while_a_flow_uses_it() {
        let bound = match bind_transparent("127.0.0.1:0".parse().unwrap()) {
            Ok(bound) => bound,
            Err(error) => {
                return writeln!(std::io::stderr(), "SKIPPED reply socket: {error}").unwrap();
            }
        };
        let mut source = FlowSource::transparent(bound).unwrap();
        let descriptors = DescriptorBudget::new(1, 0);
        let ends = |to: &str| FlowKey { from: "127.0.0.1:9".parse().unwrap(), to: to.parse().ok() };
        let one = ends("127.0.0.71:0");
        let other = ends("127.0.0.72:0");
        let socket = source.replies(one, &descriptors).unwrap();
        assert!(
            Arc::ptr_eq(&socket, &source.replies(one, &descriptors).unwrap()),
            "flows share it"
        );
        let error = source.replies(other, &descriptors).unwrap_err().to_string();
        assert!(error.contains("LimitNOFILE"), "{error}");
        drop(socket);
        source.replies(other, &descriptors).unwrap();
    }
}
