//! A blocking HTTP/1.1 or HTTP/2 connection to the collector.
//!
//! It uses no proxy and follows no redirect: both would pass the headers to a host that nobody
//! configured.

use crate::config::OtlpProtocol;
use bytes::Bytes;
use http::header::HOST;
use http::{Request, Response, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::ClientConfig;
use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Instant;
use tokio::runtime::Runtime;
use tokio_rustls::TlsConnector;
use tokio_util::either::Either;

/// The limit for a response body, which only reports rejected items.
const MAX_RESPONSE_BYTES: usize = 64 * 1024;

/// An error of the network, TLS or HTTP.
pub(crate) type CollectorIoError = Box<dyn std::error::Error + Send + Sync>;

enum CollectorSender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

/// An open connection. It only runs during a call, so only then does it notice that it was closed.
pub(crate) struct CollectorConnection {
    sender: CollectorSender,
    /// Has no thread. Dropping it closes the socket and frees the buffers.
    runtime: Runtime,
    pub(crate) last_used: Instant,
}

impl CollectorConnection {
    pub(crate) fn open(
        url: &Uri,
        protocol: OtlpProtocol,
        tls: Option<ClientConfig>,
        deadline: Instant,
    ) -> Result<Self, CollectorIoError> {
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = url.port_u16().unwrap_or(if tls.is_some() { 443 } else { 80 });
        let stream = connect(host, port, deadline)?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let sender = run(&runtime, deadline, Box::pin(handshake(stream, host, protocol, tls)))?;
        Ok(Self { sender, runtime, last_used: Instant::now() })
    }

    /// Sends a request with an absolute URL, and waits for the head of the response.
    pub(crate) fn send(
        &mut self,
        mut request: Request<Full<Bytes>>,
        deadline: Instant,
    ) -> Result<Response<Incoming>, CollectorIoError> {
        self.last_used = Instant::now();
        run(&self.runtime, deadline, async {
            match &mut self.sender {
                CollectorSender::Http1(sender) => {
                    let host =
                        request.uri().authority().map_or("", |host| host.as_str()).parse()?;
                    request.headers_mut().entry(HOST).or_insert(host);
                    *request.uri_mut() = request.uri().path().parse()?;
                    sender.ready().await?;
                    Ok(sender.send_request(request).await?)
                }
                CollectorSender::Http2(sender) => {
                    sender.ready().await?;
                    Ok(sender.send_request(request).await?)
                }
            }
        })
    }

    /// Reads the rest of `response`, and adds its trailers to its headers.
    pub(crate) fn finish(
        &self,
        response: Response<Incoming>,
        deadline: Instant,
    ) -> Result<Response<Bytes>, CollectorIoError> {
        let (mut head, body) = response.into_parts();
        let body = run(&self.runtime, deadline, Limited::new(body, MAX_RESPONSE_BYTES).collect())?;
        head.headers.extend(body.trailers().cloned().unwrap_or_default());
        Ok(Response::from_parts(head, body.to_bytes()))
    }
}

fn run<T>(
    runtime: &Runtime,
    deadline: Instant,
    work: impl Future<Output = Result<T, CollectorIoError>>,
) -> Result<T, CollectorIoError> {
    let limited = async { tokio::time::timeout_at(deadline.into(), work).await };
    runtime.block_on(limited).map_err(|_| "timed out")?
}

fn connect(host: &str, port: u16, deadline: Instant) -> io::Result<TcpStream> {
    let mut addresses = (host, port).to_socket_addrs()?.peekable();
    loop {
        let address = addresses.next().ok_or(io::ErrorKind::NotFound)?;
        let left =
            deadline.checked_duration_since(Instant::now()).ok_or(io::ErrorKind::TimedOut)?;
        if addresses.peek().is_none() {
            return TcpStream::connect_timeout(&address, left);
        }
        // an address that drops packets must leave time for the others
        if let Ok(stream) = TcpStream::connect_timeout(&address, left / 2) {
            return Ok(stream);
        }
    }
}

async fn handshake(
    stream: TcpStream,
    host: &str,
    protocol: OtlpProtocol,
    tls: Option<ClientConfig>,
) -> Result<CollectorSender, CollectorIoError> {
    let stream = tokio::net::TcpStream::from_std(stream)?;
    let stream = TokioIo::new(match tls {
        Some(mut tls) => {
            tls.alpn_protocols.extend((protocol == OtlpProtocol::Grpc).then(|| b"h2".to_vec()));
            let connector = TlsConnector::from(Arc::new(tls));
            let name = host.to_owned();
            Either::Left(Box::new(connector.connect(name.try_into()?, stream).await?))
        }
        None => Either::Right(stream),
    });
    match protocol {
        OtlpProtocol::Http => {
            let (sender, connection) = http1::handshake(stream).await?;
            tokio::spawn(connection);
            Ok(CollectorSender::Http1(sender))
        }
        OtlpProtocol::Grpc => {
            let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
            tokio::spawn(connection);
            Ok(CollectorSender::Http2(sender))
        }
    }
}
