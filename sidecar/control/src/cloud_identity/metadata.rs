//! Plain HTTP requests to the instance metadata service, with time and size limits and no
//! redirects. They never use a proxy, which would return the identity of its own machine.

use bytes::Bytes;
use causeway_http_client::{
    HttpClient, HttpClientError, HttpDeadline, HttpProtocol, read_response,
};
use causeway_wire::evidence::Evidence;
use http::header::HOST;
use http::{Request, Response, StatusCode, request};
use std::net::SocketAddr;
use std::time::Duration;

/// Timeout for one request. The service is on or close to this host.
const TIMEOUT: Duration = Duration::from_secs(2);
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
    let response = HttpDeadline::after(TIMEOUT).run(round_trip(service, request)).await;
    let response = response.map_err(|error| failed(error.to_string()))?;
    let status = response.status();
    let text = String::from_utf8(response.into_body().into())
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
    request: request::Builder,
) -> Result<Response<Bytes>, HttpClientError> {
    let request = request.header(HOST, service.to_string()).body(Bytes::new());
    let request = request.map_err(HttpClientError::InvalidRequest)?;
    let mut connection = HttpClient::new(HttpProtocol::Http1).connect_directly(service).await?;
    read_response(connection.send(request).await?, Evidence::MAX_LEN).await
}
