//! The demo's workloads: small HTTP services on loopback, with their own thread and runtime.
//!
//! | path | response |
//! | --- | --- |
//! | `/`, or any other | the endpoint's name and location |
//! | `/bytes/N?rate=R` | N verifiable bytes, at most R bytes per second |
//! | `/wait/MS` | the same number, after that many milliseconds |
//! | `/ticks/N` | N 8-byte numbers counting from 0, one every 2 ms |
//! | `/echo` | the request body |
//! | `/fault` | `PUT` makes the first row of payments.shop faulty, and `DELETE` repairs it |

use super::apps::DemoApp;
use super::payload;
use super::stall::TICK_INTERVAL;
use super::topology::DemoSidecar;
use anyhow::{Context, Result, anyhow};
use axum::body::{Body, Bytes};
use axum::extract::{ConnectInfo, Path, Query, State};
use axum::http::{HeaderMap, StatusCode, Uri, header::CONTENT_LENGTH};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::serve::ListenerExt;
use axum::{Router, serve};
use futures_util::stream::{Stream, unfold};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

/// Size of each generated download chunk.
const CHUNK_BYTES: u64 = 64 * 1024;
/// Maximum delay for `/wait`.
const MAX_WAIT_MS: u64 = 60_000;
/// While payments.shop is faulty, each endpoint fails one in this many requests.
const FAILS_ONE_IN: u64 = 10;
/// It also delays one in this many by [`FAULT_DELAY`].
const DELAYS_ONE_IN: u64 = 100;
const FAULT_DELAY: Duration = Duration::from_secs(1);

/// The state of one endpoint.
#[derive(Debug)]
struct DemoEndpoint {
    sidecar: DemoSidecar,
    /// Shared by all endpoints.
    is_faulty: Arc<AtomicBool>,
    /// Requests that arrived while the fault was on.
    faulty_requests: AtomicU64,
}

/// The running services.
#[derive(Debug)]
pub(super) struct DemoServices {
    addrs: BTreeMap<DemoSidecar, SocketAddr>,
    is_faulty: Arc<AtomicBool>,
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl DemoServices {
    /// Starts one service per sidecar on an ephemeral port.
    pub(super) fn start(sidecars: Vec<DemoSidecar>) -> Result<Self> {
        let stop = CancellationToken::new();
        let token = stop.clone();
        let is_faulty = Arc::new(AtomicBool::new(false));
        let shared = is_faulty.clone();
        let (bound, addrs) = std::sync::mpsc::sync_channel(1);
        let thread = std::thread::Builder::new().name("services".into()).spawn(move || {
            let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime,
                Err(error) => return drop(bound.send(Err(error))),
            };
            runtime.block_on(async {
                let _ = bound.send(serve_all(&sidecars, &shared).await);
                token.cancelled().await;
            });
        })?;
        let addrs = addrs.recv().map_err(|_| anyhow!("the services thread exited"))?;
        let addrs = addrs.context("cannot serve on 127.0.0.1")?;
        Ok(Self { addrs, is_faulty, stop, thread: Some(thread) })
    }

    /// Makes payments.shop fail and delay some requests.
    pub(super) fn start_fault(&self) {
        self.is_faulty.store(true, Relaxed);
    }

    /// Address of the service behind a sidecar.
    pub(super) fn addr(&self, sidecar: DemoSidecar) -> Result<SocketAddr> {
        self.addrs
            .get(&sidecar)
            .copied()
            .with_context(|| format!("no service for {}", sidecar.name()))
    }
}

