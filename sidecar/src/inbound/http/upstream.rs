//! Finds a connection to the application for a request, and decides what follows if it fails.

use super::failure::RequestFailure;
use crate::inbound::application::{AppPoolKey, BackendTlsClient, ConnectionUsers, RequestTarget};
use crate::inbound::call::{InboundCall, InboundCaller};
use crate::inbound::load::{LoadSource, MeasuredRequest};
use crate::inbound::refusal::StreamRefusal;
use crate::inbound::request::InboundRequest;
use crate::inbound::unmeshed_caller::DialedApplication;
use crate::shared_socket::SharedSocket;
use causeway_http::{
    AppConnectionPool, AppHttpVersion, AppPoolError, AppSender, Delivery, Http1Socket, ReplayBody,
    RequestHead, SendRequestError, is_grpc,
};
use causeway_model::ReasonCode;
use causeway_runtime::memory::unread_bytes;
use causeway_runtime::workers::current_worker;
use causeway_wire::CloseCode;
use http::Version;
use rustc_hash::FxBuildHasher;
use std::hash::BuildHasher;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::SemaphorePermit;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;

/// Maximum sends of a request. The last one uses a new connection.
const MAX_SEND_ATTEMPTS: u32 = 4;
/// The HTTP/2 error code for a request that was not processed.
const REFUSED_STREAM: u32 = 7;
/// How long to wait for a connection to become reusable after its response was read.
const POOL_RETURN_TIMEOUT: Duration = Duration::from_secs(1);

/// An unmeshed caller has a permit for its whole connection instead.
pub(super) type StreamPermit<'a> = Option<SemaphorePermit<'a>>;

/// The application, as the destination of one request.
pub(super) struct Upstream<'a> {
    call: &'a InboundCall<'a>,
    pool: &'a AppConnectionPool<AppPoolKey>,
    key: AppPoolKey,
    outside_server: Option<SocketAddr>,
    tls: Option<Arc<BackendTlsClient>>,
    /// The number of sends that have failed.
    failures: u32,
    /// Whether the last connection had been idle.
    is_reused: bool,
    /// Whether it has served a request before.
    is_pooled: bool,
    needs_new_connection: bool,
}

