//! One check: a connection to the application, and over it perhaps a request.

use super::state::HealthCheckResult;
use crate::config::StatusRange;
use crate::host_ports::is_listening;
use crate::inbound::AppConnector;
use bytes::Bytes;
use causeway_model::ServiceName;
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, HOST, USER_AGENT};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use std::fmt;
use std::io::{self, ErrorKind};
use std::pin::pin;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How the application's log sees a check.
const CHECK_USER_AGENT: &str = concat!("causeway-health/", env!("CARGO_PKG_VERSION"));
/// The most that is read of an answer before its headers are complete, in bytes.
const MAX_HEAD: usize = 64 << 10;

/// What a check does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HealthCheckMethod {
    /// It looks whether somebody listens, and connects where that cannot be seen.
    SocketTable,
    /// It connects.
    Tcp,
    /// It asks.
    Http {
        /// For what.
        path: String,
        /// Of whom.
        host: String,
        /// The answers that will do.
        expect: StatusRange,
    },
}

/// What came of a check.
#[derive(Debug)]
pub(super) enum HealthCheckOutcome {
    Passed,
    /// It could not be connected to.
    NotConnected(io::Error),
    /// It answered with this status.
    Status(u16, StatusRange),
    /// It did not answer, or not in HTTP.
    NoResponse(hyper::Error),
    /// It took too long.
    TimedOut(Duration),
    /// What was to be asked cannot be.
    InvalidRequest(hyper::http::Error),
}

impl HealthCheckOutcome {
    /// What it shows.
    pub(super) fn result(&self) -> HealthCheckResult {
        match self {
            Self::Passed => HealthCheckResult::Passed,
            Self::NotConnected(error) if error.kind() == ErrorKind::ConnectionRefused => {
                HealthCheckResult::Refused
            }
            _ => HealthCheckResult::Failed,
        }
    }
}

impl fmt::Display for HealthCheckOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Passed => f.write_str("the check passed"),
            Self::NotConnected(error) => write!(f, "it cannot be connected to: {error}"),
            Self::Status(status, expect) => write!(f, "it answered with status {status}, not {expect}"),
            Self::NoResponse(error) => write!(f, "it did not answer over HTTP/1.1: {error}"),
            Self::TimedOut(limit) => write!(f, "the check was not done within {limit:?}"),
            Self::InvalidRequest(error) => write!(f, "the check cannot be made: {error}"),
        }
    }
}

/// Checks `port` of `service` once, within `limit`.
pub(super) async fn check(
    delivery: &AppConnector,
    (service, port): (&ServiceName, u16),
    method: &HealthCheckMethod,
    limit: Duration,
) -> HealthCheckOutcome {
    if *method == HealthCheckMethod::SocketTable
        && delivery.addrs(service, port).into_iter().any(|addr| is_listening(addr, false))
    {
        return HealthCheckOutcome::Passed;
    }
    let check = async {
        let tcp = match delivery.probe(service, port).await {
            Ok(tcp) => tcp,
            Err(error) => return HealthCheckOutcome::NotConnected(error),
        };
        match method {
            HealthCheckMethod::SocketTable | HealthCheckMethod::Tcp => HealthCheckOutcome::Passed,
            HealthCheckMethod::Http { path, host, expect } => match http_status(tcp, path, host).await {
                Ok(status) if expect.contains(status.as_u16()) => HealthCheckOutcome::Passed,
                Ok(status) => HealthCheckOutcome::Status(status.as_u16(), *expect),
                Err(outcome) => outcome,
            },
        }
    };
    timeout(limit, check).await.unwrap_or(HealthCheckOutcome::TimedOut(limit))
}

/// The status with which the application answers; its body is not read.
async fn http_status(tcp: TcpStream, path: &str, host: &str) -> Result<StatusCode, HealthCheckOutcome> {
    let request = Request::get(path)
        .header(HOST, host)
        .header(USER_AGENT, CHECK_USER_AGENT)
        .header(CONNECTION, "close");
    let request = request.body(Empty::<Bytes>::new()).map_err(HealthCheckOutcome::InvalidRequest)?;
    let mut http = http1::Builder::new();
    let made = http.max_buf_size(MAX_HEAD).handshake(TokioIo::new(tcp)).await;
    let (mut sender, connection) = made.map_err(HealthCheckOutcome::NoResponse)?;
    let mut response = pin!(sender.send_request(request));
    let response = tokio::select! {
        biased;
        response = &mut response => response,
        // a short answer may be complete with the end of the connection
        _ = connection => response.await,
    };
    response.map(|response| response.status()).map_err(HealthCheckOutcome::NoResponse)
}
