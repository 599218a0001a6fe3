//! Messages with file descriptors over a Unix socket, between two processes of the same user.
//!
//! `SOCK_SEQPACKET` keeps descriptors with their message and reports the peer's exit as end of
//! stream. tokio has no type for it, so its stream and listener types are used only for readiness
//! and I/O bypasses them.

use super::error::HandoverError;
use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags,
    SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketAddrUnix, SocketFlags, SocketType,
    bind, connect, listen, recvmsg, sendmsg, socket_with, sockopt,
};
use rustix::process::geteuid;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use tokio::io::Interest;
use tokio::net::{UnixListener, UnixStream};

/// Maximum number of descriptors in one packet.
pub(super) const MAX_FDS: usize = 64;
/// Maximum packet size, in bytes.
const MAX_PACKET: usize = 128 << 10;
/// Listen backlog.
const BACKLOG: i32 = 8;

/// One end of a handover connection.
#[derive(Debug)]
pub(super) struct HandoverChannel {
    stream: UnixStream,
    path: PathBuf,
    peer: u32,
}

/// Accepts handover connections.
#[derive(Debug)]
pub(super) struct ChannelListener {
    listener: UnixListener,
    path: PathBuf,
}

fn io_error(op: &'static str, path: &Path, source: impl Into<io::Error>) -> HandoverError {
    HandoverError::Io { op, path: path.to_owned(), source: source.into() }
}

fn socket() -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    Ok(socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?)
}

impl ChannelListener {
    /// Listens at `path`, replacing any existing file. The caller must hold the directory lock and
    /// be on a tokio runtime.
    pub(super) fn bind(path: &Path) -> Result<Self, HandoverError> {
        let bound = || -> io::Result<UnixListener> {
            match std::fs::remove_file(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            let socket = socket()?;
            bind(&socket, &SocketAddrUnix::new(path)?)?;
            std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
            listen(&socket, BACKLOG)?;
            UnixListener::from_std(socket.into())
        };
        Ok(Self {
            listener: bound().map_err(|error| io_error("listen on", path, error))?,
            path: path.to_owned(),
        })
    }

    /// Accepts the next connection. Fails if the peer runs as another user.
    pub(super) async fn accept(&self) -> Result<HandoverChannel, HandoverError> {
        let (stream, _) = self
            .listener
            .accept()
            .await
            .map_err(|error| io_error("accept on", &self.path, error))?;
        HandoverChannel::new(stream, &self.path)
    }

    /// The socket's path.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl HandoverChannel {
    /// Connects to `path`. Returns `None` if nothing is listening. Must run on a tokio runtime.
    pub(super) fn connect(path: &Path) -> Result<Option<Self>, HandoverError> {
        let connected = || -> io::Result<UnixStream> {
            let socket = socket()?;
            connect(&socket, &SocketAddrUnix::new(path)?)?;
            UnixStream::from_std(socket.into())
        };
        match connected() {
            Ok(stream) => Self::new(stream, path).map(Some),
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused
                ) =>
            {
                Ok(None)
            }
            Err(error) => Err(io_error("connect to", path, error)),
        }
    }

    fn new(stream: UnixStream, path: &Path) -> Result<Self, HandoverError> {
        let peer = sockopt::socket_peercred(&stream)
            .map_err(|error| io_error("get the peer credentials of", path, error))?;
        let uid = peer.uid.as_raw();
        let own = geteuid().as_raw();
        if uid != own {
            return Err(HandoverError::WrongUser { path: path.to_owned(), uid, own });
        }
        let peer = u32::try_from(peer.pid.as_raw_nonzero().get()).unwrap_or_default();
        Ok(Self { stream, path: path.to_owned(), peer })
    }

    /// The peer's process id.
    pub(super) fn peer(&self) -> u32 {
        self.peer
    }

    /// Sends `message` with up to [`MAX_FDS`] descriptors.
    pub(super) async fn send(
        &self,
        message: &impl Serialize,
        fds: &[BorrowedFd<'_>],
    ) -> Result<(), HandoverError> {
        let text = serde_json::to_vec(message)
            .map_err(|error| HandoverError::Malformed(error.to_string()))?;
        if text.len() > MAX_PACKET || fds.len() > MAX_FDS {
            let size = format!(
                "{} bytes and {} descriptors exceed the packet limit",
                text.len(),
                fds.len()
            );
            return Err(HandoverError::Malformed(size));
        }
        let sent = self.stream.async_io(Interest::WRITABLE, || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS))];
            let mut control = SendAncillaryBuffer::new(&mut space);
            if !fds.is_empty() && !control.push(SendAncillaryMessage::ScmRights(fds)) {
                return Err(Errno::NOBUFS.into());
            }
            Ok(sendmsg(&self.stream, &[IoSlice::new(&text)], &mut control, SendFlags::NOSIGNAL)?)
        });
        sent.await.map(drop).map_err(|error| io_error("write to", &self.path, error))
    }

    /// Receives the next message and its descriptors. Returns `None` once the peer has closed.
    pub(super) async fn receive<M: DeserializeOwned>(
        &self,
    ) -> Result<Option<(M, Vec<OwnedFd>)>, HandoverError> {
        let received =
            self.stream.async_io(Interest::READABLE, || receive_packet(self.stream.as_fd())).await;
        let Some((text, fds)) =
            received.map_err(|error| io_error("read from", &self.path, error))?
        else {
            return Ok(None);
        };
        let message = serde_json::from_slice(&text);
        let message = message.map_err(|error| HandoverError::Malformed(error.to_string()))?;
        Ok(Some((message, fds)))
    }
}

type ChannelPacket = (Vec<u8>, Vec<OwnedFd>);

fn receive_packet(socket: BorrowedFd<'_>) -> io::Result<Option<ChannelPacket>> {
    let mut text = vec![0; MAX_PACKET];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut parts = [IoSliceMut::new(&mut text)];
    let got = match recvmsg(socket, &mut parts, &mut control, RecvFlags::CMSG_CLOEXEC) {
        // the peer closed with unread data, but what it sent earlier can still be read
        Err(Errno::CONNRESET) => {
            recvmsg(socket, &mut parts, &mut control, RecvFlags::CMSG_CLOEXEC)?
        }
        got => got?,
    };
    let mut fds = Vec::new();
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(received) = message {
            fds.extend(received);
        }
    }
    if got.flags.intersects(ReturnFlags::TRUNC | ReturnFlags::CTRUNC) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "packet too large"));
    }
    // our packets are never empty, so this is the end of the stream
    if got.bytes == 0 {
        return Ok(None);
    }
    text.truncate(got.bytes);
    Ok(Some((text, fds)))
}
