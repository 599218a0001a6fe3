//! Serves an application's HTTP/2 requests.

use super::body::Http2Body;
use super::cancellations::{CancellationBudget, CancellationVerdict};
use super::limits::send_buffer_size;
use super::paced_reads::PacedReads;
use super::request_queue::RequestQueue;
use super::window_tuner::{RecvWindowUsage, WindowTuner, first_window};
use super::writer::{Http2WriteError, Http2Writer};
use super::{CONNECTION_WINDOW, Http2Limits, MAX_HEADER_LIST_SIZE};
use crate::AppBody;
use crate::HEADER_TIMEOUT;
use crate::app_error::{ResponseAbortCause, ResponseBodyError};
use crate::head::ResponseHead;
use crate::headers::is_grpc;
use crate::interim::{InterimReceiver, InterimSender, interim_channel};
use crate::refusal::{HttpRefusal, WithholdResponse};
use bytes::Bytes;
use causeway_runtime::memory::{
    CallMemoryGuard, MemoryReserveSlot, admit_handshake, count_call, is_critical,
    must_delay_handshake,
};
use causeway_runtime::pin_in_place;
use h2::server::{Builder, SendResponse};
use http::{HeaderMap, Request, Response};
use http_body_util::BodyExt;
use hyper::body::Body;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

/// How long a refused upload stays open. Some clients lose a response that a reset follows at once.
const REFUSAL_LINGER: Duration = Duration::from_millis(100);

/// Response extension: reset the stream with this code instead of responding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResetStream(pub u32);

/// Serves the requests on `io`, and accepts no more once `stop` resolves. The handler gets a sender
/// for interim responses. `unread_bytes` tells how much waits in the kernel.
///
/// # Errors
/// The application violated the protocol, or the connection failed.
pub async fn serve<S: AsyncRead + AsyncWrite + Unpin, F, B>(
    io: S,
    unread_bytes: impl Fn(&S) -> usize + Unpin,
    limits: Http2Limits,
    stop: impl Future<Output = ()>,
    answer: impl Fn(Request<AppBody>, InterimSender) -> F,
) -> Result<(), h2::Error>
where
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: ResponseBodyError + Send,
{
    let mut stop = pin!(stop);
    let mut ends = false;
    // its first requests may wait for memory, and must not be lost in a drain
    let may_close = !is_critical() || unread_bytes(&io) == 0;
    let mut io = PacedReads::new(io, unread_bytes);
    // h2 reads a client's initial windows at once, whatever the settings say
    let _slot = if must_delay_handshake() {
        tokio::select! {
            slot = Box::pin(admit_handshake(io.reserve_slot())) => slot,
            () = &mut stop, if may_close => return Ok(()),
        }
    } else {
        None
    };
    let stream_window = first_window();
    let mut builder = Builder::new();
    builder
        .max_send_buffer_size(send_buffer_size())
        .initial_window_size(stream_window)
        .initial_connection_window_size(limits.connection_window);
    builder.max_header_list_size(MAX_HEADER_LIST_SIZE).max_concurrent_streams(limits.max_streams);
    // a browser may cancel all its requests before the first is read
    builder.max_pending_accept_reset_streams(limits.max_streams as usize);
    let handshake = tokio::select! {
        biased;
        handshake = timeout(HEADER_TIMEOUT, builder.handshake(io)) => handshake,
        () = &mut stop, if may_close => return Ok(()),
    };
    let Ok(connection) = handshake else {
        tracing::debug!("closing: the HTTP/2 handshake timed out");
        return Ok(());
    };
    let mut connection = connection?;
    let mut cancellations = CancellationBudget::new(limits.max_cancelled);
    let cancelled = Arc::clone(&cancellations.recent);
    let bodies = Arc::<RecvWindowUsage>::default();
    let mut tuner = WindowTuner::new(Arc::clone(&bodies), connection.ping_pong(), stream_window);
    let counter = &cancelled;
    let start = move |((request, response), slot)| {
        let (interim, interim_rx) = interim_channel();
        let has_body = !AppBody::is_end_stream(Request::body(&request));
        let handler = pin_in_place(|| answer(request, interim));
        let cancelled = Arc::clone(counter);
        // counted here, because many more calls may be admitted before the task runs
        let memory = (count_call(), slot);
        tokio::spawn(respond(
            response,
            interim_rx,
            handler,
            has_body,
            cancelled,
            limits.send_timeout,
            memory,
        ));
    };
    let mut waiting = RequestQueue::default();
    loop {
        let accept = poll_fn(|cx| {
            let polled = connection.poll_accept(cx);
            tuner.poll(cx, |tuned| {
                let window = limits.connection_window + tuned.connection_increase;
                connection.set_target_window_size(window.min(CONNECTION_WINDOW));
                connection.set_initial_window_size(tuned.stream)
            });
            polled
        });
        let accepted = tokio::select! {
            biased;
            call = waiting.next(), if !waiting.is_empty() => {
                call.into_iter().for_each(&start);
                continue;
            }
            // Accept pending requests before sending GOAWAY, or a first request could be lost.
            accepted = accept => accepted,
            () = &mut stop, if !ends => {
                ends = true;
                connection.graceful_shutdown();
                continue;
            }
        };
        let Some(accepted) = accepted else { return Ok(()) };
        let (request, response) = accepted?;
        let verdict = cancellations.on_request();
        if verdict == CancellationVerdict::Retire && !std::mem::replace(&mut ends, true) {
            tracing::debug!("asking a client that cancels many requests to connect again");
            connection.graceful_shutdown();
        } else if verdict == CancellationVerdict::Close {
            drop(waiting);
            connection.abrupt_shutdown(h2::Reason::ENHANCE_YOUR_CALM);
            let _ = timeout(HEADER_TIMEOUT, poll_fn(|cx| connection.poll_closed(cx))).await;
            return Err(h2::Reason::ENHANCE_YOUR_CALM.into());
        }
        let (head, stream) = request.into_parts();
        let body = Http2Body::new(stream, &head.headers, &bodies, None).boxed();
        let request = Request::from_parts(head, body);
        waiting.admit((request, response)).into_iter().for_each(&start);
    }
}

