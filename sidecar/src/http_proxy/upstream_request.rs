//! Sends an inbound request to the application: connection choice and resends.

use super::mesh_body::MeshBody;
use super::responder::PeerResponder;
use super::upstream_error::UpstreamRequestError;
use crate::access_log::AccessLogEntry;
use crate::inbound::{InboundProxy, StreamRefusal};
use causeway_http::{
    AppBody, AppHttpVersion, AppPoolError, AppSender, HalfCloseHandle, InterimResponses,
    ReplayBody, RequestHead, SendRequestError, is_grpc,
};
use causeway_wire::CloseCode;
use causeway_wire::data::StreamHeader;
use http::Response;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::sleep;

/// If the application responds within this time, the acceptance shares the response's packet.
const ACCEPT_DELAY: Duration = Duration::from_millis(5);
/// Maximum sends of a request that the application refuses unprocessed. The last one uses a new
/// connection.
const MAX_SEND_ATTEMPTS: u32 = 4;

/// A request to be sent to the application.
pub(super) struct UpstreamRequest<'a> {
    pub(super) inbound: &'a InboundProxy,
    pub(super) header: &'a StreamHeader,
    pub(super) head: &'a RequestHead,
    /// The application's address.
    pub(super) addr: SocketAddr,
    /// Publishes the half-close handle of the connection most recently used.
    pub(super) half_close: &'a watch::Sender<Option<HalfCloseHandle>>,
}

impl UpstreamRequest<'_> {
    /// Sends the request and returns the response. Resends on another connection if the application
    /// refused it unprocessed, or had closed the idle connection.
    pub(super) async fn send(
        &self,
        body: MeshBody,
        responder: &mut PeerResponder,
        access: &mut AccessLogEntry,
    ) -> Result<(Response<AppBody>, AppSender), UpstreamRequestError> {
        let (peer, early) =
            (Arc::clone(body.peer()), InterimResponses::for_request(&self.head.headers));
        // keeps the body replayable until there is a response
        let wanted = Arc::new(());
        let (mut body, mut sent, mut fresh) = (ReplayBody::new(body, &wanted), 0, false);
        loop {
            let (mut sender, reused) = self.connect(fresh).await?;
            access.mark_connected();
            self.half_close.send_replace(sender.half_close());
            let request = self.head.request_in(upstream_version(sender.version(), self.head), body);
            let request = request.map_err(|error| {
                UpstreamRequestError::Refused(StreamRefusal::new(
                    CloseCode::ProtocolViolation,
                    &error,
                ))
            })?;
            sent += 1;
            let SendRequestError { error, unprocessed } =
                match await_response(sender.send(request, &early), &early, responder).await {
                    Ok(response) => return Ok((response, sender)),
                    Err(unanswered) => unanswered,
                };
            let again =
                unprocessed.and_then(ReplayBody::rewind).filter(|_| sent < MAX_SEND_ATTEMPTS);
            let retryable = reused && self.head.empty && self.head.is_idempotent();
            // after an HTTP/2 connection closes, its requests share another instead of dialing one
            // each
            fresh = sender.version() == AppHttpVersion::Http1
                || error.reset().is_some()
                || sent + 1 >= MAX_SEND_ATTEMPTS;
            body = match again {
                Some(body) => body,
                None if retryable && error.reset().is_none() => {
                    ReplayBody::new(MeshBody::empty(&peer), &wanted)
                }
                None => return Err(error.into()),
            };
        }
    }

    /// Returns a connection to the application and whether it is reused. Uses the client's HTTP
    /// version if the application supports it.
    async fn connect(&self, fresh: bool) -> Result<(AppSender, bool), UpstreamRequestError> {
        let pool = self.inbound.delivery.pool();
        // gRPC requires HTTP/2
        let needs_http2 = is_grpc(&self.head.headers) || self.head.may_tunnel();
        let is_http2 = self.head.version == http::Version::HTTP_2;
        if !is_http2 || (!needs_http2 && pool.is_http1_only(&self.addr)) {
            return self.connect_http1(fresh).await;
        }
        let kept = || if fresh { None } else { pool.take(&self.addr, AppHttpVersion::Http2) };
        if let Some(sender) = kept() {
            return Ok((sender, true));
        }
        let turn = pool.lock_connect(&self.addr).await;
        if let Some(sender) = kept() {
            return Ok((sender, true));
        }
        let dialed = self.dial().await?;
        match pool.add_http2(&self.addr, dialed.tcp, dialed.descriptor).await {
            Err(AppPoolError::OtherProtocol(_)) if !needs_http2 => {
                drop(turn);
                self.connect_http1(fresh).await
            }
            added => Ok((added?, false)),
        }
    }

    /// Like [`connect`](Self::connect), for HTTP/1.1.
    async fn connect_http1(&self, fresh: bool) -> Result<(AppSender, bool), UpstreamRequestError> {
        let pool = self.inbound.delivery.pool();
        let kept = if fresh { None } else { pool.take(&self.addr, AppHttpVersion::Http1) };
        if let Some(sender) = kept {
            return Ok((sender, true));
        }
        let DialedUpstream { tcp, descriptor } = self.dial().await?;
        Ok((pool.add_http1(tcp, descriptor), false))
    }

    async fn dial(&self) -> Result<DialedUpstream, UpstreamRequestError> {
        let (inbound, began) = (self.inbound, Instant::now());
        let overloaded = |detail: String| StreamRefusal::new(CloseCode::Overloaded, &detail);
        let descriptor =
            inbound.descriptors.try_acquire().map_err(|error| overloaded(error.to_string()))?;
        let tcp = crate::inbound::dial(inbound, self.header).await?;
        inbound.metrics.upstream_seconds.observe(began.elapsed().as_secs_f64());
        Ok(DialedUpstream { tcp, descriptor })
    }
}

/// A new TCP connection to the application.
struct DialedUpstream {
    tcp: TcpStream,
    descriptor: OwnedSemaphorePermit,
}

/// The HTTP version to use for `head` on a connection that uses `negotiated`.
fn upstream_version(negotiated: AppHttpVersion, head: &RequestHead) -> http::Version {
    match negotiated {
        AppHttpVersion::Http2 => http::Version::HTTP_2,
        AppHttpVersion::Http1 if head.version == http::Version::HTTP_2 => http::Version::HTTP_11,
        AppHttpVersion::Http1 => head.version,
    }
}

/// Awaits the response and forwards interim responses. Sends the acceptance on its own after
/// [`ACCEPT_DELAY`].
async fn await_response<T>(
    response: impl Future<Output = T>,
    early: &InterimResponses,
    responder: &mut PeerResponder,
) -> T {
    let mut response = pin!(response);
    let response = loop {
        tokio::select! {
            biased;
            response = &mut response => break response,
            () = early.wait() => responder.send_interim(early.take()).await,
            () = sleep(ACCEPT_DELAY),
            if !responder.accepted => responder.send_interim(Vec::new()).await,
        }
    };
    let late = early.take();
    if !late.is_empty() {
        responder.send_interim(late).await;
    }
    response
}
