//! Serves an application's HTTP/1.1 requests.

use super::reader::{Http1Body, Http1Head, Http1Reader, parse_request};
use super::writer::{self, Http1WriteError, Http1Writer};
use super::{BodyFraming, Http1Socket, Http1Tunnel, LINGER, PendingUpgrade};
use crate::admission_class::request_class;
use crate::app_error::Http1ParseError;
use crate::head::{ReasonPhrase, ResponseHead, is_bodyless, is_tunnel};
use crate::headers::{content_length, has_token};
use crate::interim::{InterimReceiver, InterimSender, interim_channel};
use crate::refusal::{HttpRefusal, RefusingHop, WithholdResponse};
use crate::{AppBody, HEADER_TIMEOUT};
use bytes::{Bytes, BytesMut};
use causeway_runtime::memory;
use causeway_runtime::scheduling::after_ready_tasks;
use causeway_wire::view::MAX_SILENT_WAIT;
use http::header::{CONNECTION, CONTENT_LENGTH, EXPECT, UPGRADE};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use http_body_util::{BodyExt, Full};
use hyper::body::Body;
use std::pin::{Pin, pin};
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout};

/// How long an application gets to read the last response of a connection that has failed.
const LAST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The handler's link to the application that made a request.
#[derive(Debug)]
pub struct Http1Requester {
    /// Sends interim responses.
    pub interim: InterimSender,
    /// The pending upgrade, if the request asks for one.
    pub upgrade: Option<PendingUpgrade>,
}

/// Connection state for the request being handled.
struct Http1Exchange {
    method: Method,
    version: Version,
    keep_alive: bool,
    /// Whether the application is waiting for 100 Continue before sending the body.
    expects_continue: bool,
    /// Receives the reader back at the end of the request body.
    returned_reader: oneshot::Receiver<Http1Reader>,
    tunnel: Option<oneshot::Sender<Http1Tunnel>>,
}

/// Serves the requests on `socket` in order, and accepts no more once `stop` resolves. Returns the
/// refusal that was sent if a request was invalid.
pub async fn serve<F, B>(
    socket: Http1Socket,
    stop: impl Future<Output = ()>,
    handler: impl Fn(Request<AppBody>, Http1Requester) -> F,
) -> Option<HttpRefusal>
where
    F: Future<Output = Response<B>>,
    B: Body<Data = Bytes> + Unpin,
{
    let mut reader = Http1Reader::new(socket.clone());
    let mut stop = StopSignal { done: false, future: pin!(stop) };
    loop {
        let (request, mut exchange, interim_rx) = match read_head(&mut reader, &mut stop).await {
            Ok(Some(head)) => begin_exchange(reader, head),
            Ok(None) => return None,
            Err(invalid) => return Some(refuse(&socket, invalid).await),
        };
        let (request, client) = request;
        let _slot = if memory::expects_exhaustion() {
            let class = request_class(&request);
            Box::pin(timeout(MAX_SILENT_WAIT, memory::admit_request(class))).await.ok()?
        } else {
            None
        };
        let _memory = memory::count_call();
        let response = {
            // pinned here, because each move would copy this large future
            let handler = pin!(handler(request, client));
            await_response(&socket, handler, interim_rx, &mut stop, &mut exchange).await?
        };
        if response.extensions().get::<WithholdResponse>().is_some() {
            socket.finish();
            return None;
        }
        exchange.keep_alive &= !stop.done;
        reader = respond(&socket, response, exchange).await?;
    }
}

impl Http1Exchange {
    /// Whether the application got no 100 Continue and has not sent the whole body. It may then
    /// skip the body, as some clients do on reused connections, so the next bytes are ambiguous.
    fn lacks_body(&self) -> bool {
        self.expects_continue && self.returned_reader.is_empty()
    }

    /// The reader for the requests that were sent before the connection was reset. A response
    /// causes that if the application has closed without waiting for it.
    fn reader_after_reset(mut self) -> Option<Http1Reader> {
        if !self.keep_alive {
            return None;
        }
        self.returned_reader.try_recv().ok()
    }
}

/// The signal to stop accepting requests.
struct StopSignal<'a, F> {
    done: bool,
    future: Pin<&'a mut F>,
}

impl<F: Future<Output = ()>> StopSignal<'_, F> {
    async fn wait(&mut self) {
        if self.done {
            return std::future::pending().await;
        }
        self.future.as_mut().await;
        self.done = true;
    }
}

