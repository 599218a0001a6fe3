//! Serves the HTTP requests of one plaintext connection.

use super::PlaintextCall;
use super::session::PlaintextSession;
use crate::access_log::{AccessLogEntry, wait_unchanged};
use crate::caller_exit::{DELIVERY_TIMEOUT, wait_caller_gone};
use crate::first_bytes::is_http2;
use crate::outbound::LATE_REQUEST_TIMEOUT;
use crate::relay::reset_tcp;
use causeway_http::{HEADER_TIMEOUT, Http2Limits, HttpRefusal, serve_http1, serve_http2};
use causeway_model::ReasonCode;
use causeway_runtime::memory::unread_bytes;
use socket2::SockRef;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::sleep;

/// Serves requests until `tcp` closes, or a policy change denies one that is open. A refused
/// caller's connection takes requests only for its `lifetime`.
pub(super) async fn serve_requests(
    call: PlaintextCall,
    tcp: &Arc<TcpStream>,
    lifetime: Option<Duration>,
    access: &mut AccessLogEntry,
) {
    access.mark_http_connection();
    let session = Arc::new(PlaintextSession::new(call, lifetime.is_some()));
    let _requests = session.closed.drop_guard_ref();
    let lifetime = lifetime.unwrap_or(Duration::MAX);
    let stop = async {
        tokio::select! {
            () = sleep(lifetime) => {}
            () = wait_idle(&session) => {}
            // a connection that was accepted during the drain still gets its first response
            () = session.call.proxy.drain.started() => sleep(LATE_REQUEST_TIMEOUT).await,
        }
    };
    tokio::select! {
        biased;
        () = session.closed.cancelled() => reset_tcp(tcp),
        invalid = serve(&session, tcp, stop) => {
            invalid.iter().for_each(|refusal| access.record_bad_request(refusal));
        }
        // it does not read its responses, or ignores the request to close
        () = sleep(lifetime.saturating_add(HEADER_TIMEOUT)) => reset_tcp(tcp),
    }
}

/// Runs the server for the caller's HTTP version. Returns why it could not continue, if so.
async fn serve(
    session: &Arc<PlaintextSession>,
    tcp: &Arc<TcpStream>,
    stop: impl Future<Output = ()>,
) -> Option<HttpRefusal> {
    if is_http2(tcp).await {
        return serve_streams(session, tcp, stop).await.err();
    }

    let served = serve_http1(Arc::clone(tcp).into(), stop, |request, client| {
        Arc::clone(session).respond(request, client.interim, client.upgrade)
    });
    let invalid = tokio::select! {
        biased;
        invalid = served => invalid,
        // this interest fires only on close, regardless of unread data
        never = session.half_close.forward(tcp.ready(Interest::PRIORITY)) => match never {},
        () = wait_abandoned(session, tcp) => return None,
    };
    // the last request may have become a tunnel
    session.requests.close();
    session.requests.wait().await;
    invalid
}

/// Resolves once the caller has left, and its request has had time to reach the application.
async fn wait_abandoned(session: &PlaintextSession, tcp: &TcpStream) {
    let _ = tcp.ready(Interest::PRIORITY).await;
    Box::pin(wait_caller_gone(tcp)).await;
    sleep(DELIVERY_TIMEOUT).await;
    Box::pin(session.half_close.finish_upload()).await;
}

/// Serves HTTP/2 on a duplicate of `tcp`, because that server needs exclusive access.
async fn serve_streams(
    session: &Arc<PlaintextSession>,
    tcp: &TcpStream,
    stop: impl Future<Output = ()>,
) -> Result<(), HttpRefusal> {
    let overloaded = |text| HttpRefusal { reason: ReasonCode::Overloaded, text };
    let _descriptor = session.call.unmeshed.descriptor().map_err(|why| overloaded(why.detail))?;
    let io = SockRef::from(tcp).try_clone().and_then(|socket| TcpStream::from_std(socket.into()));
    let io = io.map_err(|error| overloaded(error.to_string()))?;
    let respond = |request, interim| Arc::clone(session).respond(request, interim, None);
    match serve_http2(io, unread_bytes, Http2Limits::APPLICATION, stop, respond).await {
        Err(error) if error.is_library() => {
            Err(HttpRefusal { reason: ReasonCode::BadRequest, text: error.to_string() })
        }
        _ => Ok(()),
    }
}

/// Resolves once no request is open, and none has begun for the idle timeout.
async fn wait_idle(session: &Arc<PlaintextSession>) {
    loop {
        wait_unchanged(session.call.idle_timeout(), || session.begun.load(Relaxed)).await;
        if session.requests.is_empty() {
            return;
        }
    }
}