impl<'a> Upstream<'a> {
    /// Counts a request toward the sidecar's limit of streams.
    pub(super) fn reserve(call: &'a InboundCall<'a>) -> Result<StreamPermit<'a>, StreamRefusal> {
        if call.is_unmeshed() {
            return Ok(None);
        }
        Ok(Some(call.inbound.streams.try_acquire().map_err(|_| CloseCode::Overloaded)?))
    }

    pub(super) fn select(
        call: &'a InboundCall<'a>,
        request: &InboundRequest,
    ) -> Result<Self, StreamRefusal> {
        let new = |pool, key| Self {
            call,
            pool,
            key,
            outside_server: None,
            tls: None,
            failures: 0,
            is_reused: false,
            is_pooled: false,
            needs_new_connection: false,
        };
        let header = match call.caller {
            InboundCaller::Meshed(_, header) | InboundCaller::Ingress(_, header) => header,
            InboundCaller::Unmeshed(unmeshed) => {
                return Ok(new(&unmeshed.pool, AppPoolKey::unshared(unmeshed.to)));
            }
        };
        let users = match request.pin {
            Some(id) if request.head.version != Version::HTTP_2 => ConnectionUsers::Pinned(id),
            _ => ConnectionUsers::Shared(call.source_ips().first().copied(), current_worker()),
        };
        let app = &call.inbound.app;
        let session = request.pin.or(request.session);
        let RequestTarget { key, is_backend, tls } = app
            .request_target((&header.service, header.port), users, session, header.client)
            .ok_or(CloseCode::PortUnknown)?;
        Ok(Self { outside_server: is_backend.then_some(key.addr), tls, ..new(app.pool(), key) })
    }

    /// Counts the request toward the application's load. Servers outside the mesh have no reports.
    pub(super) fn measure(&self) -> Option<MeasuredRequest<'a>> {
        let inbound = self.call.inbound;
        let source = match self.call.caller {
            InboundCaller::Meshed(peer, _) if self.outside_server.is_none() => {
                let identity = FxBuildHasher.hash_one(&peer.identity);
                match peer.cluster == inbound.membership.cluster {
                    true => LoadSource::Local(identity),
                    false => LoadSource::Remote(identity),
                }
            }
            InboundCaller::Meshed(..) | InboundCaller::Ingress(..) => return None,
            InboundCaller::Unmeshed(_) => LoadSource::Unmeshed,
        };
        inbound.load.begin(self.key.addr, source)
    }

    /// Whether other clients use the same connections.
    pub(super) fn is_shared(&self) -> bool {
        matches!(self.key.users, ConnectionUsers::Shared(..))
    }

    /// Returns a connection, in the client's HTTP version if the application supports it.
    pub(super) async fn connect(
        &mut self,
        head: &RequestHead,
    ) -> Result<AppSender, RequestFailure> {
        if head.version == Version::HTTP_2
            && let Some(sender) = self.connect_http2(head).await?
        {
            return Ok(sender);
        }
        let pooled = if self.needs_new_connection {
            None
        } else if self.is_shared() && !is_repeatable(head) {
            self.pool.take_settled(&self.key).await
        } else {
            self.pool.take(&self.key, AppHttpVersion::Http1)
        };
        if let Some(sender) = pooled {
            return Ok(self.reuse(sender));
        }
        let (tcp, descriptor) = self.dial().await?;
        let tcp = Arc::new(tcp);
        let socket = match &self.tls {
            Some(tls) => {
                let secured = Box::pin(self.secure(tls, Arc::clone(&tcp), AppHttpVersion::Http1));
                Http1Socket::layered(tcp, secured.await?)
            }
            None => tcp.into(),
        };
        Ok(self.pool.add_http1(socket, descriptor))
    }

    async fn secure(
        &self,
        tls: &BackendTlsClient,
        tcp: Arc<TcpStream>,
        version: AppHttpVersion,
    ) -> Result<Box<TlsStream<SharedSocket<TcpStream>>>, RequestFailure> {
        let limit = self.call.inbound.limits.upstream_connect_timeout.get();
        let secured = timeout(limit, tls.connect(tcp, version)).await;
        secured.unwrap_or_else(|late| Err(late.into())).map(Box::new).map_err(|error| {
            let text = "the TLS handshake with the backend failed";
            RequestFailure::local(ReasonCode::UpstreamInvalid, text, &format!("{text}: {error}"))
        })
    }

    async fn start_http2(
        &self,
        (tcp, descriptor): DialedApplication,
    ) -> Result<Result<AppSender, AppPoolError>, RequestFailure> {
        let Some(tls) = &self.tls else {
            return Ok(self.pool.add_http2(&self.key, tcp, unread_bytes, descriptor).await);
        };
        let secured = self.secure(tls, Arc::new(tcp), AppHttpVersion::Http2).await?;
        Ok(self
            .pool
            .add_http2(&self.key, secured, |tls| unread_bytes(tls.get_ref().0.tcp()), descriptor)
            .await)
    }

    /// Returns `None` if the request should use HTTP/1.1 instead.
    async fn connect_http2(
        &mut self,
        head: &RequestHead,
    ) -> Result<Option<AppSender>, RequestFailure> {
        let may_downgrade =
            !is_grpc(&head.headers) && !head.may_tunnel() && !self.call.is_unmeshed();
        if may_downgrade && self.pool.is_http1_only(&self.key) {
            return Ok(None);
        }
        if let Some(sender) = self.pooled_http2() {
            return Ok(Some(sender));
        }
        let _connecting = self.pool.lock_connect(&self.key).await;
        if let Some(sender) = self.pooled_http2() {
            return Ok(Some(sender));
        }
        let dialed = self.dial().await?;
        match Box::pin(self.start_http2(dialed)).await? {
            Err(error @ AppPoolError::OtherProtocol(_)) if may_downgrade => {
                tracing::debug!(%error, "falling back to HTTP/1.1");
                Ok(None)
            }
            added => Ok(Some(added?)),
        }
    }

    fn pooled_http2(&mut self) -> Option<AppSender> {
        if self.needs_new_connection {
            return None;
        }
        let sender = self.pool.take(&self.key, AppHttpVersion::Http2)?;
        Some(self.reuse(sender))
    }

    fn reuse(&mut self, sender: AppSender) -> AppSender {
        tracing::debug!(addr = %self.key.addr, "using a pooled connection to the application");
        self.is_reused = true;
        self.is_pooled = true;
        sender
    }

    async fn dial(&mut self) -> Result<DialedApplication, StreamRefusal> {
        self.is_pooled = false;
        if let InboundCaller::Unmeshed(unmeshed) = self.call.caller
            && let Some(dialed) = unmeshed.dialed.lock().take()
        {
            // it has been idle since the caller connected
            self.is_reused = true;
            return Ok(dialed);
        }
        self.is_reused = false;
        Box::pin(self.call.dial(self.outside_server)).await
    }

    /// Returns the body to send again after a `failed` send over `version`, if that is safe.
    pub(super) fn prepare_resend<B>(
        &mut self,
        head: &RequestHead,
        version: AppHttpVersion,
        failed: SendRequestError<ReplayBody<B>>,
    ) -> Result<ReplayBody<B>, RequestFailure> {
        let SendRequestError { error, delivery, body } = failed;
        let is_http1 = version == AppHttpVersion::Http1;
        let may_resend = match delivery {
            // an application that closes a new connection would close the next one too
            Delivery::Unprocessed => self.is_reused || !is_http1,
            Delivery::ConnectionReset | Delivery::Unknown => {
                self.is_pooled && is_repeatable(head) && error.reset().is_none()
            }
        };
        self.failures += 1;
        if may_resend
            && self.failures < MAX_SEND_ATTEMPTS
            && let Some(body) = body.rewind()
        {
            tracing::debug!(%error, ?delivery, "sending the request again");
            // after an HTTP/2 connection closes, its requests share another instead of dialing one
            // each
            self.needs_new_connection =
                is_http1 || error.reset().is_some() || self.failures + 1 >= MAX_SEND_ATTEMPTS;
            return Ok(body);
        }
        tracing::debug!(%error, ?delivery, reused = self.is_reused, "cannot resend the request");
        if is_http1 && self.is_reused && delivery != Delivery::Unknown {
            return Err(RequestFailure::ConnectionClosing(error));
        }
        if !is_http1 && delivery == Delivery::Unprocessed && head.version == Version::HTTP_2 {
            // the client can send it again, as it would after the application's GOAWAY
            return Err(RequestFailure::Reset(REFUSED_STREAM));
        }
        Err(error.into())
    }

    /// Returns a connection to the pool after its response.
    pub(super) async fn release(&self, sender: AppSender) {
        if timeout(POOL_RETURN_TIMEOUT, self.pool.release(&self.key, sender)).await.is_err() {
            tracing::debug!("not reusing a connection that is still sending its request");
        }
    }
}

/// Whether a request is sent again even if the application may have processed it.
fn is_repeatable(head: &RequestHead) -> bool {
    head.empty && head.is_idempotent()
}
