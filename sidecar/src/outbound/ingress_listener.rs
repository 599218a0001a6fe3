//! The pipeline of a connection to an ingress: PROXY protocol, limits, TLS, then HTTP or a relay.

use super::{AcceptedConnection, ConnectionProxy, ConnectionSpawner, accept_loop};
use crate::access_log::AccessLogEntry;
use crate::config::IngressProtocol;
use crate::first_bytes::{DetectedProtocol, is_http2, peek_server_name};
use crate::ingress::{
    HostTarget, IngressClient, IngressPort, ListenerTls, limit_socket, read_proxy_header,
};
use crate::routing::OutboundRoute;
use crate::shared_socket::SharedSocket;
use crate::wake_filter::poll_when_woken;
use causeway_http::{HEADER_TIMEOUT, HttpRefusal};
use causeway_model::ReasonCode;
use causeway_runtime::InSpan;
use causeway_runtime::workers::allow_moves;
use futures_util::future::join_all;
use http::Version;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

/// Why a connection has ended early. `None` if the client has left or stayed silent, as health
/// checks and browsers that connect in advance do.
type EarlyEnd = Option<HttpRefusal>;

/// Keeps its client within the limits for as long as it exists.
type ClientSocket = SharedSocket<IngressClient>;

/// Serves one address of an ingress.
pub(crate) struct IngressListener {
    pub(crate) proxy: Arc<ConnectionProxy>,
    pub(crate) port: Arc<IngressPort>,
}

impl IngressListener {
    /// Accepts connections until the drain begins.
    pub(crate) async fn listen(self: Arc<Self>, listener: std::net::TcpListener) -> io::Result<()> {
        let ConnectionProxy { admission, preconnector, .. } = &*self.proxy;
        let on_accept = |tcp, from, worker: ConnectionSpawner| {
            if let Some(accepted) = admission.admit(tcp, from, Some(self.proxy.identity()), None) {
                worker.spawn(Arc::clone(&self).serve(accepted, from));
            }
            ControlFlow::Continue(())
        };
        let routes: Vec<_> =
            self.port.hosts.load().targets().map(|target| target.route.clone()).collect();
        let connected =
            join_all(routes.iter().cloned().map(|route| preconnector.keep_connected(route)));
        tokio::select! {
            ended = accept_loop(listener, admission, routes.first(), on_accept) => ended,
            _ = connected => Ok(()),
        }
    }

    async fn serve(self: Arc<Self>, accepted: AcceptedConnection, from: SocketAddr) {
        let AcceptedConnection { tcp, mut access, permit } = accepted;
        let force_close = pin!(self.proxy.admission.force_close.cancelled());
        let span = access.log_span();
        let served = tokio::select! {
            biased;
            served = self.proxy_connection(tcp, from, permit, &mut access).in_span(span) => served,
            () = poll_when_woken(force_close) => Ok(()),
        };
        match served {
            Ok(()) => {}
            Err(None) => access.mark_http_connection(),
            Err(Some(refusal)) => access.record_bad_request(&refusal),
        }
    }

    async fn proxy_connection(
        &self,
        mut tcp: TcpStream,
        from: SocketAddr,
        permit: OwnedSemaphorePermit,
        access: &mut AccessLogEntry,
    ) -> Result<(), EarlyEnd> {
        let port = &self.port;
        let deadline = Instant::now() + HEADER_TIMEOUT;
        limit_socket(&tcp, port.settings.client_timeout.get());
        let local_port = tcp.local_addr().map_or(0, |addr| addr.port());
        let handshakes = &port.limits.handshakes;
        let count_failure = |end: &EarlyEnd| {
            if let Some(refusal) = end {
                handshakes.record_failure(local_port, &refusal.text, std::time::Instant::now());
            }
        };
        let peer =
            by(deadline, self.peer_address(&mut tcp, from)).await.inspect_err(count_failure)?;
        access.src_addr = Some(peer);
        let is_limited = !port.is_trusted_proxy(peer.ip());
        let client_permit =
            is_limited.then(|| port.limits.connections.acquire(peer.ip())).transpose()?;
        let server_name =
            Box::pin(by(deadline, self.server_name(&tcp))).await.inspect_err(count_failure)?;
        let name = server_name.as_deref().unwrap_or_default();
        let mut tls = port.tls.as_ref().map(|tls| tls.load_full());
        match port.target(name, None) {
            Ok(target) if target.is_relayed() => {
                handshakes.record_success(local_port);
                return Box::pin(self.relay(&tcp, peer, target, name, access)).await;
            }
            _ if server_name.is_none() => {}
            Ok(target) => tls = target.assigned.and_then(|assigned| assigned.tls.clone()).or(tls),
            Err(_) if port.hosts.load().targets().any(has_default_certificate) => {
                tracing::debug!(name, "no host matches: using the default certificate");
            }
            Err(unknown) => return Err(Some(unknown)),
        }
        access.mark_http_connection();
        allow_moves();
        let client = Arc::new(IngressClient {
            port: Arc::clone(port),
            tcp: Arc::new(tcp),
            peer,
            server_name,
            certificate: Default::default(),
            upgrade_permit: OnceLock::new(),
            _client_permit: client_permit,
            _permits: [Some(permit), access.descriptor.take()],
        });
        let (io, version) =
            Box::pin(by(deadline, handshake(&client, tls))).await.inspect_err(count_failure)?;
        handshakes.record_success(local_port);
        tracing::debug!(client = %peer, ?version, "serving a client of the ingress");
        Ok(Box::pin(self.proxy.requests.serve_outside(&client, io, version)).await?)
    }