/// Sends the `interim` responses and then the final one. Stops if the application resets the
/// stream.
async fn respond<B>(
    mut stream: SendResponse<Bytes>,
    mut interim: InterimReceiver,
    mut handler: Pin<Box<impl Future<Output = Response<B>>>>,
    has_body: bool,
    cancelled: Arc<AtomicU64>,
    send_timeout: Option<Duration>,
    memory: (Option<CallMemoryGuard>, Option<MemoryReserveSlot>),
) where
    B: Body<Data = Bytes> + Unpin,
    B::Error: ResponseBodyError,
{
    let response = loop {
        tokio::select! {
            biased;
            head = interim.recv() => send_interim(&mut stream, head),
            response = &mut handler => break response,
            _ = poll_fn(|cx| stream.poll_reset(cx)) => {
                cancelled.fetch_add(1, Relaxed);
                return;
            }
        }
    };
    while let Some(head) = interim.try_recv() {
        send_interim(&mut stream, head);
    }
    if let Some(ResetStream(code)) = response.extensions().get() {
        return stream.send_reset((*code).into());
    }
    if response.extensions().get::<WithholdResponse>().is_some() {
        return stream.send_reset(h2::Reason::INTERNAL_ERROR);
    }
    let (head, body) = response.into_parts();
    let ends = body.is_end_stream();
    let may_be_uploading = has_body && head.status.as_u16() >= 300;
    let is_grpc = !ends && is_grpc(&head.headers);
    let sending = stream.send_response(Response::from_parts(head, ()), ends);
    if let Err(error) = &sending {
        tracing::debug!(%error, "cannot send an HTTP/2 response");
    }
    let Ok(sending) = sending else {
        // The application is gone, or the response has headers that HTTP/2 forbids.
        cancelled.fetch_add(1, Relaxed);
        return stream.send_reset(h2::Reason::INTERNAL_ERROR);
    };
    if !ends {
        let mut sending = Http2Writer::new(body, sending);
        sending.timeout = send_timeout;
        if let Err(Http2WriteError::Body(error)) = sending.finish().await {
            Box::pin(abort_response(&mut sending, error.abort_cause(), is_grpc)).await;
        }
    }
    if may_be_uploading {
        drop(memory);
        let _ = timeout(REFUSAL_LINGER, poll_fn(|cx| stream.poll_reset(cx))).await;
    }
}

/// Ends an incomplete response. gRPC clients would take a reset for `INTERNAL`, but a connection
/// that ends means `UNAVAILABLE` to them, after which they call again.
async fn abort_response<B: Body<Data = Bytes> + Unpin>(
    sending: &mut Http2Writer<B>,
    cause: ResponseAbortCause,
    is_grpc: bool,
) {
    match cause {
        ResponseAbortCause::Reset(code) => sending.reset(code.into()).await,
        ResponseAbortCause::Interrupted(reason) if is_grpc => {
            let text = format!("{reason}: the response ended early");
            let mut trailers = HeaderMap::new();
            HttpRefusal { reason, text }.write_grpc_status(&mut trailers);
            // fails only if the client is gone
            let _ = sending.stream.send_trailers(trailers);
        }
        ResponseAbortCause::Interrupted(_) => sending.reset(h2::Reason::INTERNAL_ERROR).await,
    }
}

fn send_interim(stream: &mut SendResponse<Bytes>, head: ResponseHead) {
    // Fails only if the application is gone, which the final response detects.
    let _ = stream.send_informational(head.into_interim());
}
