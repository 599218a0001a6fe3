//! Holds new connections unread while memory is full, and lets those of a rare class pass.
//!
//! In the kernel's backlog, they would all wait behind the transfers that fill the memory. So the
//! queue keeps accepting when it is full, and refuses the connections of the classes that fill it.

use super::admission::OutboundAdmission;
use super::error::OutboundError;
use crate::first_bytes::tls_fingerprint;
use crate::tcp_options::{size_local_buffers, size_remote_buffer};
use causeway_capture::original_destination;
use causeway_runtime::WorkerPlacement;
use causeway_runtime::memory::{self, AdmissionClass, MemoryReserveSlot, WaitingConnectionPermit};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use rustix::net::{RecvFlags, recv};
use socket2::SockRef;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

/// A socket in the kernel, and its entry here.
const SOCKET_BYTES: u64 = 5 << 10;
/// Linux's first receive buffer, which an upload fills.
const RECEIVE_BUFFER_BYTES: usize = 128 << 10;
/// Until they count as waiting, a listener's connections take at most the limit divided by this.
const UNCOUNTED_DIVISOR: u64 = 64;
const MIN_UNCOUNTED: u64 = 4;
const MAX_UNCOUNTED: u64 = 256;
/// The time for a client to send its first bytes.
const CLASSIFICATION_DELAY: Duration = Duration::from_millis(20);
const UPLOAD_CHECK_INTERVAL: Duration = Duration::from_millis(250);
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_millis(100);
/// A client that sends this much at once, or a quarter of its receive buffer, is uploading.
const UPLOAD_BYTES: usize = 16 << 10;
/// Enough for an HTTP/1 method and the start of a path.
const PREFIX_BYTES: usize = 8;
/// Enough for a ClientHello with a post-quantum key share and a ticket.
const PEEK_BYTES: usize = 4 << 10;

/// A connection that may start.
pub(super) struct IncomingConnection {
    pub(super) tcp: TcpStream,
    pub(super) from: SocketAddr,
    pub(super) slot: Option<MemoryReserveSlot>,
}

/// Starts the task of a new connection.
pub(crate) struct ConnectionSpawner {
    pub(super) worker: WorkerPlacement,
    pub(super) is_local: bool,
    pub(super) slot: Option<MemoryReserveSlot>,
}

impl ConnectionSpawner {
    pub(crate) fn spawn(self, task: impl Future<Output = ()> + Send + 'static) {
        let buffer = if self.is_local { None } else { memory::count_remote_socket() };
        let task = task.map(move |()| drop(buffer));
        match self.slot {
            Some(slot) => self.worker.spawn(slot.scope(task)),
            None => self.worker.spawn(task),
        }
    }
}

/// A listener, and the connections from it that wait for memory.
pub(super) struct AcceptQueue<'a> {
    listener: &'a TcpListener,
    /// Whether all clients are on this host.
    pub(super) is_local: bool,
    admission: &'a OutboundAdmission,
    /// Each yields `None` if it was refused.
    waiting: FuturesUnordered<BoxFuture<'a, Option<IncomingConnection>>>,
    /// Limits those that have no [`WaitingConnectionPermit`] yet.
    uncounted: Arc<Semaphore>,
    /// Those that were waiting when the drain began.
    draining: Vec<IncomingConnection>,
}

impl<'a> AcceptQueue<'a> {
    pub(super) fn new(listener: &'a TcpListener, admission: &'a OutboundAdmission) -> Self {
        let fitting =
            memory::limit().unwrap_or(0) / UNCOUNTED_DIVISOR / memory_bytes(RECEIVE_BUFFER_BYTES);
        let permits = fitting.clamp(MIN_UNCOUNTED, MAX_UNCOUNTED) as usize;
        Self {
            listener,
            is_local: listener.local_addr().is_ok_and(|addr| addr.ip().is_loopback()),
            admission,
            waiting: FuturesUnordered::new(),
            uncounted: Arc::new(Semaphore::new(permits)),
            draining: Vec::new(),
        }
    }

