//! HTTP/1.1 client connections to an application.

use super::reader::{Http1Body, Http1Head, Http1Reader, parse_response};
use super::socket::Http1Socket;
use super::writer::{self, Http1WriteError, Http1Writer};
use super::{BodyFraming, Http1Tunnel, LINGER};
use crate::AppBody;
use crate::app_error::{AppError, Delivery, Http1ParseError, SendRequestError};
use crate::head::is_tunnel;
use crate::headers::content_length;
use crate::interim::InterimResponses;
use crate::request_target::RawTarget;
use crate::send_queue::unacknowledged_bytes;
use bytes::{Bytes, BytesMut};
use causeway_runtime::scheduling::after_ready_tasks;
use http::header::{CONNECTION, CONTENT_LENGTH, TE, TRANSFER_ENCODING};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, request};
use http_body_util::BodyExt;
use hyper::body::Body;
use socket2::SockRef;
use std::any::Any;
use std::borrow::Cow;
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::{SetOnce, oneshot};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// How long an application may take from one step of closing a connection to the next: from its
/// response to the shutdown, or from there to the close. It covers a few scheduler time slices.
const CLOSE_DELAY: Duration = Duration::from_millis(25);

/// A connection to an application, for one request at a time.
#[derive(Debug)]
pub struct Http1Connection {
    socket: Http1Socket,
    reader: Option<Http1Reader>,
    /// Receives the reader back at the end of a response.
    returned_reader: Option<oneshot::Receiver<Http1Reader>>,
    request: Arc<RequestProgress>,
    /// Signaled when the response completes before the request. Dropped unsignaled if the response
    /// is abandoned.
    response_done: Option<oneshot::Sender<()>>,
    /// The task that sends the rest of the body after the response has begun.
    pub(crate) upload: Option<tokio::task::JoinHandle<()>>,
    /// Another request may follow.
    keep_alive: bool,
    /// The number of responses so far.
    responses: u64,
    /// When its first response ended, until there is a second one.
    first_idle_at: Option<Instant>,
    guard: Arc<dyn Any + Send + Sync>,
}

/// The progress of the current request.
#[derive(Debug, Default)]
struct RequestProgress {
    /// Set when the request is fully written.
    sent: SetOnce<()>,
    /// Whether it is the last request on its connection.
    last: AtomicBool,
}

/// Half-closes a connection once its request is written. It does not keep the connection open.
#[derive(Clone, Debug)]
pub struct HalfCloseHandle {
    tcp: Weak<TcpStream>,
    request: Arc<RequestProgress>,
}

impl HalfCloseHandle {
    /// Waits until the request is written. The kernel then delivers it, even after a close.
    pub async fn wait_written(&self) {
        self.request.sent.wait().await;
    }

    /// Waits until the request is written, then shuts down the write half.
    pub async fn after_request(self) {
        self.wait_written().await;
        self.request.last.store(true, Relaxed);
        if let Some(tcp) = self.tcp.upgrade() {
            // An error means that the connection is already closed.
            let _ = SockRef::from(&*tcp).shutdown(Shutdown::Write);
        }
    }
}

impl Http1Connection {
    /// Uses `socket` for HTTP/1.1. `guard` is dropped with the connection.
    pub(crate) fn new(socket: impl Into<Http1Socket>, guard: impl Send + Sync + 'static) -> Self {
        let socket = socket.into();
        Self {
            reader: Some(Http1Reader::new(socket.clone())),
            socket,
            returned_reader: None,
            request: Arc::default(),
            response_done: None,
            upload: None,
            keep_alive: true,
            responses: 0,
            first_idle_at: None,
            guard: Arc::new(guard),
        }
    }

    /// Whether the connection is open and has no unsolicited data.
    pub(crate) fn is_idle(&self) -> bool {
        let nothing = |error: io::Error| error.kind() == ErrorKind::WouldBlock;
        // Peek, because the runtime may not have noticed a close yet.
        self.reader.as_ref().is_some_and(|reader| reader.buffer.is_empty())
            && SockRef::from(&*self.socket.tcp)
                .peek(&mut [MaybeUninit::uninit()])
                .is_err_and(nothing)
    }

    /// Whether the application has accepted more than one request on it.
    pub(crate) fn was_kept_alive(&self) -> bool {
        self.responses > 1
    }

    /// Whether its first response has only just ended.
    pub(crate) fn is_newly_idle(&self) -> bool {
        self.first_idle_at.is_some_and(|at| at.elapsed() < CLOSE_DELAY)
    }

    /// Waits until it is no longer [newly idle](Self::is_newly_idle). Returns whether it is open.
    pub(crate) async fn stays_open(&self) -> bool {
        let Some(at) = self.first_idle_at else { return true };
        timeout_at(at + CLOSE_DELAY, self.socket.tcp.peek(&mut [0])).await.is_err()
            && self.is_idle()
    }

