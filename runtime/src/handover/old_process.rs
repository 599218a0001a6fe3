//! The process that runs: what it would hand over, and to whom it did.

use super::channel::{ChannelListener, HandoverChannel, MAX_FDS};
use super::error::HandoverError;
use super::message::{DescriptorInfo, DescriptorKind, PredecessorMessage, SuccessorMessage, VERSION};
use super::{HandoverSocket, MAX_NAME, MAX_SOCKETS, socket_path};
use crate::files::DirLock;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const LOG_TARGET: &str = "causeway_runtime::handover::offer";

/// How long the other process may take to say what it wants.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait after an accept that failed, mostly for want of descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// What goes with a packet: what it is, and its descriptor.
type HandoverDescriptor = (DescriptorInfo, OwnedFd);

/// What a process hands over: the lock of its folder, and sockets. Clones share it.
#[derive(Clone, Debug)]
pub struct HandoverSet {
    lock: Arc<DirLock>,
    state: Arc<Mutex<HandoverSetState>>,
}

/// The sockets of an offer.
#[derive(Debug)]
enum HandoverSetState {
    /// Those that a process gets that takes over.
    Open(Vec<HandoverEntry>),
    /// None, for nobody is to take over.
    Cleared,
    /// Another process has them all, and gets no more.
    HandedOver,
}

#[derive(Debug)]
struct HandoverEntry {
    /// What it is used for.
    name: String,
    socket: HandoverSocket,
    /// Whether the process that is about to take over has it.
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

/// The process that takes the work over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Successor {
    /// Its process id.
    pub pid: u32,
}

/// Waits for a process that takes the work over. Dropping it ends that.
#[derive(Debug)]
pub struct HandoverListener {
    listener: ChannelListener,
}

impl HandoverSet {
    /// Nothing but the lock.
    pub fn new(lock: Arc<DirLock>) -> Self {
        Self { lock, state: Arc::new(Mutex::new(HandoverSetState::Open(Vec::new()))) }
    }

    /// Adds a handle of a socket that is used for `name`. Beyond [`MAX_SOCKETS`], and under a name longer than [`MAX_NAME`], it is
    /// left out, which the log says.
    ///
    /// # Errors
    /// Another process has taken over, and will never have this socket: nobody should be sent there.
    pub fn add(&self, name: String, socket: HandoverSocket) -> Result<(), HandoverError> {
        match &mut *self.state() {
            HandoverSetState::Open(sockets) if sockets.len() >= MAX_SOCKETS || name.len() > MAX_NAME => {
                tracing::warn!(target: LOG_TARGET, socket = name, "a socket cannot be handed over to the next process");
            }
            HandoverSetState::Open(sockets) => sockets.push(HandoverEntry { name, socket, sent: false }),
            HandoverSetState::Cleared => {}
            HandoverSetState::HandedOver => return Err(HandoverError::AlreadyHandedOver),
        }
        Ok(())
    }

    /// Closes the handle of the socket that is used for `name`: it is not used any more.
    pub fn remove(&self, name: &str) {
        if let HandoverSetState::Open(sockets) = &mut *self.state() {
            sockets.retain(|entry| entry.name != name);
        }
    }

    /// Closes all handles of sockets, and those that would be added later: what waits in a socket that nobody accepts from would hang
    /// instead of being refused.
    pub fn clear(&self) {
        let mut state = self.state();
        if let HandoverSetState::Open(_) = *state {
            *state = HandoverSetState::Cleared;
        }
    }

    /// The lock.
    pub fn lock(&self) -> &Arc<DirLock> {
        &self.lock
    }

