//! The old process's side of a handover: tracks its sockets and sends them to the new process.

use super::channel::{ChannelListener, HandoverChannel, MAX_FDS};
use super::error::HandoverError;
use super::message::{
    DescriptorInfo, DescriptorKind, PredecessorMessage, SuccessorMessage, VERSION,
};
use super::{HandoverSocket, MAX_NAME, MAX_SOCKETS, RetainedFlow, socket_path};
use crate::files::DirLock;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Timeout for receiving the hello and for each send.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after a failed accept, which usually means that descriptors ran out.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A descriptor and its description.
type HandoverDescriptor = (DescriptorInfo, OwnedFd);

/// The directory lock and sockets to hand over. Clones share the set.
#[derive(Clone, Debug)]
pub struct HandoverSet {
    lock: Arc<DirLock>,
    state: Arc<Mutex<HandoverSetState>>,
}

/// The sockets of a [`HandoverSet`].
#[derive(Debug)]
enum HandoverSetState {
    /// Available for handover.
    Open(Vec<HandoverEntry>),
    /// Closed, because no handover will happen.
    Cleared,
    /// Handed over. No more sockets can be added.
    HandedOver,
}

#[derive(Debug)]
struct HandoverEntry {
    /// The socket's purpose.
    name: String,
    socket: HandoverSocket,
    /// Whether it was already sent to the new process.
    sent: bool,
}

impl HandoverEntry {
    fn item(&self) -> DescriptorInfo {
        let kind = match self.socket {
            HandoverSocket::Tcp(_) => DescriptorKind::Tcp,
            HandoverSocket::Udp(_) => DescriptorKind::Udp,
        };
        DescriptorInfo { kind, name: self.name.clone(), addr: self.socket.local_addr() }
    }
}

/// The process that took over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Successor {
    /// Its process id.
    pub pid: u32,
}

/// Listens for a new process that wants to take over, until dropped.
#[derive(Debug)]
pub struct HandoverListener {
    listener: ChannelListener,
}

impl HandoverSet {
    /// Creates a set that contains only the lock.
    pub fn new(lock: Arc<DirLock>) -> Self {
        Self { lock, state: Arc::new(Mutex::new(HandoverSetState::Open(Vec::new()))) }
    }

    /// Adds a duplicate of a socket under `name`. Logs and skips it beyond [`MAX_SOCKETS`], or if
    /// the name is longer than [`MAX_NAME`].
    ///
    /// # Errors
    /// Another process has taken over and will never receive this socket, so its address must not
    /// be advertised.
    pub fn add(&self, name: String, socket: HandoverSocket) -> Result<(), HandoverError> {
        match &mut *self.state() {
            HandoverSetState::Open(sockets)
                if sockets.len() >= MAX_SOCKETS || name.len() > MAX_NAME =>
            {
                tracing::warn!(
                    socket = name,
                    "a socket cannot be handed over: too many sockets, or its name is too long"
                );
            }
            HandoverSetState::Open(sockets) => {
                sockets.push(HandoverEntry { name, socket, sent: false })
            }
            HandoverSetState::Cleared => {}
            HandoverSetState::HandedOver => return Err(HandoverError::AlreadyHandedOver),
        }
        Ok(())
    }

    /// Closes the duplicate of the socket `name`, which is no longer used.
    pub fn remove(&self, name: &str) {
        if let HandoverSetState::Open(sockets) = &mut *self.state() {
            sockets.retain(|entry| entry.name != name);
        }
    }

    /// Closes all duplicates, including any added later. Otherwise connections would hang in a
    /// socket that nobody accepts from, instead of being refused.
    pub fn clear(&self) {
        let mut state = self.state();
        if let HandoverSetState::Open(_) = *state {
            *state = HandoverSetState::Cleared;
        }
    }

    /// The directory lock.
    pub fn lock(&self) -> &Arc<DirLock> {
        &self.lock
    }

    fn state(&self) -> MutexGuard<'_, HandoverSetState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Duplicates the lock and all sockets, and marks the sockets as sent.
    fn descriptors(&self) -> io::Result<Vec<HandoverDescriptor>> {
        let lock =
            DescriptorInfo { kind: DescriptorKind::Lock, name: "lock".to_owned(), addr: None };
        let mut descriptors = vec![(lock, self.lock.share()?)];
        if let HandoverSetState::Open(sockets) = &mut *self.state() {
            for entry in sockets {
                let fd = match &entry.socket {
                    HandoverSocket::Tcp(socket) => socket.as_fd(),
                    HandoverSocket::Udp(socket) => socket.as_fd(),
                };
                descriptors.push((entry.item(), fd.try_clone_to_owned()?));
                entry.sent = true;
            }
        }
        Ok(descriptors)
    }

    /// Returns the sockets added since [`descriptors`](Self::descriptors), closes the others, and
    /// rejects further additions.
    fn take_unsent(&self) -> Vec<HandoverDescriptor> {
        let HandoverSetState::Open(sockets) =
            std::mem::replace(&mut *self.state(), HandoverSetState::HandedOver)
        else {
            return Vec::new();
        };
        let descriptor = |entry: HandoverEntry| {
            let item = entry.item();
            let fd: OwnedFd = match entry.socket {
                HandoverSocket::Tcp(socket) => socket.into(),
                HandoverSocket::Udp(socket) => socket.into(),
            };
            (item, fd)
        };
        sockets.into_iter().filter(|entry| !entry.sent).map(descriptor).collect()
    }
}

