//! A single health check: a connection to the application, optionally with an HTTP request.

use super::state::HealthCheckResult;
use crate::config::StatusRange;
use crate::host_ports::is_listening;
use crate::inbound::AppConnector;
use bytes::Bytes;
use causeway_http_client::{HttpClient, HttpClientError, HttpProtocol};
use causeway_model::{ServiceName, Transport};
use http::header::{CONNECTION, HOST, USER_AGENT};
use http::{Request, StatusCode};
use std::fmt;
use std::io::{self, ErrorKind};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The `User-Agent` of HTTP checks.
const CHECK_USER_AGENT: &str = concat!("causeway-health/", env!("CARGO_PKG_VERSION"));

/// How a port is checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HealthCheckMethod {
    /// Looks for a listener in the host's socket table, and connects if none is found.
    SocketTable,
    /// Opens a TCP connection.
    Tcp,
    /// Sends an HTTP request.
    Http {
        /// The request path.
        path: String,
        /// The `Host` header.
        host: String,
        /// The accepted status codes.
        expect: StatusRange,
    },
}

/// The detailed outcome of a check.
#[derive(Debug)]
pub(super) enum HealthCheckOutcome {
    Passed,
    /// The connection failed.
    NotConnected(io::Error),
    /// The status was outside the expected range.
    Status(u16, StatusRange),
    /// There was no valid HTTP response.
    NoResponse(HttpClientError),
    /// The check timed out.
    TimedOut(Duration),
    /// The request could not be built.
    InvalidRequest(http::Error),
}

impl HealthCheckOutcome {
    /// Classifies the outcome.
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
            Self::NotConnected(error) => write!(f, "cannot connect: {error}"),
            Self::Status(status, expect) => {
                write!(f, "responded with status {status}, expected {expect}")
            }
            Self::NoResponse(HttpClientError::Response(error)) => {
                write!(f, "no HTTP/1.1 response: {error}")
            }
            Self::NoResponse(error) => write!(f, "no HTTP/1.1 response: {error}"),
            Self::TimedOut(limit) => write!(f, "the check timed out after {limit:?}"),
            Self::InvalidRequest(error) => write!(f, "cannot build the check request: {error}"),
        }
    }
}

/// Checks `port` of `service` once, within `limit`.
pub(super) async fn check(
    app: &AppConnector,
    service: &ServiceName,
    port: u16,
    method: &HealthCheckMethod,
    limit: Duration,
) -> HealthCheckOutcome {
    if *method == HealthCheckMethod::SocketTable
        && app.addrs(service, port).into_iter().any(|addr| is_listening(addr, Transport::Tcp))
    {
        return HealthCheckOutcome::Passed;
    }
    let check = async {
        let tcp = match app.probe(service, port).await {
            Ok(tcp) => tcp,
            Err(error) => return HealthCheckOutcome::NotConnected(error),
        };
        match method {
            HealthCheckMethod::SocketTable | HealthCheckMethod::Tcp => HealthCheckOutcome::Passed,
            HealthCheckMethod::Http { path, host, expect } => {
                match http_status(tcp, path, host).await {
                    Ok(status) if expect.contains(status.as_u16()) => HealthCheckOutcome::Passed,
                    Ok(status) => HealthCheckOutcome::Status(status.as_u16(), *expect),
                    Err(outcome) => outcome,
                }
            }
        }
    };
    timeout(limit, check).await.unwrap_or(HealthCheckOutcome::TimedOut(limit))
}

/// Sends the request and returns the response status, without reading the body.
async fn http_status(
    tcp: TcpStream,
    path: &str,
    host: &str,
) -> Result<StatusCode, HealthCheckOutcome> {
    let request = Request::get(path)
        .header(HOST, host)
        .header(USER_AGENT, CHECK_USER_AGENT)
        .header(CONNECTION, "close");
    let request = request.body(Bytes::new()).map_err(HealthCheckOutcome::InvalidRequest)?;
    let connection = HttpClient::new(HttpProtocol::Http1).connect_over(tcp).await;
    let mut connection = connection.map_err(HealthCheckOutcome::NoResponse)?;
    let response = connection.send(request).await.map_err(HealthCheckOutcome::NoResponse)?;
    Ok(response.status())
}