    /// Returns a handle that half-closes the connection after the next request.
    pub(crate) fn half_close(&self) -> HalfCloseHandle {
        // TLS servers take the end of one direction for the end of both
        let is_plain = self.socket.layer.is_none();
        let tcp = if is_plain { Arc::downgrade(&self.socket.tcp) } else { Weak::new() };
        HalfCloseHandle { tcp, request: Arc::clone(&self.request) }
    }

    /// Waits for the current request and response to complete. Returns whether the connection can
    /// be reused.
    pub(crate) async fn wait_until_reusable(&mut self) -> bool {
        if let Some(returned_reader) = self.returned_reader.take() {
            self.reader = returned_reader.await.ok();
        }
        if self.reader.is_none() {
            return false;
        }
        if let Some(response_done) = self.response_done.take() {
            // The request may already be fully written.
            let _ = response_done.send(());
        }
        if !self.keep_alive {
            return false;
        }
        self.request.sent.wait().await;
        self.first_idle_at = (self.responses == 1).then(Instant::now);
        !std::mem::take(&mut self.request).last.load(Relaxed)
    }

    /// Converts the connection into a tunnel once the request is written.
    pub(crate) async fn into_tunnel(self) -> Option<Http1Tunnel> {
        self.request.sent.wait().await;
        self.reader.map(Http1Tunnel::new)
    }

    /// Sends a request and waits for the response. Interim responses go to `interim`.
    ///
    /// # Errors
    /// The connection closed first.
    pub async fn send<B>(
        &mut self,
        request: Request<B>,
        interim: &InterimResponses,
    ) -> Result<Response<AppBody>, SendRequestError<B>>
    where
        B: Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Send,
    {
        let Some(mut reader) = self.reader.take() else {
            let error = io::Error::from(ErrorKind::NotConnected).into();
            return Err(SendRequestError {
                error,
                delivery: Delivery::Unprocessed,
                body: request.into_body(),
            });
        };
        let method = request.method().clone();
        let mut sending = self.begin(request);
        after_ready_tasks().await;
        let (response, sent) =
            exchange(&mut reader, &mut sending, &self.request, &method, interim).await;
        let Http1Head { message, framing, keep_alive } = match response {
            Ok(head) => head,
            Err(error) => {
                let delivery = match &error {
                    AppError::Http1(cause) if !reader.mid_message => {
                        Box::pin(self.delivery(cause.kind(), sent, sending.written)).await
                    }
                    _ => Delivery::Unknown,
                };
                return Err(SendRequestError { error, delivery, body: sending.body });
            }
        };
        self.keep_alive = keep_alive && matches!(sent, SendProgress::All | SendProgress::Partial);
        self.responses += 1;
        if sent == SendProgress::Partial {
            self.send_in_background(sending);
        }
        if is_tunnel(message.status(), &method) {
            self.reader = Some(reader);
            return Ok(message.map(|()| AppBody::default()));
        }
        let (return_reader, returned_reader) = oneshot::channel();
        self.returned_reader = Some(returned_reader);
        Ok(message.map(|()| Http1Body::new(reader, framing, return_reader).boxed()))
    }

    /// What has become of a request of which `written` bytes were sent, and whose connection ended
    /// with `read_error` before any response.
    async fn delivery(
        &self,
        read_error: ErrorKind,
        sent: SendProgress,
        written: usize,
    ) -> Delivery {
        if written == 0 {
            return Delivery::Unprocessed;
        }
        // Only one operation reports a reset. Unlike a FIN, it does not acknowledge what was read.
        if read_error == ErrorKind::ConnectionReset || sent == SendProgress::Reset {
            return Delivery::ConnectionReset;
        }
        if read_error == ErrorKind::UnexpectedEof
            && closed_before_request(&self.socket.tcp, written)
        {
            return Delivery::Unprocessed;
        }
        // An application that shuts down before it closes sends the reset after a FIN.
        let reset = timeout(CLOSE_DELAY, self.socket.tcp.ready(Interest::ERROR));
        if sent == SendProgress::Failed || self.responses > 0 && reset.await.is_ok() {
            return Delivery::ConnectionReset;
        }
        Delivery::Unknown
    }

    /// Keeps sending the request during the response, and for up to [`LINGER`] after it.
    fn send_in_background<B>(&mut self, mut sending: Http1Writer<B>)
    where
        B: Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Send,
    {
        let request = Arc::clone(&self.request);
        let guard = Arc::clone(&self.guard);
        let (response_done, over) = oneshot::channel();
        self.response_done = Some(response_done);
        let upload = tokio::spawn(async move {
            let over = async {
                if over.await.is_ok() {
                    sleep(LINGER).await;
                }
            };
            tokio::select! {
                biased;
                sent = sending.finish() => if sent.is_ok() {
                    let _ = request.sent.set(());
                },
                () = over => {}
            }
            drop(guard);
        });
        self.upload = Some(upload);
    }