    /// The name in the ClientHello, if that selects the listener.
    async fn server_name(&self, tcp: &TcpStream) -> io::Result<Option<String>> {
        let IngressPort { settings, tls, .. } = &*self.port;
        if tls.is_none() || !settings.from_controller && settings.tls_passthrough.is_empty() {
            return Ok(None);
        }
        peek_server_name(tcp).await.map(Some)
    }

    /// Passes on a connection from `peer` for the server `name`, without reading it.
    async fn relay(
        &self,
        tcp: &TcpStream,
        peer: SocketAddr,
        target: HostTarget,
        name: &str,
        access: &mut AccessLogEntry,
    ) -> Result<(), EarlyEnd> {
        let route = OutboundRoute { client: Some(peer.ip()), ..target.relay_route(name)? };
        access.service = Some((route.service.clone(), route.port.port));
        let _open = self.port.limits.requests.acquire(peer.ip())?;
        tracing::debug!(name, service = %route, "passing the connection through");
        self.proxy.proxy_tcp(tcp, Some(DetectedProtocol::Opaque), &route, access).await;
        Ok(())
    }

    async fn peer_address(&self, tcp: &mut TcpStream, from: SocketAddr) -> io::Result<SocketAddr> {
        let balancers = &self.port.settings.proxy_protocol_from;
        let peer = match balancers.iter().any(|network| network.contains(from.ip().to_canonical()))
        {
            true => read_proxy_header(tcp).await?.unwrap_or(from),
            false => from,
        };
        Ok(SocketAddr::new(peer.ip().to_canonical(), peer.port()))
    }
}

fn has_default_certificate(target: &HostTarget) -> bool {
    target.protocol == IngressProtocol::Https && target.assigned.is_none()
}

/// Terminates TLS, if the port has it, and finds the HTTP version.
async fn handshake(
    client: &Arc<IngressClient>,
    tls: Option<Arc<ListenerTls>>,
) -> io::Result<(Either<Box<TlsStream<ClientSocket>>, ClientSocket>, Version)> {
    let socket = SharedSocket(Arc::clone(client));
    let (is_http2, io) = match tls {
        Some(acceptor) => {
            let tls = acceptor.accept(socket).await?;
            if let Some(chain) = tls.get_ref().1.peer_certificates() {
                client.certificate.chain.get_or_init(|| chain.to_vec());
            }
            (tls.get_ref().1.alpn_protocol() == Some(b"h2"), Either::Left(Box::new(tls)))
        }
        None => (is_http2(&client.tcp).await, Either::Right(socket)),
    };
    Ok((io, if is_http2 { Version::HTTP_2 } else { Version::HTTP_11 }))
}

/// Runs a step of the handshake.
async fn by<T>(
    deadline: Instant,
    step: impl Future<Output = io::Result<T>>,
) -> Result<T, EarlyEnd> {
    let result = timeout_at(deadline, step).await.unwrap_or_else(|late| Err(late.into()));
    result.map_err(|error| {
        tracing::debug!(%error, "the client's handshake failed");
        let text = format!("the client's handshake failed: {error}");
        (error.kind() == ErrorKind::InvalidData)
            .then_some(HttpRefusal { reason: ReasonCode::BadRequest, text })
    })
}