    fn state(&self) -> MutexGuard<'_, HandoverSetState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Everything, with a handle of its own.
    fn descriptors(&self) -> io::Result<Vec<HandoverDescriptor>> {
        let lock = DescriptorInfo { kind: DescriptorKind::Lock, name: "lock".to_owned(), addr: None };
        let mut descriptors = vec![(lock, self.lock.as_fd().try_clone_to_owned()?)];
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

    /// What was added since [`descriptors`](Self::all). The rest is closed, and nothing is added
    /// any more.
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

async fn send(descriptors: &[HandoverDescriptor], to: &HandoverChannel) -> Result<(), HandoverError> {
    let mut left = descriptors.len();
    for part in descriptors.chunks(MAX_FDS) {
        left -= part.len();
        let items = part.iter().map(|(item, _)| item.clone()).collect();
        let fds: Vec<BorrowedFd<'_>> = part.iter().map(|(_, fd)| fd.as_fd()).collect();
        to.send(&PredecessorMessage::Offer { items, more: left > 0 }, &fds).await?;
    }
    Ok(())
}

impl HandoverListener {
    /// Listens in `dir`, whose lock the caller has. Call it on a tokio runtime.
    ///
    /// # Errors
    /// The socket cannot be made; a path of more than 107 bytes is one cause.
    pub fn bind(dir: &Path) -> Result<Self, HandoverError> {
        Ok(Self { listener: ChannelListener::bind(&socket_path(dir))? })
    }

    /// Resolves when another process has taken over all that is offered until it is ready, and been told that this one takes nothing
    /// new: the caller stops now, and the handles in `offers` are closed. A process that ends before it is ready is waited out.
    pub async fn hand_over(&self, set: &HandoverSet) -> Successor {
        loop {
            let Some(channel) = self.accept().await else { continue };
            let pid = channel.peer();
            let outcome = tokio::select! {
                // one that has ended does not stand in the way of the next
                biased;
                outcome = run_handover(&channel, set) => outcome,
                () = self.refuse_others(pid) => continue,
            };
            match outcome {
                Ok(true) => return Successor { pid },
                Ok(false) => {
                    tracing::warn!(
                        target: LOG_TARGET,
                        pid,
                        "the process that was to take over ended before it was ready; this one goes on"
                    );
                }
                Err(error) => {
                    tracing::warn!(target: LOG_TARGET, pid, %error, reason = error.reason(), "could not hand over; this process goes on");
                }
            }
        }
    }

    /// Removes the socket from the folder, so that nobody finds it. Only while the folder's lock is this process' alone.
    pub fn remove(self) {
        let path = self.listener.path();
        if let Err(error) = std::fs::remove_file(path) {
            tracing::debug!(target: LOG_TARGET, path = %path.display(), %error, "the socket for hand-overs was gone already");
        }
    }

    async fn accept(&self) -> Option<HandoverChannel> {
        match self.listener.accept().await {
            Ok(channel) => Some(channel),
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, %error, reason = error.reason(), "refused a process that would take over");
                sleep(ACCEPT_RETRY_DELAY).await;
                None
            }
        }
    }

    async fn refuse_others(&self, pid: u32) {
        loop {
            let Some(channel) = self.accept().await else { continue };
            let why = format!("process {pid} is taking over already");
            // whoever does not hear it finds the conversation at its end
            let _ = timeout(MESSAGE_TIMEOUT, channel.send(&PredecessorMessage::Refused { why }, &[])).await;
        }
    }
}

/// Whether the process at the other end took over.
async fn run_handover(channel: &HandoverChannel, set: &HandoverSet) -> Result<bool, HandoverError> {
    let hello = timeout(MESSAGE_TIMEOUT, channel.receive()).await.map_err(|_| HandoverError::Timeout)?;
    match hello? {
        Some((SuccessorMessage::Hello { version: VERSION }, _)) => {}
        Some((SuccessorMessage::Hello { version }, _)) => {
            let why = format!("it speaks version {VERSION} of the hand-over, not {version}: stop it first");
            channel.send(&PredecessorMessage::Refused { why }, &[]).await?;
            return Ok(false);
        }
        Some((SuccessorMessage::Ready, _)) => {
            return Err(HandoverError::Malformed("it was ready before it had anything".to_owned()));
        }
        None => return Ok(false),
    }
    tracing::info!(target: LOG_TARGET, pid = channel.peer(), "another process is about to take over");
    let all = set.descriptors();
    let all = all.map_err(|error| HandoverError::Malformed(format!("a socket cannot be shared: {error}")))?;
    timeout(MESSAGE_TIMEOUT, send(&all, channel)).await.map_err(|_| HandoverError::Timeout)??;
    drop(all);
    match channel.receive().await? {
        Some((SuccessorMessage::Ready, _)) => {}
        Some((SuccessorMessage::Hello { .. }, _)) => {
            return Err(HandoverError::Malformed("it said hello twice".to_owned()));
        }
        None => return Ok(false),
    }
    let rest = set.take_unsent();
    let leaving = async {
        send(&rest, channel).await?;
        channel.send(&PredecessorMessage::Leaving, &[]).await
    };
    // it is ready and does the work, whatever it hears
    if !matches!(timeout(MESSAGE_TIMEOUT, leaving).await, Ok(Ok(()))) {
        let sockets = rest.len();
        tracing::warn!(
            target: LOG_TARGET,
            pid = channel.peer(),
            sockets,
            "the process that took over did not hear the last word"
        );
    }
    Ok(true)
}
