//! The telemetry server: `/metrics`, `/live` and `/ready` over plain HTTP.
//!
//! It has its own listener, so it needs no credentials and shares no port with authenticated APIs.
//! Anyone who can connect can read it, so bind it to an address that only operators can reach.

use crate::bind::{BindError, bind_error, bind_tcp};
use crate::config::ConfigDuration;
use crate::http_connections::{
    ConnectionLimiter, PreambleAcceptor, PreambleReader, serve_until_cancelled, with_timeouts,
};
use crate::metrics::{self, Metrics};
use crate::readiness::Readiness;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use axum::{Json, Router};
use axum_server::Handle;
use serde::{Deserialize, Serialize};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Connection limit. There are few scrapers and probes.
const MAX_CONNECTIONS: usize = 64;
/// Maximum time that a `/ready` request may wait.
const MAX_READY_WAIT: Duration = Duration::from_secs(60);

/// A telemetry server that is bound but not yet serving.
#[derive(Debug)]
pub struct TelemetryServer {
    listener: TcpListener,
    addr: SocketAddr,
    metrics: MethodRouter,
    readiness: Readiness,
    routes: Router,
    preamble: Option<PreambleReader>,
}

/// Query parameters of `/ready`.
#[derive(Debug, Default, Deserialize)]
struct ReadyParams {
    /// How long to wait for readiness before responding.
    #[serde(default)]
    within: ConfigDuration,
}

/// The response of `/ready`, with status 200 if ready and 503 otherwise.
#[derive(Debug, Serialize)]
struct ReadyResponse {
    ready: bool,
    pending: Vec<String>,
}

impl TelemetryServer {
    /// Listens on `addr` (the `--telemetry` flag). Port 0 picks a free port.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub fn bind(
        addr: SocketAddr,
        metrics: Metrics,
        readiness: Readiness,
    ) -> Result<Self, BindError> {
        const WHAT: (&str, &str) = ("telemetry", "--telemetry");
        let listener = bind_tcp(WHAT.0, WHAT.1, addr)?;
        Self::from_listener(listener, metrics, readiness)
            .map_err(|source| bind_error(WHAT.0, WHAT.1, addr, source))
    }

    /// Uses an existing non-blocking listener.
    ///
    /// # Errors
    /// Its local address cannot be read.
    pub fn from_listener(
        listener: TcpListener,
        metrics: Metrics,
        readiness: Readiness,
    ) -> io::Result<Self> {
        let addr = listener.local_addr()?;
        let metrics = get(scrape).with_state(metrics);
        Ok(Self { listener, addr, metrics, readiness, routes: Router::new(), preamble: None })
    }

    /// Also serves `routes`. Handlers get the client address as `ConnectInfo<SocketAddr>`.
    #[must_use]
    pub fn with_routes(self, routes: Router) -> Self {
        Self { routes, ..self }
    }

    /// Lets `reader` consume what precedes HTTP on each connection.
    #[must_use]
    pub fn with_preamble(self, reader: PreambleReader) -> Self {
        Self { preamble: Some(reader), ..self }
    }

    /// Lets `guard` add middleware to `/metrics`.
    #[must_use]
    pub fn guard_metrics(self, guard: impl FnOnce(MethodRouter) -> MethodRouter) -> Self {
        Self { metrics: guard(self.metrics), ..self }
    }

    /// The bound address, with the actual port.
    pub fn local_addr(&self) -> SocketAddr {
        self.addr
    }

    /// Serves until `token` is cancelled, then waits up to 5 s for requests in flight.
    ///
    /// # Errors
    /// The listener cannot be registered with this runtime.
    pub async fn serve(self, token: CancellationToken) -> io::Result<()> {
        let router = self
            .routes
            .route("/metrics", self.metrics)
            .route("/live", get(|| async { "alive\n" }))
            .route("/ready", get(ready).with_state((self.readiness, token.clone())));
        let handle = Handle::new();
        let limiter = ConnectionLimiter::new(MAX_CONNECTIONS);
        let acceptor = PreambleAcceptor { limiter, reader: self.preamble };
        let server = axum_server::from_tcp(self.listener)?.acceptor(acceptor);
        let serving = with_timeouts(server, &handle)
            .serve(router.into_make_service_with_connect_info::<SocketAddr>());
        serve_until_cancelled(serving, handle, token).await
    }
}

async fn scrape(State(metrics): State<Metrics>, headers: HeaderMap) -> impl IntoResponse {
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    let (content_type, body) = if accept.is_some_and(metrics::prefers_text) {
        (metrics::TEXT_CONTENT_TYPE, metrics.encode_text())
    } else {
        (metrics::CONTENT_TYPE, metrics.encode())
    };
    ([(header::CONTENT_TYPE, content_type), (header::VARY, "accept")], body)
}

