//! Requests and responses on one open connection.

use crate::error::HttpClientError;
use bytes::Bytes;
use http::header::HOST;
use http::{HeaderValue, Request, Response, Uri};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

/// Maximum size of a response head.
const MAX_HEAD_BYTES: u32 = 64 << 10;

/// The version that the server is known to support. It is not negotiated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpProtocol {
    /// HTTP/1.1.
    Http1,
    /// HTTP/2, as for gRPC.
    Http2,
}

#[derive(Debug)]
enum RequestSender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

/// A connection for sequential requests. It never reconnects. Its task and its socket end when it
/// and its last response are dropped.
#[derive(Debug)]
pub struct HttpConnection {
    sender: RequestSender,
    is_reused: bool,
}

impl HttpConnection {
    pub(crate) async fn start(
        stream: Either<TcpStream, Box<TlsStream<TcpStream>>>,
        protocol: HttpProtocol,
    ) -> hyper::Result<Self> {
        let io = TokioIo::new(stream);
        // the errors of the tasks reach the requests and bodies
        let sender = match protocol {
            HttpProtocol::Http1 => {
                let (sender, task) = http1::Builder::new()
                    .max_buf_size(MAX_HEAD_BYTES as usize)
                    .handshake(io)
                    .await?;
                tokio::spawn(task);
                RequestSender::Http1(sender)
            }
            HttpProtocol::Http2 => {
                let (sender, task) = http2::Builder::new(TokioExecutor::new())
                    .max_header_list_size(MAX_HEAD_BYTES)
                    .handshake(io)
                    .await?;
                tokio::spawn(task);
                RequestSender::Http2(sender)
            }
        };
        Ok(Self { sender, is_reused: false })
    }

    /// Sends `request`, and returns the response as soon as its head has arrived. The request has
    /// an absolute URL. For HTTP/1.1, a path and a `Host` header work too.
    ///
    /// # Errors
    /// The connection has ended, or the response is invalid.
    pub async fn send(
        &mut self,
        request: Request<Bytes>,
    ) -> Result<Response<Incoming>, HttpClientError> {
        let mut request = request.map(Full::new);
        let response = match &mut self.sender {
            RequestSender::Http1(sender) => {
                to_origin_form(&mut request).map_err(HttpClientError::InvalidRequest)?;
                // The first request must not wait: minimal servers respond without reading it.
                if self.is_reused {
                    sender.ready().await.map_err(HttpClientError::Response)?;
                }
                self.is_reused = true;
                sender.send_request(request).await
            }
            RequestSender::Http2(sender) => {
                sender.ready().await.map_err(HttpClientError::Response)?;
                sender.send_request(request).await
            }
        };
        response.map_err(HttpClientError::Response)
    }
}

/// Moves the URL's authority to the `Host` header, unless that is set (RFC 9112 section 3.2.1).
fn to_origin_form(request: &mut Request<Full<Bytes>>) -> http::Result<()> {
    let Some(authority) = request.uri().authority() else { return Ok(()) };
    let host = HeaderValue::from_str(authority.as_str())?;
    request.headers_mut().entry(HOST).or_insert(host);
    *request.uri_mut() = request.uri().path_and_query().cloned().map(Uri::from).unwrap_or_default();
    Ok(())
}

/// Reads the body of `response`, and adds its trailers to its headers.
///
/// # Errors
/// The body is incomplete, or larger than `max_bytes`.
pub async fn read_response(
    response: Response<Incoming>,
    max_bytes: usize,
) -> Result<Response<Bytes>, HttpClientError> {
    let (mut head, mut incoming) = response.into_parts();
    let mut body = Vec::new();
    while let Some(frame) = incoming.frame().await {
        match frame.map_err(HttpClientError::Response)?.into_data() {
            Ok(data) if data.len() > max_bytes - body.len() => {
                return Err(HttpClientError::BodyTooLarge(max_bytes));
            }
            Ok(data) => body.extend_from_slice(&data),
            Err(frame) => head.headers.extend(frame.into_trailers().unwrap_or_default()),
        }
    }
    Ok(Response::from_parts(head, body.into()))
}