impl Drop for DemoServices {
    fn drop(&mut self) {
        self.stop.cancel();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

async fn serve_all(
    sidecars: &[DemoSidecar],
    is_faulty: &Arc<AtomicBool>,
) -> std::io::Result<BTreeMap<DemoSidecar, SocketAddr>> {
    let mut addrs = BTreeMap::new();
    for &sidecar in sidecars {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        addrs.insert(sidecar, listener.local_addr()?);
        let listener = listener.tap_io(|stream| {
            // Keep Nagle's algorithm from batching ticks.
            let _ = stream.set_nodelay(true);
        });
        let endpoint =
            DemoEndpoint { sidecar, is_faulty: is_faulty.clone(), faulty_requests: 0.into() };
        let app = router(endpoint).into_make_service_with_connect_info::<SocketAddr>();
        tokio::spawn(async move { serve(listener, app).await });
    }
    Ok(addrs)
}

fn router(endpoint: DemoEndpoint) -> Router {
    Router::new()
        .route("/bytes/{count}", get(bytes))
        .route("/wait/{ms}", get(wait))
        .route("/ticks/{count}", get(ticks))
        .route("/echo", post(echo))
        .route("/fault", put(start_fault).delete(stop_fault))
        .fallback(hello)
        .with_state(Arc::new(endpoint))
}

async fn start_fault(State(endpoint): State<Arc<DemoEndpoint>>) -> &'static str {
    endpoint.is_faulty.store(true, Relaxed);
    "payments.shop now fails 1 request in 10, and takes a second for 1 in 100\n"
}

async fn stop_fault(State(endpoint): State<Arc<DemoEndpoint>>) -> &'static str {
    endpoint.is_faulty.store(false, Relaxed);
    "payments.shop works again\n"
}

async fn hello(
    State(endpoint): State<Arc<DemoEndpoint>>,
    ConnectInfo(caller): ConnectInfo<SocketAddr>,
    uri: Uri,
) -> Result<String, (StatusCode, &'static str)> {
    let sidecar = endpoint.sidecar;
    if sidecar.app == DemoApp::Payments && endpoint.is_faulty.load(Relaxed) {
        let count = endpoint.faulty_requests.fetch_add(1, Relaxed);
        if count % FAILS_ONE_IN == FAILS_ONE_IN - 1 {
            return Err((StatusCode::INTERNAL_SERVER_ERROR, "the demo's fault is on\n"));
        }
        if count.is_multiple_of(DELAYS_ONE_IN) {
            sleep(FAULT_DELAY).await;
        }
    }
    let cluster = sidecar.cluster();
    let service = sidecar.app.service();
    let region = cluster.region();
    let zone = sidecar.zone();
    let endpoint = sidecar.name();
    let path = uri.path();
    Ok(format!(
        "hello from {service} in {cluster} ({region}, {zone})\nendpoint {endpoint}, path {path}, \
         called from {caller}\n"
    ))
}

async fn echo(body: Bytes) -> Bytes {
    body
}

async fn wait(Path(ms): Path<u64>) -> String {
    sleep(Duration::from_millis(ms.min(MAX_WAIT_MS))).await;
    ms.to_string()
}

/// Query parameters of `/bytes`.
#[derive(Debug, Deserialize)]
struct DownloadParams {
    /// Bytes per second. Unlimited by default.
    rate: Option<u64>,
}

async fn bytes(Path(count): Path<u64>, Query(params): Query<DownloadParams>) -> Response {
    let start = Instant::now();
    let chunks = unfold(0, move |sent| async move {
        let len = usize::try_from(CHUNK_BYTES.min(count - sent)).ok().filter(|len| *len > 0)?;
        if let Some(rate) = params.rate {
            sleep_until(start + due(sent, rate)).await;
        }
        let mut chunk = vec![0; len];
        payload::fill(sent, &mut chunk);
        // Without this, a download that is behind schedule would starve other tasks.
        yield_now().await;
        Some((Ok(Bytes::from(chunk)), sent + len as u64))
    });
    streamed(count, chunks)
}

/// Time after the start at which byte `sent` is due.
fn due(sent: u64, rate: u64) -> Duration {
    let micros = u128::from(sent) * 1_000_000 / u128::from(rate.max(1));
    Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX))
}

async fn ticks(Path(count): Path<u64>) -> Response {
    let ticks = unfold(0, move |tick: u64| async move {
        if tick == count {
            return None;
        }
        sleep(TICK_INTERVAL).await;
        Some((Ok(Bytes::copy_from_slice(&tick.to_be_bytes())), tick + 1))
    });
    streamed(count.saturating_mul(8), ticks)
}

