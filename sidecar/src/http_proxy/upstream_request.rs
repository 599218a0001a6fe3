//! A request on its way to the application: the connection that it is sent on, and how often.

use super::mesh_body::MeshBody;
use super::responder::PeerResponder;
use super::upstream_error::UpstreamRequestError;
use crate::access_log::AccessLogEntry;
use crate::inbound::{InboundProxy, StreamRefusal};
use causeway_http::{
    AppBody, AppHttpVersion, AppPoolError, AppSender, HalfCloseHandle, InterimResponses, ReplayBody,
    RequestHead, SendRequestError, is_grpc,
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

/// An application that answers within this time spares the packet that says that the request is taken.
const ACCEPT_DELAY: Duration = Duration::from_millis(5);
/// How often a request is sent that the application refuses without having looked at it: the last time on a new connection, on which it is
/// mostly the first one.
const MAX_SEND_ATTEMPTS: u32 = 4;

/// A request on its way to the application.
pub(super) struct UpstreamRequest<'a> {
    pub(super) inbound: &'a InboundProxy,
    pub(super) header: &'a StreamHeader,
    pub(super) head: &'a RequestHead,
    /// Where the application listens.
    pub(super) addr: SocketAddr,
    /// What ends this side's half of the connection that the request was sent on last.
    pub(super) half_close: &'a watch::Sender<Option<HalfCloseHandle>>,
}

impl UpstreamRequest<'_> {
    /// Has the application answer. What it certainly did nothing with is sent again on another connection: one that it hung up on while nobody
    /// used it, or a request that it refused.
    pub(super) async fn send(
        &self,
        body: MeshBody,
        responder: &mut PeerResponder,
        access: &mut AccessLogEntry,
    ) -> Result<(Response<AppBody>, AppSender), UpstreamRequestError> {
        let (peer, early) = (Arc::clone(body.peer()), InterimResponses::for_request(&self.head.headers));
        // until there is an answer
        let wanted = Arc::new(());
        let (mut body, mut sent, mut fresh) = (ReplayBody::new(body, &wanted), 0, false);
        loop {
            let (mut sender, reused) = self.connect(fresh).await?;
            access.mark_connected();
            self.half_close.send_replace(sender.half_close());
            let request = self.head.request_in(upstream_version(sender.version(), self.head), body);
            let request = request.map_err(|error| {
                UpstreamRequestError::Refused(StreamRefusal::new(CloseCode::ProtocolViolation, &error))
            })?;
            sent += 1;
            let SendRequestError { error, unprocessed } =
                match await_response(sender.send(request, &early), &early, responder).await {
                    Ok(response) => return Ok((response, sender)),
                    Err(unanswered) => unanswered,
                };
            let again = unprocessed.and_then(ReplayBody::rewind).filter(|_| sent < MAX_SEND_ATTEMPTS);
            let retryable = reused && self.head.empty && self.head.is_idempotent();
            // after the end of a connection of HTTP/2 others can be shared, instead of one for each of its requests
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

    /// A connection to the application, and whether it was used before. It speaks what the caller does, if the application can.
    async fn connect(&self, fresh: bool) -> Result<(AppSender, bool), UpstreamRequestError> {
        let pool = self.inbound.delivery.pool();
        // calls of gRPC are possible over HTTP/2 only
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

    /// The same of HTTP/1.1.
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
        let descriptor = inbound.descriptors.try_acquire().map_err(|error| overloaded(error.to_string()))?;
        let tcp = crate::inbound::dial(inbound, self.header).await?;
        inbound.metrics.upstream_seconds.observe(began.elapsed().as_secs_f64());
        Ok(DialedUpstream { tcp, descriptor })
    }
}

/// A plain connection to an application, on which nothing was said.
struct DialedUpstream {
    tcp: TcpStream,
    descriptor: OwnedSemaphorePermit,
}

/// In which version a request with `head` is written to an application that is spoken to in `spoken`.
fn upstream_version(negotiated: AppHttpVersion, head: &RequestHead) -> http::Version {
    match negotiated {
        AppHttpVersion::Http2 => http::Version::HTTP_2,
        AppHttpVersion::Http1 if head.version == http::Version::HTTP_2 => http::Version::HTTP_11,
        AppHttpVersion::Http1 => head.version,
    }
}

/// Waits for an answer, and says what comes before it. If it does not come [soon](SOON), the peer is told that its request is taken.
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
            () = sleep(ACCEPT_DELAY), if !responder.accepted => responder.send_interim(Vec::new()).await,
        }
    };
    let late = early.take();
    if !late.is_empty() {
        responder.send_interim(late).await;
    }
    response
}
