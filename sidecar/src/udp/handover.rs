//! Keeps an application's UDP flows across a handover.
//!
//! Only the newest process reads the listening sockets. Each older flow has a socket pair, which
//! takes its datagrams to the process that has opened it, and closes when the flow ends.

use super::socket::{enlarge_buffers, with_scratch};
use crate::descriptors::DescriptorBudget;
use causeway_runtime::RetainedFlow;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use socket2::{Domain, SockRef, Socket, Type};
use std::io::{self, ErrorKind, Read};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::UnixStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// A flow's source and destination.
type FlowAddresses = (SocketAddr, SocketAddr);

/// The flows of earlier processes and, during a handover, those of this one.
#[derive(Debug, Default)]
pub(crate) struct FlowHandover {
    senders: Mutex<FxHashMap<FlowAddresses, (Socket, OwnedSemaphorePermit)>>,
    requested: CancellationToken,
    listeners: TaskTracker,
}

/// The datagrams that a later process forwards for one flow.
#[derive(Debug)]
pub(crate) struct RetainedFlowReceiver {
    /// tokio has no type for packets, so this one only reports readiness.
    socket: UnixStream,
    _descriptor: OwnedSemaphorePermit,
}

impl FlowHandover {
    /// Takes on the `flows` of earlier processes.
    pub(crate) fn inherit(&self, flows: Vec<RetainedFlow>, descriptors: &DescriptorBudget) {
        let mut senders = self.senders.lock();
        for RetainedFlow { from, to, socket } in flows {
            match descriptors.try_acquire() {
                Ok(descriptor) => senders.insert((from, to), (socket.into(), descriptor)),
                Err(error) => return warn_restarted(&io::Error::other(error)),
            };
        }
    }

    /// Closes the sockets of ended flows.
    pub(crate) async fn sweep(&self) -> ! {
        let is_open = |mut socket: &Socket| {
            socket.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
        };
        while !self.senders.lock().is_empty() {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            self.senders.lock().retain(|_, (socket, _)| is_open(socket));
        }
        std::future::pending().await
    }

    /// Passes on a datagram. Returns `false` if no earlier process has its flow.
    ///
    /// # Errors
    /// That process does not read fast enough.
    pub(crate) fn forward(&self, flow: FlowAddresses, framed: &[u8]) -> io::Result<bool> {
        let mut senders = self.senders.lock();
        let Some((socket, _)) = senders.get(&flow) else { return Ok(false) };
        match socket.send(framed) {
            Ok(_) => Ok(true),
            Err(error)
                if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) =>
            {
                senders.remove(&flow);
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Makes [`collect`](Self::collect) wait until the result is dropped.
    pub(crate) fn listener_guard(&self) -> impl Send + use<> {
        self.listeners.token()
    }

    /// Resolves when listeners must stop reading, and [retain](Self::retain) their flows.
    pub(crate) async fn requested(&self) {
        self.requested.cancelled().await;
    }

    /// Asks the next process to forward the datagrams of `flow`. Logs a failure.
    pub(crate) fn retain(
        &self,
        flow: FlowAddresses,
        descriptors: &DescriptorBudget,
    ) -> Option<RetainedFlowReceiver> {
        self.open_pair(flow, descriptors).inspect_err(warn_restarted).ok()
    }

    fn open_pair(
        &self,
        flow: FlowAddresses,
        descriptors: &DescriptorBudget,
    ) -> io::Result<RetainedFlowReceiver> {
        let descriptor = || descriptors.try_acquire().map_err(io::Error::other);
        let (sender, receiver) = Socket::pair(Domain::UNIX, Type::SEQPACKET.nonblocking(), None)?;
        enlarge_buffers(&sender);
        let socket = UnixStream::from_std(receiver.into())?;
        let datagrams = RetainedFlowReceiver { socket, _descriptor: descriptor()? };
        self.senders.lock().insert(flow, (sender, descriptor()?));
        Ok(datagrams)
    }

    /// Stops all listeners, and returns the flows for the next process.
    pub(crate) async fn collect(&self) -> Vec<RetainedFlow> {
        self.requested.cancel();
        self.listeners.close();
        self.listeners.wait().await;
        let senders = std::mem::take(&mut *self.senders.lock()).into_iter();
        senders
            .map(|((from, to), (socket, _))| RetainedFlow { from, to, socket: socket.into() })
            .collect()
    }
}

impl RetainedFlowReceiver {
    /// Calls `on_datagram` for each, until the sender closes.
    pub(crate) async fn for_each(&self, on_datagram: impl Fn(&mut [u8])) {
        let receive = || {
            with_scratch(|scratch| {
                // a datagram has a prefix, so 0 is the end
                let length = (&*SockRef::from(&self.socket)).read(scratch)?;
                if length > 0 {
                    on_datagram(&mut scratch[..length]);
                }
                Ok(length)
            })
        };
        while let Ok(1..) = self.socket.async_io(Interest::READABLE, &receive).await {}
    }
}

fn warn_restarted(error: &io::Error) {
    tracing::warn!(
        %error,
        "cannot keep all UDP flows across the restart: servers will see a new source port for \
         some, which ends sessions such as DTLS; check the file descriptor limit"
    );
}