/// Builds a streaming response with a `Content-Length`.
fn streamed(
    length: u64,
    chunks: impl Stream<Item = Result<Bytes, !>> + Send + 'static,
) -> Response {
    let headers = HeaderMap::from_iter([(CONTENT_LENGTH, length.into())]);
    (headers, Body::from_stream(chunks)).into_response()
}

#[cfg(test)]
mod tests {
    use super::super::http_client::{self, DemoConnection};
    use super::*;

    fn services() -> (DemoServices, SocketAddr) {
        let sidecar = DemoSidecar { app: DemoApp::Payments, number: 2 };
        let services = DemoServices::start(vec![sidecar]).unwrap();
        let addr = services.addr(sidecar).unwrap();
        (services, addr)
    }

    #[tokio::test]
    async fn a_service_identifies_itself() {
        let (_services, addr) = services();
        let printed = http_client::text(addr, "/some/path").await.unwrap();
        assert!(
            printed.starts_with("hello from payments.shop in phx (us-phoenix-1, AD-2)\n"),
            "{printed}"
        );
        assert!(
            printed.contains("endpoint payments-2, path /some/path, called from 127.0.0.1:"),
            "{printed}"
        );
        assert_eq!(http_client::text(addr, "/wait/3").await.unwrap(), "3");
    }

    #[tokio::test]
    async fn a_download_is_complete_and_verifiable() {
        let (_services, addr) = services();
        let answer = http_client::get(addr, "/bytes/200001").await.unwrap();
        assert_eq!((answer.status, answer.body.len()), (200, 200_001));
        assert_eq!(payload::first_mismatch(0, &answer.body), None);
        assert_eq!(http_client::get(addr, "/bytes/0?rate=1").await.unwrap().body, b"");
    }

    #[tokio::test]
    async fn the_fault_fails_one_request_in_ten_and_delays_one_in_a_hundred() {
        let (services, addr) = services();
        services.start_fault();
        let mut connection = DemoConnection::open(addr).await.unwrap();
        let start = Instant::now();
        let mut failed = 0;
        for _ in 0..100 {
            failed += u32::from(connection.get("/charge").await.unwrap().status == 500);
        }
        assert_eq!(failed, 10);
        assert!(start.elapsed() >= FAULT_DELAY);
    }

    #[tokio::test]
    async fn ticks_count_up() {
        let (_services, addr) = services();
        let mut connection = DemoConnection::open(addr).await.unwrap();
        let answer = connection.get("/ticks/20").await.unwrap();
        let numbers: Vec<_> = answer
            .body
            .chunks(8)
            .map(|tick| u64::from_be_bytes(tick.try_into().unwrap()))
            .collect();
        assert_eq!(numbers, (0..20).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn an_unlimited_download_does_not_starve_other_requests() {
        use std::io::{Read, Write};

        const ANSWERS: u64 = 20;
        let (_services, addr) = services();
        let received = Arc::new(AtomicU64::new(0));
        let mut download = std::net::TcpStream::connect(addr).unwrap();
        download.write_all(b"GET /bytes/1000000000000 HTTP/1.1\r\nhost: demo\r\n\r\n").unwrap();
        let mut reader = download.try_clone().unwrap();
        let count = Arc::clone(&received);
        let reader = std::thread::spawn(move || {
            let mut buffer = vec![0; 1 << 20];
            while let Ok(len @ 1..) = reader.read(&mut buffer) {
                count.fetch_add(len as u64, Relaxed);
            }
        });
        let mut connection = DemoConnection::open(addr).await.unwrap();
        let before = received.load(Relaxed);
        for _ in 0..ANSWERS {
            assert_eq!(connection.get("/wait/0").await.unwrap().body, b"0");
        }
        let each = (received.load(Relaxed) - before) / ANSWERS;
        download.shutdown(std::net::Shutdown::Both).unwrap();
        reader.join().unwrap();
        assert!(each < 50 * CHUNK_BYTES, "{each} bytes of the download came before each answer");
    }

    #[test]
    fn the_rate_limit_is_applied() {
        assert_eq!(due(50_000_000, 25_000_000), Duration::from_secs(2));
        assert_eq!(due(10, 0), Duration::from_secs(10));
    }
}