    /// The next connection that may start. After the drain has begun, only those that were waiting.
    pub(super) async fn next(&mut self) -> Option<io::Result<IncomingConnection>> {
        loop {
            if self.is_local {
                size_local_buffers(&SockRef::from(self.listener));
            }
            let accept = async {
                let permit = Arc::clone(&self.uncounted).acquire_owned().await.ok();
                (self.listener.accept().await, permit)
            };
            let (accepted, permit) = tokio::select! {
                biased;
                () = self.admission.drain.started() => break,
                Some(outcome) = self.waiting.next() => match outcome {
                    Some(admitted) => return Some(Ok(admitted)),
                    None => continue,
                },
                accepted = accept => accepted,
            };
            if !self.is_local
                && let Ok((tcp, _)) = &accepted
            {
                size_remote_buffer(&SockRef::from(tcp));
            }
            match accepted {
                Ok((tcp, from)) if memory::must_queue() => self.push(tcp, from, permit),
                Ok((tcp, from)) => return Some(Ok(IncomingConnection { tcp, from, slot: None })),
                Err(error) => return Some(Err(error)),
            }
        }
        // all leave the queue for memory now, so that none keeps its turn
        while let Some(connection) = self.waiting.next().await {
            self.draining.extend(connection);
        }
        let connection = self.draining.pop()?;
        let slot = Some(memory::admit_during_drain().await);
        Some(Ok(IncomingConnection { slot, ..connection }))
    }

    fn push(&mut self, tcp: TcpStream, from: SocketAddr, uncounted: Option<OwnedSemaphorePermit>) {
        let admission = self.admission;
        self.waiting.push(Box::pin(async move {
            let turn = async {
                let _descriptor = admission.descriptors.try_acquire()?;
                memory::admit_call(reserve_slot(&tcp, from, uncounted)).await.transpose()
            };
            let outcome = tokio::select! {
                outcome = turn => outcome,
                // a successor gets only the kernel's backlog
                () = admission.drain.started() => Ok(None),
            };
            match outcome {
                Ok(slot) => Some(IncomingConnection { tcp, from, slot }),
                Err(failure) => {
                    admission.admit(tcp, from, None, None)?.refuse(&failure);
                    None
                }
            }
        }));
    }
}

/// Waits for a slot of the connection's class, if there is room to wait.
async fn reserve_slot(
    tcp: &TcpStream,
    from: SocketAddr,
    uncounted: Option<OwnedSemaphorePermit>,
) -> Result<MemoryReserveSlot, OutboundError> {
    // in some protocols, the server speaks first
    let _ = timeout(FIRST_BYTES_TIMEOUT, tcp.readable()).await;
    let capacity = SockRef::from(tcp).recv_buffer_size().unwrap_or(RECEIVE_BUFFER_BYTES);
    let upload_bytes = UPLOAD_BYTES.min(capacity / 4);
    if memory::unread_bytes(tcp) < upload_bytes {
        sleep(CLASSIFICATION_DELAY).await;
    }
    let unread = memory::unread_bytes(tcp);
    let is_upload = unread >= upload_bytes;
    let class = classify(tcp, from, is_upload);
    if let Some(slot) = class.try_reserve() {
        return Ok(slot);
    }
    let bytes = memory_bytes(if is_upload { capacity } else { unread });
    let counted = WaitingConnectionPermit::acquire(class, bytes).await?;
    drop(uncounted);
    if is_upload || !memory::counts_socket_buffers() {
        return Ok(class.reserve().await);
    }
    let late_upload = async {
        while memory::unread_bytes(tcp) < upload_bytes {
            sleep(UPLOAD_CHECK_INTERVAL).await;
        }
    };
    tokio::select! {
        slot = class.reserve() => return Ok(slot),
        () = late_upload => drop(counted),
    }
    let class = classify(tcp, from, true);
    let _counted = WaitingConnectionPermit::acquire(class, memory_bytes(capacity)).await?;
    Ok(class.reserve().await)
}

/// What a waiting connection with `buffered` bytes takes of the limit.
fn memory_bytes(buffered: usize) -> u64 {
    SOCKET_BYTES + if memory::counts_socket_buffers() { buffered as u64 } else { 0 }
}

/// Uploads to one address form a class. Other connections also differ by client and first bytes.
fn classify(tcp: &TcpStream, from: SocketAddr, is_upload: bool) -> AdmissionClass {
    let to = original_destination(tcp).or_else(|_| tcp.local_addr()).ok();
    if is_upload {
        return AdmissionClass::for_connection(to);
    }
    let mut buffer = [0; PEEK_BYTES];
    let count = recv(tcp, &mut buffer[..], RecvFlags::PEEK).map_or(0, |(count, _)| count);
    let bytes = &buffer[..count];
    let is_text = |byte: &&u8| byte.is_ascii_alphabetic() || b" /".contains(byte);
    let length = bytes.iter().take(PREFIX_BYTES).take_while(is_text).count();
    AdmissionClass::for_connection((to, from.ip(), &bytes[..length], tls_fingerprint(bytes)))
}
