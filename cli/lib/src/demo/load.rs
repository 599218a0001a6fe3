//! Load generator for the tour: concurrent requests, one download, and tick streams that reveal
//! stalls.

mod stats;
mod streams;

pub(super) use stats::DemoRequestStats;

use super::cluster::DemoCluster;
use super::http_client::DemoConnection;
use super::stall::ReadTimeline;
use super::wait;
use anyhow::{Result, anyhow, bail};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use streams::{download, ticks};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// An unoptimized build gets a quarter of the load. The full load saturates two slow cores, and
/// the stalls would then measure the wait for a core instead of the failover.
const LOAD_DIVISOR: u8 = if cfg!(debug_assertions) { 4 } else { 1 };
/// Number of requests in flight, half in each direction.
pub(super) const CONCURRENT_REQUESTS: usize = 1000 / LOAD_DIVISOR as usize;
/// Server-side delay per request, which keeps the requests in flight.
pub(super) const SERVICE_DELAY_MS: u64 = 500;
/// Size of the download.
pub(super) const DOWNLOAD_BYTES: u64 = 200_000_000 / LOAD_DIVISOR as u64;
/// Download rate limit in bytes per second. Low enough that the download spans both kills.
pub(super) const DOWNLOAD_RATE: u64 = 25_000_000 / LOAD_DIVISOR as u64;
/// Number of tick streams from iad to phx and from phx to iad.
const TICK_STREAMS: [usize; 2] = [4, 2];
/// Time allowed for all request loops to start.
const RAMP_UP_TIMEOUT: Duration = Duration::from_secs(20);
/// Time allowed for the download to finish.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(40);
/// Time allowed for the remaining tasks to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// A running load.
#[derive(Debug)]
pub(super) struct DemoLoad {
    started_at: Instant,
    stop: CancellationToken,
    stats: Arc<DemoRequestStats>,
    requests: Vec<JoinHandle<()>>,
    tickers: Vec<JoinHandle<Result<ReadTimeline>>>,
    download: JoinHandle<Result<ReadTimeline>>,
}

/// Results of a finished load.
#[derive(Debug)]
pub(super) struct DemoLoadOutcome {
    pub(super) stats: Arc<DemoRequestStats>,
    /// One result per tick stream. A broken stream is an error.
    pub(super) ticks: Vec<Result<ReadTimeline>>,
    pub(super) download: Result<ReadTimeline>,
}

impl DemoLoad {
    /// Starts the load. Returns once every request loop has received a response and the download
    /// has started.
    pub(super) async fn start() -> Result<Self> {
        let started_at = Instant::now();
        let stop = CancellationToken::new();
        let stats = Arc::new(DemoRequestStats::default());
        let requests = (0..CONCURRENT_REQUESTS).map(|index| {
            let to = DemoCluster::BOTH[index % 2].load_listen_addr();
            // Stagger the starts over one request duration, like real traffic.
            let delay =
                Duration::from_millis(SERVICE_DELAY_MS * index as u64 / CONCURRENT_REQUESTS as u64);
            tokio::spawn(request_loop(to, delay, stop.clone(), stats.clone()))
        });
        let requests: Vec<_> = requests.collect();
        let ramp = wait::until(
            "every request loop has received a response",
            RAMP_UP_TIMEOUT,
            async || match stats.loops() {
                CONCURRENT_REQUESTS => Ok(()),
                loops => {
                    Err(format!("{loops} of {CONCURRENT_REQUESTS}; {}", stats.errors()).into())
                }
            },
        );
        if let Err(error) = ramp.await {
            stop.cancel();
            return Err(error);
        }
        let clusters = DemoCluster::BOTH.into_iter().zip(TICK_STREAMS);
        let tickers = clusters.flat_map(|(cluster, count)| vec![cluster.load_listen_addr(); count]);
        let tickers = tickers.map(|to| tokio::spawn(ticks(to, started_at, stop.clone()))).collect();
        let download = tokio::spawn(download(DemoCluster::Iad.load_listen_addr(), started_at));
        Ok(Self { started_at, stop, stats, requests, tickers, download })
    }

    /// Time since the load started, on the same clock as its read timelines.
    pub(super) fn elapsed(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Whether the download is still running.
    pub(super) fn is_downloading(&self) -> bool {
        !self.download.is_finished()
    }

    /// Waits for the download to finish, then stops everything else.
    pub(super) async fn finish(mut self) -> DemoLoadOutcome {
        let download = match timeout(DOWNLOAD_TIMEOUT, &mut self.download).await {
            Ok(joined) => joined.unwrap_or_else(|error| Err(error.into())),
            Err(_) => Err(anyhow!("the download did not finish within {DOWNLOAD_TIMEOUT:?}")),
        };
        self.stop.cancel();
        let mut ticks = Vec::new();
        for ticker in std::mem::take(&mut self.tickers) {
            ticks.push(match timeout(STOP_TIMEOUT, ticker).await {
                Ok(joined) => joined.unwrap_or_else(|error| Err(error.into())),
                Err(_) => Err(anyhow!("a stream did not stop within {STOP_TIMEOUT:?}")),
            });
        }
        let deadline = tokio::time::Instant::now() + STOP_TIMEOUT;
        for request in std::mem::take(&mut self.requests) {
            if tokio::time::timeout_at(deadline, request).await.is_err() {
                self.stats.failed("a request never completed".to_owned());
            }
        }
        DemoLoadOutcome { stats: self.stats.clone(), ticks, download }
    }
}

impl Drop for DemoLoad {
    fn drop(&mut self) {
        self.stop.cancel();
        self.download.abort();
    }
}

/// Sends requests sequentially over one keep-alive connection.
async fn request_loop(
    to: SocketAddr,
    delay: Duration,
    stop: CancellationToken,
    stats: Arc<DemoRequestStats>,
) {
    sleep(delay).await;
    let mut connection = None;
    let mut first = true;
    while !stop.is_cancelled() {
        let start = Instant::now();
        match request(&mut connection, to).await {
            Ok(()) => {
                stats.done(start.elapsed());
                if std::mem::take(&mut first) {
                    stats.record_loop_started();
                }
            }
            Err(error) => {
                connection = None;
                stats.failed(format!("{error:#}"));
                // Back off instead of spinning while the mesh is down.
                sleep(Duration::from_millis(SERVICE_DELAY_MS)).await;
            }
        }
    }
}

async fn request(connection: &mut Option<DemoConnection>, to: SocketAddr) -> Result<()> {
    let open = match connection {
        Some(open) => open,
        None => connection.insert(DemoConnection::open(to).await?),
    };
    let response = open.get(&format!("/wait/{SERVICE_DELAY_MS}")).await?;
    if response.status != 200 || response.body != SERVICE_DELAY_MS.to_string().as_bytes() {
        bail!("unexpected response: HTTP {}, {} bytes", response.status, response.body.len());
    }
    Ok(())
}

/// Sends `count` sequential requests, each on a new connection. Returns the endpoints that
/// responded.
pub(super) async fn fresh_requests(to: SocketAddr, count: usize) -> Result<Vec<String>> {
    let mut endpoints = Vec::new();
    for number in 1..=count {
        let body = super::http_client::text(to, "/")
            .await
            .map_err(|error| error.context(format!("request {number} of {count}")))?;
        let endpoint = body.split("endpoint ").nth(1).and_then(|rest| rest.split(',').next());
        endpoints.extend(endpoint.map(str::to_owned));
    }
    Ok(endpoints)
}
