//! Plain HTTP requests to the instance metadata service, with time and size limits and no
//! redirects.

use bytes::Bytes;
use causeway_wire::evidence::Evidence;
use http::header::HOST;
use http::{Request, StatusCode, request};
use http_body_util::{BodyExt, Empty, LengthLimitError, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Timeout for one request. The service is on or close to this host.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of a response head, in bytes.
const MAX_HEAD_SIZE: usize = 16 * 1024;
/// Maximum number of characters quoted from an error response.
const MAX_ERROR_EXCERPT: usize = 300;

/// A failed metadata request.
#[derive(Debug)]
pub(super) struct MetadataError {
    /// The requested path.
    pub(super) path: String,
    pub(super) cause: String,
    /// A retry may succeed.
    pub(super) retryable: bool,
}

impl MetadataError {
    pub(super) fn new(path: &str, cause: String) -> Self {
        Self { path: path.to_owned(), cause, retryable: false }
    }
}

/// Sends a GET request for `path` with `header`.
pub(super) async fn get(
    service: SocketAddr,
    path: &str,
    header: (&str, &str),
) -> Result<String, MetadataError> {
    fetch(service, path, Request::get(path).header(header.0, header.1)).await
}

/// Sends `request` and returns the response body. `path` is used in errors.
pub(super) async fn fetch(
    service: SocketAddr,
    path: &str,
    request: request::Builder,
) -> Result<String, MetadataError> {
    let failed = |cause: String| MetadataError::new(path, cause);
    let request = request.header(HOST, service.to_string()).body(Empty::<Bytes>::new());
    let request = request.map_err(|error| failed(error.to_string()))?;
    let response = timeout(TIMEOUT, round_trip(service, request)).await;
    let (status, body) = response
        .map_err(|_| failed(format!("no response within {TIMEOUT:?}")))?
        .map_err(|cause| match cause.is::<LengthLimitError>() {
        true => failed(format!("the response is larger than {} bytes", Evidence::MAX_LEN)),
        false => failed(cause.to_string()),
    })?;
    let text = String::from_utf8(body.to_vec())
        .map_err(|_| failed("the response is not valid UTF-8".to_owned()));
    if status == StatusCode::OK {
        return text;
    }
    let excerpt: String = text.unwrap_or_default().chars().take(MAX_ERROR_EXCERPT).collect();
    let excerpt: Vec<&str> = excerpt.split_whitespace().collect();
    let excerpt =
        if excerpt.is_empty() { String::new() } else { format!(" ({})", excerpt.join(" ")) };
    let retryable = status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error();
    Err(MetadataError {
        retryable,
        ..failed(format!("unexpected response status {status}{excerpt}"))
    })
}

async fn round_trip(
    service: SocketAddr,
    request: Request<Empty<Bytes>>,
) -> Result<(StatusCode, Bytes), Box<dyn std::error::Error + Send + Sync>> {
    let stream = TcpStream::connect(service).await?;
    let (mut sender, connection) =
        http1::Builder::new().max_buf_size(MAX_HEAD_SIZE).handshake(TokioIo::new(stream)).await?;
    let reply = async {
        let response = sender.send_request(request).await?;
        let status = response.status();
        let body = Limited::new(response.into_body(), Evidence::MAX_LEN).collect().await?;
        Ok((status, body.to_bytes()))
    };
    let driver = async {
        // connection errors are reported through the response future
        let _ = connection.await;
        std::future::pending().await
    };
    tokio::select! {
        reply = reply => reply,
        never = driver => never,
    }
}
