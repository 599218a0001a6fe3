//! Requests that an application makes over HTTP/2.

use super::body::Http2Body;
use super::writer::{Http2WriteError, Http2Writer};
use super::{CONNECTION_WINDOW, MAX_HEADER_LIST_SIZE, ResetCode, STREAM_WINDOW};
use crate::HEADER_TIMEOUT;
use crate::head::ResponseHead;
use crate::interim::MAX_INTERIM;
use bytes::Bytes;
use h2::server::{Builder, SendResponse};
use http::{Request, Response};
use hyper::body::Body;
use std::future::poll_fn;
use std::pin::pin;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::time::timeout;

/// How many requests an application may have open on one connection.
const MAX_CONCURRENT_STREAMS: u32 = 1000;

/// In the extensions of a response: the stream is reset with this code in its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResetStream(pub u32);

/// Serves the requests on `io` to their end. Each gets what takes its interim responses. Once `last` resolves, no others are taken.
///
/// # Errors
/// The application broke the protocol, or the connection.
pub async fn serve<F, B>(
    io: impl AsyncRead + AsyncWrite + Unpin,
    stop: impl Future<Output = ()>,
    answer: impl Fn(Request<Http2Body>, mpsc::Sender<ResponseHead>) -> F,
) -> Result<(), h2::Error>
where
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: ResetCode + Send,
{
    let mut builder = Builder::new();
    builder.initial_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
    builder.max_header_list_size(MAX_HEADER_LIST_SIZE).max_concurrent_streams(MAX_CONCURRENT_STREAMS);
    let (mut stop, mut ends) = (pin!(stop), false);
    let handshake = tokio::select! {
        biased;
        handshake = timeout(HEADER_TIMEOUT, builder.handshake(io)) => handshake,
        () = &mut stop => return Ok(()),
    };
    let Ok(connection) = handshake else { return Ok(()) };
    let mut connection = connection?;
    loop {
        let accepted = tokio::select! {
            // what has come is read before the connection is told to end, which would lose a first request
            biased;
            accepted = connection.accept() => accepted,
            () = &mut stop, if !ends => {
                ends = true;
                connection.graceful_shutdown();
                continue;
            }
        };
        let Some(accepted) = accepted else { return Ok(()) };
        let (request, response) = accepted?;
        let (head, stream) = request.into_parts();
        let body = Http2Body::new(stream, &head.headers, None);
        let (interim, interim_rx) = mpsc::channel(MAX_INTERIM);
        tokio::spawn(respond(response, interim_rx, answer(Request::from_parts(head, body), interim)));
    }
}

/// Sends what `answer` comes to, and before it the `interim` responses. It is given up if the application leaves.
async fn respond<B>(
    mut stream: SendResponse<Bytes>,
    mut interim: mpsc::Receiver<ResponseHead>,
    handler: impl Future<Output = Response<B>>,
) where
    B: Body<Data = Bytes> + Unpin,
    B::Error: ResetCode,
{
    let mut handler = pin!(handler);
    let response = loop {
        tokio::select! {
            biased;
            Some(head) = interim.recv() => send_interim(&mut stream, head),
            response = &mut handler => break response,
            _ = poll_fn(|cx| stream.poll_reset(cx)) => return,
        }
    };
    while let Ok(head) = interim.try_recv() {
        send_interim(&mut stream, head);
    }
    if let Some(ResetStream(code)) = response.extensions().get() {
        return stream.send_reset((*code).into());
    }
    let (head, body) = response.into_parts();
    let ends = body.is_end_stream();
    let Ok(sending) = stream.send_response(Response::from_parts(head, ()), ends) else {
        // the application has left, or the response has fields that HTTP/2 does not allow
        return stream.send_reset(h2::Reason::INTERNAL_ERROR);
    };
    if !ends {
        let mut sending = Http2Writer::new(body, sending);
        if let Err(Http2WriteError::Body(error)) = sending.finish().await {
            sending.stream.send_reset(error.reset_code().into());
        }
    }
}

fn send_interim(stream: &mut SendResponse<Bytes>, head: ResponseHead) {
    // it fails only if the application has left, which the response finds out
    let _ = stream.send_informational(head.into_interim());
}