async fn ready(
    State((readiness, end)): State<(Readiness, CancellationToken)>,
    Query(params): Query<ReadyParams>,
) -> Response {
    // however the wait ends, respond with the current state
    tokio::select! {
        () = readiness.wait() => {}
        () = tokio::time::sleep(MAX_READY_WAIT.min(params.within.get())) => {}
        () = end.cancelled() => {}
    }
    let pending = readiness.pending();
    let status = if pending.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(ReadyResponse { ready: pending.is_empty(), pending })).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;
    use tokio::task::JoinHandle;
    use tokio::time::timeout;

    const SOON: Duration = Duration::from_secs(20);

    struct Telemetry {
        addr: SocketAddr,
        readiness: Readiness,
        token: CancellationToken,
        serving: JoinHandle<io::Result<()>>,
    }

    fn start() -> Telemetry {
        let readiness = Readiness::new();
        let token = CancellationToken::new();
        let server = TelemetryServer::bind(
            "127.0.0.1:0".parse().unwrap(),
            Metrics::new(),
            readiness.clone(),
        )
        .unwrap();
        let addr = server.local_addr();
        Telemetry { addr, readiness, serving: tokio::spawn(server.serve(token.clone())), token }
    }

    async fn request(addr: SocketAddr, path: &str) -> String {
        let mut stream = TcpStream::connect(addr).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        timeout(SOON, stream.read_to_string(&mut answer)).await.unwrap().unwrap();
        answer
    }

    #[tokio::test]
    async fn metrics_live_and_ready_are_served() {
        let telemetry = start();
        let metrics = request(telemetry.addr, "/metrics").await;
        assert!(metrics.starts_with("HTTP/1.1 200 OK\r\n"), "{metrics}");
        assert!(metrics.contains("application/openmetrics-text"), "{metrics}");
        assert!(metrics.contains("process_cpu_seconds_total"), "{metrics}");
        assert!(request(telemetry.addr, "/live").await.ends_with("\r\n\r\nalive\n"));
        assert!(request(telemetry.addr, "/other").await.starts_with("HTTP/1.1 404"));

        let guard = telemetry.readiness.block("tables");
        let waiting = request(telemetry.addr, "/ready").await;
        assert!(waiting.starts_with("HTTP/1.1 503"), "{waiting}");
        assert!(waiting.ends_with(r#"{"ready":false,"pending":["tables"]}"#), "{waiting}");
        let bad = request(telemetry.addr, "/ready?within=soon").await;
        assert!(bad.starts_with("HTTP/1.1 400") && bad.contains("within"), "{bad}");
        let late = request(telemetry.addr, "/ready?within=10ms").await;
        assert!(late.starts_with("HTTP/1.1 503"), "{late}");
        let waits = tokio::spawn(request(telemetry.addr, "/ready?within=1m"));
        assert!(request(telemetry.addr, "/live").await.starts_with("HTTP/1.1 200"));
        drop(guard);
        let waited = waits.await.unwrap();
        assert!(waited.starts_with("HTTP/1.1 200"), "{waited}");
        let ready = request(telemetry.addr, "/ready").await;
        assert!(ready.starts_with("HTTP/1.1 200"), "{ready}");
        assert!(ready.ends_with(r#"{"ready":true,"pending":[]}"#), "{ready}");

        telemetry.token.cancel();
        timeout(SOON, telemetry.serving).await.unwrap().unwrap().unwrap();
        assert!(TcpStream::connect(telemetry.addr).await.is_err());
    }

    #[tokio::test]
    async fn idle_connections_do_not_block_probes() {
        let telemetry = start();
        let mut held = Vec::new();
        for number in 0..2 * MAX_CONNECTIONS {
            let mut stream = TcpStream::connect(telemetry.addr).await.unwrap();
            // Some have sent a request, like scrapers that use keep-alive.
            if number % 2 == 0 {
                stream.write_all(b"GET /live HTTP/1.1\r\nHost: test\r\n\r\n").await.unwrap();
                timeout(SOON, stream.read_exact(&mut [0])).await.unwrap().unwrap();
            }
            held.push(stream);
        }
        for _ in 0..10 {
            assert!(request(telemetry.addr, "/live").await.starts_with("HTTP/1.1 200"));
        }
        let end = timeout(SOON, held[1].read(&mut [0; 16])).await.unwrap();
        assert!(matches!(end, Ok(0) | Err(_)), "the oldest unused one made room: {end:?}");
    }

    #[tokio::test]
    async fn an_idle_connection_does_not_delay_shutdown() {
        let telemetry = start();
        let mut idle = TcpStream::connect(telemetry.addr).await.unwrap();
        assert!(request(telemetry.addr, "/live").await.starts_with("HTTP/1.1 200"));
        telemetry.token.cancel();
        timeout(SOON, telemetry.serving).await.unwrap().unwrap().unwrap();
        assert_eq!(idle.read(&mut [0; 1]).await.unwrap_or(0), 0);
    }

    #[tokio::test]
    async fn a_taken_port_names_the_flag() {
        let telemetry = start();
        let error =
            TelemetryServer::bind(telemetry.addr, Metrics::new(), Readiness::new()).unwrap_err();
        assert_eq!(error.reason(), "address_in_use");
        assert!(error.to_string().ends_with("choose another address with --telemetry"), "{error}");
    }
}