/// Reads the next request head; `None` at the end.
async fn read_head(
    reader: &mut Http1Reader,
    stop: &mut StopSignal<'_, impl Future<Output = ()>>,
) -> Result<Option<Http1Head<Request<()>>>, Http1ParseError> {
    let mut deadline = None;
    loop {
        if let Some(head) = parse_request(&mut reader.buffer)? {
            return Ok(Some(head));
        }
        if !reader.buffer.is_empty() {
            deadline.get_or_insert_with(|| Instant::now() + HEADER_TIMEOUT);
        }
        tokio::select! {
            // Read pending data before stopping, or a first request could be lost.
            biased;
            read = reader.fill() => {
                if let Err(error) = &read {
                    tracing::debug!(%error, "cannot read the next request");
                }
                if !read.is_ok_and(|count| count > 0) {
                    return Ok(None);
                }
            }
            () = stop.wait() => {}
            () = sleep_until_deadline(deadline) => return Err(Http1ParseError::Timeout),
        }
        // near the memory limit, a request may still wait for its turn to be read
        if stop.done && reader.buffer.is_empty() && memory::unread_bytes(&reader.socket.tcp) == 0 {
            return Ok(None);
        }
        if stop.done {
            deadline.get_or_insert_with(|| Instant::now() + HEADER_TIMEOUT);
        }
    }
}