async fn send(
    descriptors: &[HandoverDescriptor],
    to: &HandoverChannel,
) -> Result<(), HandoverError> {
    let mut left = descriptors.len();
    for part in descriptors.chunks(MAX_FDS) {
        left -= part.len();
        let items = part.iter().map(|(item, _)| item.clone()).collect();
        let fds: Vec<BorrowedFd<'_>> = part.iter().map(|(_, fd)| fd.as_fd()).collect();
        to.send(&PredecessorMessage::Offer { items, more: left > 0 }, &fds).await?;
    }
    Ok(())
}

async fn send_flows(flows: &[RetainedFlow], to: &HandoverChannel) -> Result<(), HandoverError> {
    for part in flows.chunks(MAX_FDS) {
        let addresses = part.iter().map(|flow| (flow.from, flow.to)).collect();
        let fds: Vec<BorrowedFd<'_>> = part.iter().map(|flow| flow.socket.as_fd()).collect();
        to.send(&PredecessorMessage::Flows { addresses }, &fds).await?;
    }
    Ok(())
}

impl HandoverListener {
    /// Listens in `dir`. The caller must hold its lock and be on a tokio runtime.
    ///
    /// # Errors
    /// The socket cannot be created, for example if its path exceeds 107 bytes.
    pub fn bind(dir: &Path) -> Result<Self, HandoverError> {
        Ok(Self { listener: ChannelListener::bind(&socket_path(dir))? })
    }

    /// Resolves when a new process has taken over and is ready. The duplicates in `set` are then
    /// closed and the caller must stop. Keeps waiting if a new process exits before it is ready.
    ///
    /// `flows` runs at most once, just before the new process starts to read the sockets.
    pub async fn hand_over(
        &self,
        set: &HandoverSet,
        flows: impl Future<Output = Vec<RetainedFlow>>,
    ) -> Successor {
        let mut flows = std::pin::pin!(flows);
        loop {
            let Some(channel) = self.accept().await else { continue };
            let pid = channel.peer();
            let outcome = tokio::select! {
                // notice that a process has exited before refusing the next one
                biased;
                outcome = run_handover(&channel, set, &mut flows) => outcome,
                () = self.refuse_others(pid) => continue,
            };
            match outcome {
                Ok(true) => return Successor { pid },
                Ok(false) => {
                    tracing::warn!(
                        pid,
                        "the new process exited before it was ready; this process continues"
                    );
                }
                Err(error) => {
                    tracing::warn!(
                        pid, %error, reason = error.reason(),
                        "could not hand over; this process continues"
                    );
                }
            }
        }
    }

    /// Removes the handover socket. Call it only while no other process shares the directory lock.
    pub fn remove(self) {
        let path = self.listener.path();
        if let Err(error) = std::fs::remove_file(path) {
            tracing::debug!(
                path = %path.display(), %error,
                "the handover socket was already removed"
            );
        }
    }

    async fn accept(&self) -> Option<HandoverChannel> {
        match self.listener.accept().await {
            Ok(channel) => Some(channel),
            Err(error) => {
                tracing::warn!(%error, reason = error.reason(), "refused a handover connection");
                sleep(ACCEPT_RETRY_DELAY).await;
                None
            }
        }
    }

    async fn refuse_others(&self, pid: u32) {
        loop {
            let Some(channel) = self.accept().await else { continue };
            let why = format!("process {pid} is already taking over");
            // if the send fails, the peer sees the connection close
            let _ =
                timeout(MESSAGE_TIMEOUT, channel.send(&PredecessorMessage::Refused { why }, &[]))
                    .await;
        }
    }
}

/// Runs the protocol with one peer. Returns whether it took over.
async fn run_handover(
    channel: &HandoverChannel,
    set: &HandoverSet,
    flows: impl Future<Output = Vec<RetainedFlow>>,
) -> Result<bool, HandoverError> {
    let hello =
        timeout(MESSAGE_TIMEOUT, channel.receive()).await.map_err(|_| HandoverError::Timeout)?;
    let forwards_flows = match hello? {
        Some((SuccessorMessage::Hello { version: VERSION, forwards_flows }, _)) => forwards_flows,
        Some((SuccessorMessage::Hello { version, .. }, _)) => {
            let why = format!(
                "it uses handover protocol version {VERSION}, not {version}: stop it first"
            );
            channel.send(&PredecessorMessage::Refused { why }, &[]).await?;
            return Ok(false);
        }
        Some((SuccessorMessage::Ready, _)) => {
            return Err(HandoverError::Malformed("ready before hello".to_owned()));
        }
        None => return Ok(false),
    };
    tracing::info!(pid = channel.peer(), "starting handover to a new process");
    let all = set.descriptors();
    let all = all
        .map_err(|error| HandoverError::Malformed(format!("cannot duplicate a socket: {error}")))?;
    timeout(MESSAGE_TIMEOUT, send(&all, channel)).await.map_err(|_| HandoverError::Timeout)??;
    drop(all);
    match channel.receive().await? {
        Some((SuccessorMessage::Ready, _)) => {}
        Some((SuccessorMessage::Hello { .. }, _)) => {
            return Err(HandoverError::Malformed("duplicate hello".to_owned()));
        }
        None => return Ok(false),
    }
    let rest = set.take_unsent();
    let leaving = async {
        send(&rest, channel).await?;
        if forwards_flows {
            send_flows(&flows.await, channel).await?;
        }
        channel.send(&PredecessorMessage::Leaving, &[]).await
    };
    // the new process is already serving, even if this send fails
    if !matches!(timeout(MESSAGE_TIMEOUT, leaving).await, Ok(Ok(()))) {
        let sockets = rest.len();
        tracing::warn!(
            pid = channel.peer(),
            sockets,
            "the new process did not receive the final handover message"
        );
    }
    Ok(true)
}
