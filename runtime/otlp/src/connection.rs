//! A blocking HTTP/1.1 or HTTP/2 connection to the collector.
//!
//! It uses no proxy and follows no redirect: both would pass the headers to a host that nobody
//! configured.

use crate::config::OtlpProtocol;
use bytes::Bytes;
use causeway_http_client::{
    HttpClient, HttpClientError, HttpConnection, HttpDeadline, HttpProtocol, Incoming,
    read_response,
};
use http::{Request, Response, Uri};
use rustls::ClientConfig;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};

/// The limit for a response body, which only reports rejected items.
const MAX_RESPONSE_BYTES: usize = 64 * 1024;

/// An open connection. It only runs during a call, so only then does it notice that it was closed.
pub(crate) struct CollectorConnection {
    connection: HttpConnection,
    /// Has a thread only to resolve a name. Dropping it closes the socket and frees the buffers.
    runtime: Runtime,
    pub(crate) last_used: Instant,
}

impl CollectorConnection {
    pub(crate) fn open(
        url: &Uri,
        protocol: OtlpProtocol,
        tls: Option<ClientConfig>,
        deadline: HttpDeadline,
    ) -> Result<Self, HttpClientError> {
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = url.port_u16().unwrap_or(if tls.is_some() { 443 } else { 80 });
        let mut client = HttpClient::new(match protocol {
            OtlpProtocol::Http => HttpProtocol::Http1,
            OtlpProtocol::Grpc => HttpProtocol::Http2,
        });
        if let Some(tls) = tls {
            client = client.with_tls(Arc::new(tls), host);
        }
        let runtime = Builder::new_current_thread()
            .enable_all()
            .thread_keep_alive(Duration::ZERO)
            .build()
            .map_err(HttpClientError::Connect)?;
        let connection = runtime.block_on(deadline.run(client.connect_directly((host, port))))?;
        tracing::debug!(host, port, protocol = protocol.name(), "connected to the collector");
        Ok(Self { connection, runtime, last_used: Instant::now() })
    }

    /// Sends a request with an absolute URL, and waits for the head of the response.
    pub(crate) fn send(
        &mut self,
        request: Request<Bytes>,
        deadline: HttpDeadline,
    ) -> Result<Response<Incoming>, HttpClientError> {
        self.last_used = Instant::now();
        self.runtime.block_on(deadline.run(self.connection.send(request)))
    }

    /// Reads the rest of `response`, and adds its trailers to its headers.
    pub(crate) fn finish(
        &self,
        response: Response<Incoming>,
        deadline: HttpDeadline,
    ) -> Result<Response<Bytes>, HttpClientError> {
        self.runtime.block_on(deadline.run(read_response(response, MAX_RESPONSE_BYTES)))
    }
}
