//! Relays the application's response to a plaintext caller, as a body or as a tunnel.

use super::PlaintextSession;
use crate::access_log::{AccessLogEntry, grpc_status};
use crate::inbound::http::POOL_RETURN_TIMEOUT;
use bytes::Bytes;
use causeway_http::{
    AppBody, AppError, AppSender, PendingUpgrade, ReasonPhrase, RequestHead, ResponseHead,
    TunnelReader, TunnelWriter,
};
use causeway_wire::CloseCode;
use http::{Response, Version};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// The caller's side of an upgrade, and where to send the tunnel if the application accepts.
pub(super) type RequestedUpgrade = (PendingUpgrade, mpsc::Sender<PlaintextTunnel>);

/// An open request. Dropping it logs the request and returns its connection to the pool.
pub(super) struct PlaintextExchange {
    session: Arc<PlaintextSession>,
    pub(super) access: AccessLogEntry,
    /// The size of the request body so far, in bytes.
    pub(super) received: Arc<AtomicUsize>,
    /// The task that applies policy changes.
    pub(super) watch: Option<AbortOnDropHandle<()>>,
    pub(super) sender: Option<AppSender>,
    body: AppBody,
}

impl PlaintextExchange {
    pub(super) fn new(session: Arc<PlaintextSession>, access: AccessLogEntry) -> Self {
        let (received, body) = Default::default();
        Self { session, access, received, watch: None, sender: None, body }
    }

    /// Converts the application's `response` to `request` for the caller.
    pub(super) fn relay(
        mut self,
        mut response: Response<AppBody>,
        request: &RequestHead,
        upgrade: Option<RequestedUpgrade>,
    ) -> Response<AppBody> {
        let mut head = ResponseHead::of(&mut response);
        if request.version != Version::HTTP_2 {
            head.restore_upgrade();
        }
        self.access.record_response(head.status, &head.headers);
        let upgrade =
            if request.may_tunnel() && head.is_tunnel(&request.method) { upgrade } else { None };
        *response.headers_mut() = head.headers;
        if let Some(phrase) = head.phrase {
            response.extensions_mut().insert(ReasonPhrase(phrase));
        }
        let Some((caller, tunnels)) = upgrade else {
            self.body = std::mem::take(response.body_mut());
            if head.empty {
                self.access.set_reason(CloseCode::Done.reason());
            }
            return response.map(|_| self.boxed());
        };
        // a connection is upgraded at most once, so there is room
        let _ = tunnels.try_send(PlaintextTunnel { caller, exchange: Box::new(self) });
        response
    }
}

impl Body for PlaintextExchange {
    type Data = Bytes;
    type Error = AppError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, AppError>>> {
        let Self { body, access, .. } = &mut *self;
        let next = ready!(Pin::new(&mut access.watch_download(&mut *body)).poll_frame(cx));
        match &next {
            Some(Ok(frame)) => {
                frame.data_ref().iter().for_each(|data| access.record_response_piece(data.len()));
                access.record_trailer_status(frame.trailers_ref().and_then(grpc_status));
                if frame.is_trailers() || body.is_end_stream() {
                    access.set_reason(CloseCode::Done.reason());
                }
            }
            Some(Err(error)) => access.record_failure("upstream-closed", error),
            None => access.set_reason(CloseCode::Done.reason()),
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for PlaintextExchange {
    fn drop(&mut self) {
        self.access.meter.add_from_mesh(self.received.load(Relaxed));
        self.session.half_close.record(&mut self.access);
        if let Some(detail) = self.session.revoked.get() {
            return self.access.record_failure(CloseCode::Denied.reason(), detail);
        }
        if let Some(sender @ AppSender::Http1(_)) = self.sender.take() {
            let pool = self.session.pool.clone();
            tokio::spawn(
                async move { timeout(POOL_RETURN_TIMEOUT, pool.release(&(), sender)).await },
            );
        }
    }
}

/// An upgrade that the application has accepted.
pub(in crate::inbound::plaintext) struct PlaintextTunnel {
    caller: PendingUpgrade,
    exchange: Box<PlaintextExchange>,
}

impl PlaintextTunnel {
    /// Relays bytes until both sides finish; `None` if one fails.
    pub(in crate::inbound::plaintext) async fn relay(mut self) -> Option<()> {
        let (from_caller, to_caller) = self.caller.wait().await?.split();
        let (from_app, to_app) = self.exchange.sender.take()?.into_tunnel().await?.split();
        let access = &mut self.exchange.access;
        access.count_while_open();
        let relayed = tokio::try_join!(
            copy(from_caller, to_app, |count| access.meter.add_from_mesh(count)),
            copy(from_app, to_caller, |count| access.meter.add_to_mesh(count)),
        );
        let end = if relayed.is_ok() { CloseCode::Done } else { CloseCode::TcpReset };
        access.set_reason(end.reason());
        relayed.ok().map(drop)
    }
}

async fn copy(
    mut from: TunnelReader,
    mut to: TunnelWriter,
    count: impl Fn(usize),
) -> io::Result<()> {
    loop {
        let bytes = from.read().await?;
        if bytes.is_empty() {
            to.finish();
            return Ok(());
        }
        count(bytes.len());
        to.write(bytes).await?;
        // a fast transfer must not starve other connections
        tokio::task::consume_budget().await;
    }
}
