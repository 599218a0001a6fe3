//! DNS over UDP. The read loop answers known names directly.

use crate::handler::{DnsAction, DnsHandler, PendingQuestion};
use crate::question::DnsTransport;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Maximum size of a query. Normal queries are below 600 bytes.
const MAX_DATAGRAM: usize = 4096;
/// Number of datagrams read before yielding to other tasks.
const BATCH: usize = 64;
/// Delay after a socket error, so that a persistent error does not spin a core.
const ERROR_BACKOFF: Duration = Duration::from_millis(100);

/// Serves queries on `socket` until `stop`.
pub(super) async fn serve(
    handler: Arc<DnsHandler>,
    socket: Arc<UdpSocket>,
    stop: CancellationToken,
    tasks: TaskTracker,
) {
    let mut server = DnsUdpServer {
        handler,
        socket,
        tasks,
        packet: vec![0; MAX_DATAGRAM],
        out: Vec::with_capacity(MAX_DATAGRAM),
    };
    let stopped = stop.cancelled();
    tokio::pin!(stopped);
    loop {
        let ready = tokio::select! {
            biased;
            () = &mut stopped => return,
            ready = server.socket.readable() => ready,
        };
        let read = match ready {
            Ok(()) => server.read_batch().await,
            Err(error) => Err(error),
        };
        if let Err(error) = read {
            tracing::warn!(%error, "cannot read from a DNS socket");
            tokio::time::sleep(ERROR_BACKOFF).await;
        }
    }
}

struct DnsUdpServer {
    handler: Arc<DnsHandler>,
    socket: Arc<UdpSocket>,
    tasks: TaskTracker,
    packet: Vec<u8>,
    out: Vec<u8>,
}

impl DnsUdpServer {
    async fn read_batch(&mut self) -> io::Result<()> {
        for _ in 0..BATCH {
            let (len, from) = match self.socket.try_recv_from(&mut self.packet) {
                Ok(received) => received,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            };
            match self.handler.begin(&self.packet[..len], DnsTransport::Udp, &mut self.out) {
                DnsAction::Send => send(&self.socket, &self.out, from).await,
                DnsAction::Drop => {}
                DnsAction::Wait(waiting) => self.wait(waiting, from),
            }
        }
        tokio::task::yield_now().await;
        Ok(())
    }

    fn wait(&self, waiting: Box<PendingQuestion>, from: SocketAddr) {
        let handler = Arc::clone(&self.handler);
        let socket = Arc::clone(&self.socket);
        self.tasks.spawn(async move {
            let mut out = Vec::new();
            if handler.finish(waiting, &mut out).await {
                send(&socket, &out, from).await;
            }
        });
    }
}

async fn send(socket: &UdpSocket, answer: &[u8], to: SocketAddr) {
    let sent = match socket.try_send_to(answer, to) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => socket.send_to(answer, to).await,
        sent => sent,
    };
    // The client's address may be unreachable. It will retry.
    if let Err(error) = sent {
        tracing::debug!(%error, %to, "cannot send a DNS answer");
    }
}