async fn sleep_until_deadline(at: Option<Instant>) {
    match at {
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// Builds the request for the handler, and the connection's state for it.
fn begin_exchange(
    reader: Http1Reader,
    Http1Head { message, framing, keep_alive }: Http1Head<Request<()>>,
) -> ((Request<AppBody>, Http1Requester), Http1Exchange, InterimReceiver) {
    let (interim, interim_rx) = interim_channel();
    let (return_reader, returned_reader) = oneshot::channel();
    let headers = message.headers();
    let upgrades = message.version() == Version::HTTP_11
        && headers.contains_key(UPGRADE)
        && has_token(headers, &CONNECTION, "upgrade");
    let (tunnel, upgrade) = if upgrades || message.method() == Method::CONNECT {
        let (tunnel, upgrade) = oneshot::channel();
        (Some(tunnel), Some(PendingUpgrade(upgrade)))
    } else {
        (None, None)
    };
    let method = message.method().clone();
    let version = message.version();
    let expects_continue = headers.contains_key(EXPECT) && framing != BodyFraming::Empty;
    let exchange =
        Http1Exchange { method, version, keep_alive, expects_continue, returned_reader, tunnel };
    let request = message.map(|()| Http1Body::new(reader, framing, return_reader).boxed());
    ((request, Http1Requester { interim, upgrade }), exchange, interim_rx)
}

/// Waits for the final response while writing interim ones; `None` if the application disconnected.
async fn await_response<B>(
    socket: &Http1Socket,
    mut handler: Pin<&mut impl Future<Output = Response<B>>>,
    mut interim_rx: InterimReceiver,
    stop: &mut StopSignal<'_, impl Future<Output = ()>>,
    exchange: &mut Http1Exchange,
) -> Option<Response<B>> {
    let response = loop {
        tokio::select! {
            biased;
            head = interim_rx.recv() => write_interim(socket, head, exchange).await?,
            response = &mut handler => break response,
            // Only for tunnels. Other requests are still delivered, because only the server can
            // interpret the close.
            _ = socket.tcp.ready(Interest::ERROR), if exchange.tunnel.is_some() => return None,
            () = stop.wait() => {}
        }
    };
    while let Some(head) = interim_rx.try_recv() {
        write_interim(socket, head, exchange).await?;
    }
    Some(response)
}

/// Writes an interim response, except to HTTP/1.0 clients, which do not support them.
async fn write_interim(
    socket: &Http1Socket,
    head: ResponseHead,
    exchange: &mut Http1Exchange,
) -> Option<()> {
    if exchange.version != Version::HTTP_11 {
        return Some(());
    }
    exchange.expects_continue &= head.status != StatusCode::CONTINUE;
    writer::write(socket, &mut vec![head.into_interim_http1().into()]).await.ok()
}

/// Writes `response`. Returns the reader if another request may follow.
async fn respond<B>(
    socket: &Http1Socket,
    response: Response<B>,
    mut exchange: Http1Exchange,
) -> Option<Http1Reader>
where
    B: Body<Data = Bytes> + Unpin,
{
    let (mut head, body) = response.into_parts();
    let is_tunnel = is_tunnel(head.status, &exchange.method);
    let framing = framing(&head, &body, &exchange);
    exchange.keep_alive &=
        framing != BodyFraming::UntilClose && !is_tunnel && !exchange.lacks_body();
    let says_close = has_token(&head.headers, &CONNECTION, "close");
    exchange.keep_alive &= !says_close;
    let connection = match (exchange.keep_alive, exchange.version) {
        (true, Version::HTTP_10) => Some("keep-alive"),
        (false, Version::HTTP_11) if !is_tunnel && !says_close => Some("close"),
        _ => None,
    };
    if let Some(connection) = connection {
        head.headers.append(CONNECTION, HeaderValue::from_static(connection));
    }
    if head.status.is_informational() || head.status == StatusCode::NO_CONTENT {
        head.headers.remove(CONTENT_LENGTH);
    }
    let mut text = BytesMut::with_capacity(512);
    let version = if exchange.version == Version::HTTP_10 { b"HTTP/1.0 " } else { b"HTTP/1.1 " };
    let canonical = head.status.canonical_reason().unwrap_or_default().as_bytes();
    let phrase = head
        .extensions
        .get::<ReasonPhrase>()
        .map_or(canonical, |ReasonPhrase(phrase)| phrase.as_bytes());
    let first = [version, head.status.as_str().as_bytes(), b" ", phrase];
    writer::write_head(&mut text, &first, &head.headers, framing);
    let mut sending = Http1Writer::new(socket.clone(), text.freeze(), body, framing);
    after_ready_tasks().await;
    let sent = tokio::select! {
        biased;
        sent = sending.finish() => sent,
        _ = socket.tcp.ready(Interest::ERROR) => return exchange.reader_after_reset(),
    };
    if let Err(Http1WriteError::Connection(kind)) = sent {
        tracing::debug!(error = %kind, "cannot send a response");
        return exchange.reader_after_reset();
    }
    // a body that fails is recorded with its request
    if sent.is_err() {
        // Reset the connection so that a close-delimited response does not look complete.
        if framing == BodyFraming::UntilClose {
            let _ = socket.tcp.set_zero_linger();
        }
        // The head is still queued if the body failed at once.
        let _ = Box::pin(timeout(LAST_RESPONSE_TIMEOUT, sending.write())).await;
        return None;
    }
    drop(sending);
    if is_tunnel {
        let reader = exchange.returned_reader.await.ok()?;
        // The handler may have dropped the upgrade.
        let _ = exchange.tunnel?.send(Http1Tunnel::new(reader));
        return None;
    }
    finish(socket, exchange.keep_alive, exchange.returned_reader).await
}

/// Chooses the framing of a response.
fn framing(
    head: &http::response::Parts,
    body: &impl Body,
    exchange: &Http1Exchange,
) -> BodyFraming {
    if is_bodyless(head.status, &exchange.method) {
        return BodyFraming::Empty;
    }
    let length = content_length(&head.headers);
    let exact = if body.is_end_stream() { Some(0) } else { body.size_hint().exact() };
    match length.or(exact) {
        Some(length) => BodyFraming::Length(length),
        None if exchange.version == Version::HTTP_11 => BodyFraming::Chunked,
        None => BodyFraming::UntilClose,
    }
}

/// Reads the rest of a request after its response. Returns the reader if the connection is kept
/// alive.
async fn finish(
    socket: &Http1Socket,
    keep_alive: bool,
    returned_reader: oneshot::Receiver<Http1Reader>,
) -> Option<Http1Reader> {
    if !keep_alive {
        socket.finish();
    }
    let rest = async {
        let returned_reader = returned_reader.await.ok();
        // With no unread data, closing the connection loses nothing.
        if returned_reader.as_ref().is_some_and(|reader| keep_alive || reader.buffer.is_empty()) {
            return if keep_alive { returned_reader } else { None };
        }
        socket.finish();
        drain(&socket.tcp).await;
        None
    };
    timeout(LINGER, rest).await.ok().flatten()
}

/// Discards data until the application closes the connection.
async fn drain(tcp: &TcpStream) {
    let mut scratch = vec![0; 4096];
    while tcp.readable().await.is_ok() {
        match tcp.try_read(&mut scratch) {
            Ok(1..) => {}
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {}
            Ok(0) | Err(_) => return,
        }
    }
}

/// Responds to an invalid request.
async fn refuse(socket: &Http1Socket, invalid: Http1ParseError) -> HttpRefusal {
    let refusal =
        HttpRefusal { reason: invalid.reason(), text: format!("invalid request: {invalid}") };
    let (status, headers, text) = refusal.to_response(RefusingHop::Client, false);
    let mut response = Response::new(Full::new(text));
    (*response.status_mut(), *response.headers_mut()) = (status, headers);
    let (_, returned_reader) = oneshot::channel();
    let method = Method::GET;
    let version = Version::HTTP_11;
    let exchange = Http1Exchange {
        method,
        version,
        keep_alive: false,
        expects_continue: false,
        returned_reader,
        tunnel: None,
    };
    let _ = timeout(LAST_RESPONSE_TIMEOUT, respond(socket, response, exchange)).await;
    refusal
}

#[cfg(test)]
mod tests;
