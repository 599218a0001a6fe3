//! DNS over TCP (RFC 7766), with pipelining and out-of-order answers.

use crate::config::DnsLimits;
use crate::handler::{DnsAction, DnsHandler};
use crate::question::DnsTransport;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Maximum size of a query in bytes.
const MAX_QUERY_LEN: usize = 4096;
/// Delay after a failed accept, because file descriptors are not freed immediately.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// State shared by a server's TCP listeners.
#[derive(Clone, Debug)]
pub(super) struct DnsTcpServer {
    handler: Arc<DnsHandler>,
    connections: Arc<Semaphore>,
    idle: Duration,
    pipeline: usize,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl DnsTcpServer {
    pub(super) fn new(
        handler: &Arc<DnsHandler>,
        limits: &DnsLimits,
        stop: &CancellationToken,
        tasks: &TaskTracker,
    ) -> Self {
        Self {
            handler: Arc::clone(handler),
            connections: Arc::new(Semaphore::new(limits.tcp_connections)),
            idle: limits.tcp_idle,
            pipeline: limits.tcp_pipeline,
            stop: stop.clone(),
            tasks: tasks.clone(),
        }
    }

    /// Accepts connections until the server stops.
    pub(super) async fn serve(self, listener: TcpListener) {
        loop {
            let accepted = tokio::select! {
                () = self.stop.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, _)) => self.spawn_connection(stream),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a DNS connection");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }

    fn spawn_connection(&self, stream: TcpStream) {
        let Ok(permit) = Arc::clone(&self.connections).try_acquire_owned() else {
            self.handler.metrics.count_refused("tcp-connections");
            return;
        };
        let this = self.clone();
        self.tasks.spawn(async move { this.connection(stream, permit).await });
    }

    async fn connection(self, stream: TcpStream, permit: OwnedSemaphorePermit) {
        self.handler.metrics.tcp_open.inc();
        let (reader, writer) = stream.into_split();
        let (answers, queue) = mpsc::channel(self.pipeline);
        let ended = tokio::join!(self.read(reader, answers), write(writer, queue, self.idle));
        if let (Err(error), _) | (_, Err(error)) = ended {
            tracing::debug!(%error, "a DNS connection failed");
        }
        self.handler.metrics.tcp_open.dec();
        drop(permit);
    }

    /// Reads queries until the connection closes or idles out, or the server stops. Pending queries
    /// hold a sender, so the writer outlives them.
    async fn read(
        &self,
        mut reader: OwnedReadHalf,
        answers: mpsc::Sender<Vec<u8>>,
    ) -> io::Result<()> {
        let pipeline = Arc::new(Semaphore::new(self.pipeline));
        let mut packet = vec![0; MAX_QUERY_LEN];
        loop {
            let Ok(slot) = Arc::clone(&pipeline).acquire_owned().await else { return Ok(()) };
            let read = tokio::time::timeout(self.idle, read_question(&mut reader, &mut packet));
            let len = tokio::select! {
                () = self.stop.cancelled() => return Ok(()),
                () = answers.closed() => return Ok(()),
                read = read => match read {
                    Ok(Ok(Some(len))) => len,
                    Ok(Ok(None)) | Err(_) => return Ok(()),
                    Ok(Err(error)) => return Err(error),
                },
            };
            let mut out = Vec::new();
            match self.handler.begin(&packet[..len], DnsTransport::Tcp, &mut out) {
                DnsAction::Send => {
                    if answers.send(out).await.is_err() {
                        return Ok(());
                    }
                }
                DnsAction::Drop => return Ok(()),
                DnsAction::Wait(waiting) => {
                    let handler = Arc::clone(&self.handler);
                    let answers = answers.clone();
                    self.tasks.spawn(async move {
                        if handler.finish(waiting, &mut out).await {
                            // The client may have disconnected.
                            let _ = answers.send(out).await;
                        }
                        drop(slot);
                    });
                }
            }
        }
    }
}

/// Reads one message; `None` at the end of the connection.
async fn read_question(reader: &mut OwnedReadHalf, packet: &mut [u8]) -> io::Result<Option<usize>> {
    let len = match reader.read_u16().await {
        Ok(len) => usize::from(len),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    };
    let Some(packet) = packet.get_mut(..len) else {
        return Err(io::Error::other(format!(
            "a query of {len} bytes exceeds the limit of {MAX_QUERY_LEN}"
        )));
    };
    reader.read_exact(packet).await?;
    Ok(Some(len))
}

async fn write(
    mut writer: OwnedWriteHalf,
    mut queue: mpsc::Receiver<Vec<u8>>,
    write_timeout: Duration,
) -> io::Result<()> {
    while let Some(answer) = queue.recv().await {
        // Answers are limited to what the two-byte length can express.
        let len = u16::try_from(answer.len()).map_err(io::Error::other)?;
        let message = [&len.to_be_bytes()[..], &answer].concat();
        tokio::time::timeout(write_timeout, writer.write_all(&message)).await??;
    }
    writer.shutdown().await
}
