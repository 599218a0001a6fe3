//! Holds new connections unread while memory is full, and lets those of a rare class pass.
//!
//! In the kernel's backlog, they would all wait behind the transfers that fill the memory.

use super::admission::OutboundAdmission;
use causeway_capture::original_destination;
use causeway_runtime::WorkerPlacement;
use causeway_runtime::memory::{self, AdmissionClass, ReserveSlot};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use rustix::net::{RecvFlags, recv};
use std::io;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{sleep, timeout};

/// Waiting connections take at most the limit divided by this.
const BUDGET_DIVISOR: u64 = 25;
/// A socket in the kernel, and its entry here.
const SOCKET_KIB: u32 = 5;
/// Linux's first receive buffer, which an upload fills.
const RECEIVE_BUFFER_KIB: u32 = 128;
/// How many connections of a listener may wait in any case.
const MIN_PER_LISTENER: usize = 4;
/// The time for a client to send its first bytes.
const CLASSIFICATION_DELAY: Duration = Duration::from_millis(20);
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_millis(100);
/// A client that sends this much at once is uploading.
const UPLOAD_BYTES: usize = 16 << 10;
/// Enough for an HTTP/1 method and the start of a path.
const PREFIX_BYTES: usize = 8;

/// For the waiting connections of all listeners, in KiB.
static BUDGET: LazyLock<Semaphore> = LazyLock::new(|| {
    let kib = (memory::limit().unwrap_or(0) / BUDGET_DIVISOR) >> 10;
    Semaphore::new(u32::try_from(kib).unwrap_or(u32::MAX) as usize)
});

/// A connection's part of the budget.
type BudgetPermit = Option<SemaphorePermit<'static>>;

/// A connection that may start.
pub(super) struct IncomingConnection {
    pub(super) tcp: TcpStream,
    pub(super) from: SocketAddr,
    pub(super) slot: Option<ReserveSlot>,
}

/// Starts the task of a new connection.
pub(crate) struct ConnectionSpawner {
    pub(super) worker: WorkerPlacement,
    pub(super) slot: Option<ReserveSlot>,
}

impl ConnectionSpawner {
    pub(crate) fn spawn(self, task: impl Future<Output = ()> + Send + 'static) {
        match self.slot {
            Some(slot) => self.worker.spawn(slot.scope(task)),
            None => self.worker.spawn(task),
        }
    }
}

/// A listener, and the connections from it that wait for memory.
pub(super) struct AcceptQueue<'a> {
    listener: &'a TcpListener,
    admission: &'a OutboundAdmission,
    waiting: FuturesUnordered<BoxFuture<'a, IncomingConnection>>,
    /// Those that were waiting when the drain began.
    draining: Vec<IncomingConnection>,
}

impl<'a> AcceptQueue<'a> {
    pub(super) fn new(listener: &'a TcpListener, admission: &'a OutboundAdmission) -> Self {
        Self { listener, admission, waiting: FuturesUnordered::new(), draining: Vec::new() }
    }

    /// The next connection that may start. After the drain has begun, only those that were waiting.
    pub(super) async fn next(&mut self) -> Option<io::Result<IncomingConnection>> {
        loop {
            let is_short = self.waiting.len() < MIN_PER_LISTENER;
            let may_accept = is_short || self.admission.descriptors.try_acquire().is_ok();
            let accept = async {
                let permit = if is_short { None } else { reserve_budget().await };
                (self.listener.accept().await, permit)
            };
            let (accepted, permit) = tokio::select! {
                biased;
                () = self.admission.drain.started() => break,
                Some(admitted) = self.waiting.next() => return Some(Ok(admitted)),
                accepted = accept, if may_accept => accepted,
            };
            match accepted {
                Ok((tcp, from)) if memory::must_queue() => self.push(tcp, from, permit),
                Ok((tcp, from)) => return Some(Ok(IncomingConnection { tcp, from, slot: None })),
                Err(error) => return Some(Err(error)),
            }
        }
        // all leave the queue for memory now, so that none keeps its turn
        while let Some(connection) = self.waiting.next().await {
            self.draining.push(connection);
        }
        let connection = self.draining.pop()?;
        let slot = Some(memory::admit_during_drain().await);
        Some(Ok(IncomingConnection { slot, ..connection }))
    }

    fn push(&mut self, tcp: TcpStream, from: SocketAddr, mut permit: BudgetPermit) {
        let OutboundAdmission { drain, descriptors, .. } = self.admission;
        let descriptor = descriptors.try_acquire().ok();
        self.waiting.push(Box::pin(async move {
            let _descriptor = descriptor;
            let slot = async {
                // in some protocols, the server speaks first
                let _ = timeout(FIRST_BYTES_TIMEOUT, tcp.readable()).await;
                sleep(CLASSIFICATION_DELAY).await;
                let (class, unread) = classify(&tcp, from);
                if let Some(permit) = &mut permit
                    && unread < UPLOAD_BYTES
                {
                    drop(permit.split(RECEIVE_BUFFER_KIB as usize - unread.div_ceil(1024)));
                }
                class.reserve().await
            };
            let slot = tokio::select! {
                slot = memory::admit_call(slot) => slot,
                // a successor gets only the kernel's backlog
                () = drain.started() => None,
            };
            IncomingConnection { tcp, from, slot }
        }));
    }
}

async fn reserve_budget() -> BudgetPermit {
    let buffer = if memory::counts_socket_buffers() { RECEIVE_BUFFER_KIB } else { 0 };
    BUDGET.acquire_many(SOCKET_KIB + buffer).await.ok()
}

/// Uploads to one address form a class. Other connections also differ by client and first text.
/// Also returns the number of unread bytes, up to [`UPLOAD_BYTES`].
fn classify(tcp: &TcpStream, from: SocketAddr) -> (AdmissionClass, usize) {
    let to = original_destination(tcp).or_else(|_| tcp.local_addr()).ok();
    let mut buffer = [0; UPLOAD_BYTES];
    let count = recv(tcp, &mut buffer[..], RecvFlags::PEEK).map_or(0, |(count, _)| count);
    if count == UPLOAD_BYTES {
        return (AdmissionClass::for_connection(to), count);
    }
    let is_text = |byte: &&u8| byte.is_ascii_alphabetic() || b" /".contains(byte);
    let length = buffer[..PREFIX_BYTES].iter().take_while(is_text).count();
    (AdmissionClass::for_connection((to, from.ip(), &buffer[..length])), count)
}
