//! Why a request failed.

use crate::proxy::ProxyFailure;
use std::error::Error;
use std::io;
use std::time::Duration;

/// The step of a request that failed. The text includes all causes; the caller names the server.
#[derive(Debug, thiserror::Error)]
pub enum HttpClientError {
    /// The URL or a header is invalid.
    #[error("cannot build the request: {0}")]
    InvalidRequest(http::Error),
    /// The name did not resolve, or the TCP connection failed.
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    /// The TLS handshake failed.
    #[error("TLS handshake failed: {0}")]
    Tls(io::Error),
    /// Neither the direct connection nor the proxy worked.
    #[error("{direct}; {proxy}")]
    DirectAndProxy {
        /// Why the direct connection failed.
        direct: Box<Self>,
        /// Why the proxy failed.
        proxy: Box<ProxyFailure>,
    },
    /// The connection ended early, or the response was not HTTP or its head was too large.
    #[error("incomplete or invalid response: {}", with_sources(.0))]
    Response(hyper::Error),
    /// The response body exceeds this number of bytes.
    #[error("the response is larger than {0} bytes")]
    BodyTooLarge(usize),
    /// This time limit has passed.
    #[error("no response within {0:?}")]
    TimedOut(Duration),
}

/// hyper's own text omits the cause, such as a reset.
fn with_sources(error: &dyn Error) -> String {
    match error.source() {
        Some(source) => format!("{error}: {}", with_sources(source)),
        None => error.to_string(),
    }
}