    fn begin<B: Body<Data = Bytes> + Unpin>(&self, request: Request<B>) -> Http1Writer<B> {
        let (mut head, body) = request.into_parts();
        let framing = framing(&mut head, &body);
        if head.headers.contains_key(TE) {
            // RFC 9110 section 10.1.4
            head.headers.append(CONNECTION, HeaderValue::from_static("te"));
        }
        let version = if head.version == Version::HTTP_10 { b" HTTP/1.0" } else { b" HTTP/1.1" };
        let target = request_target(&head);
        let mut text = BytesMut::with_capacity(512);
        let first = [head.method.as_str().as_bytes(), b" ", &target, version];
        writer::write_head(&mut text, &first, &head.headers, framing);
        Http1Writer::new(self.socket.clone(), text.freeze(), body, framing)
    }
}

/// The target for the request line.
fn request_target(head: &request::Parts) -> Cow<'_, [u8]> {
    match (head.extensions.get::<RawTarget>(), head.uri.authority(), head.uri.path_and_query()) {
        (Some(RawTarget(written)), ..) => Cow::Borrowed(written),
        (None, None, Some(path)) if path.as_str().starts_with('/') => {
            Cow::Borrowed(path.as_str().as_bytes())
        }
        _ => Cow::Owned(head.uri.to_string().into_bytes()),
    }
}

/// Chooses the framing of a request.
fn framing(head: &mut request::Parts, body: &impl Body) -> BodyFraming {
    if body.is_end_stream() {
        head.headers.remove(TRANSFER_ENCODING);
        if matches!(head.method, Method::POST | Method::PUT | Method::PATCH) {
            // Some applications require a length (RFC 9110 section 8.6), which HTTP/2 requests may
            // omit.
            head.headers.entry(CONTENT_LENGTH).or_insert(HeaderValue::from_static("0"));
        }
        return BodyFraming::Empty;
    }
    if head.headers.contains_key(TRANSFER_ENCODING) {
        head.headers.remove(CONTENT_LENGTH);
        return BodyFraming::Chunked;
    }
    let length = content_length(&head.headers);
    length.or_else(|| body.size_hint().exact()).map_or(BodyFraming::Chunked, BodyFraming::Length)
}

/// How much of a request was written when its response arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SendProgress {
    All,
    Partial,
    /// Writing found the connection reset.
    Reset,
    /// Writing failed otherwise.
    Failed,
}

/// Sends a request and waits for the response, which may arrive before the request is complete.
async fn exchange<B: Body<Data = Bytes> + Unpin>(
    reader: &mut Http1Reader,
    sending: &mut Http1Writer<B>,
    request: &RequestProgress,
    method: &Method,
    interim: &InterimResponses,
) -> (Result<Http1Head<Response<()>>, AppError>, SendProgress) {
    let mut progress = SendProgress::Partial;
    let mut response = pin!(read_response(reader, method, interim));
    let mut sent = pin!(sending.finish());
    loop {
        tokio::select! {
            biased;
            sent = &mut sent, if progress == SendProgress::Partial => match sent {
                Ok(()) => {
                    progress = SendProgress::All;
                    let _ = request.sent.set(());
                }
                // An application may respond and close before reading the whole request.
                Err(Http1WriteError::Connection(ErrorKind::ConnectionReset)) => {
                    progress = SendProgress::Reset;
                }
                Err(Http1WriteError::Connection(_)) => progress = SendProgress::Failed,
                Err(Http1WriteError::Body(_) | Http1WriteError::Length) => return (
                    Err(AppError::RequestTruncated), SendProgress::Failed
                ),
            },
            response = &mut response => return (response, progress),
        }
    }
}

/// Reads the final response head, queuing interim ones.
async fn read_response(
    reader: &mut Http1Reader,
    method: &Method,
    interim: &InterimResponses,
) -> Result<Http1Head<Response<()>>, AppError> {
    loop {
        while let Some(head) = parse_response(&mut reader.buffer, method)? {
            let status = head.message.status();
            if !status.is_informational() || status == StatusCode::SWITCHING_PROTOCOLS {
                return Ok(head);
            }
            interim.push(status, head.message.headers());
        }
        if reader.fill().await? == 0 {
            return Err(if reader.buffer.is_empty() {
                io::Error::from(ErrorKind::UnexpectedEof).into()
            } else {
                Http1ParseError::Syntax("the connection closed in the middle of the headers").into()
            });
        }
    }
}

/// Whether the application closed the connection before the request arrived: it acknowledged none
/// of the `written` bytes.
fn closed_before_request(tcp: &TcpStream, written: usize) -> bool {
    unacknowledged_bytes(tcp) >= written
}

#[cfg(test)]
mod tests;
