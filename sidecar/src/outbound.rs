//! The outbound proxy: forwards the application's connections to services.
//!
//! `ConnectionProxy`, in this file, takes a connection through these steps:
//!
//! | step                   | component         | module               |
//! |------------------------|-------------------|----------------------|
//! | classify               |                   | `protocol_detection` |
//! | route                  | `OutboundRouting` | `crate::routing`     |
//! | pick an endpoint       | `EndpointPicker`  | `endpoint_selection` |
//! | connect, open a stream | `StreamConnector` | `open_stream`        |
//! | relay                  |                   | `crate::relay`       |
//!
//! They are separate functions so that an open connection does not keep the memory for opening it.
//! `RequestProxy` (`http`) and `FlowProxy` (`udp`) use the same `StreamConnector`, and `builder`
//! assembles all of them. If a service is unreachable, the application gets a TCP reset and the
//! access log records why.

mod abandonment;
mod accept_queue;
mod admission;
mod assigned_ingress;
mod assigned_listeners;
mod attempts;
mod builder;
mod candidates;
mod dial;
mod endpoint_selection;
mod error;
mod http;
mod ingress_listener;
mod intercept;
pub(crate) mod last_resort;
mod late_detection;
mod lost_endpoint;
mod open_stream;
mod opener;
mod pool;
mod preconnect;
mod protocol_detection;
mod sessions;
mod silent_endpoints;
mod stream_reply;
mod udp;
mod unresponsive_cluster;

pub(crate) use accept_queue::ConnectionSpawner;
pub(crate) use admission::{AcceptedConnection, OutboundAdmission};
pub(crate) use assigned_ingress::AssignedIngress;
pub(crate) use assigned_listeners::AssignedListeners;
pub(crate) use builder::{OutboundBuilder, OutboundComponents};
pub(crate) use error::OutboundError;
#[cfg(test)]
pub(crate) use error::endpoint_fault;
pub(crate) use http::ExternalAuthorizer;
pub(crate) use ingress_listener::IngressListener;
pub(crate) use intercept::{
    ApplicationPorts, InheritedVipSockets, Interceptor, KubernetesIps, MeshHandle,
    RegistryAddresses, UdpAliasTable, VIP_SOCKET_PREFIX, VipListeners, VipSockets,
};
pub(crate) use pool::PeerPool;
pub(crate) use preconnect::{MAX_PRECONNECTS, Preconnector};
pub(crate) use protocol_detection::{LATE_REQUEST_TIMEOUT, LONG_DETECTION_TIMEOUT};
pub(crate) use udp::{FlowProxy, FlowRoutes, UdpListener};

use crate::access_log::{AccessLogEntry, ByteMeter};
use crate::first_bytes::DetectedProtocol;
use crate::load_balancing::PortBalancer;
use crate::peer::{LocalIngress, StreamLease};
use crate::quic_stream::{RelayEnd, RelayStream, StreamHalves};
use crate::relay::{
    RelayContext, RelayPrelude, read_tcp_up_to, relay, reset_tcp, reset_unless_complete,
};
use crate::routing::{BackendConnectionPermit, OutboundRoute, OutboundRouting};
use crate::tcp_options::set_tcp_options;
use crate::wake_filter::poll_when_woken;
use abandonment::PendingAttempt;
use accept_queue::{AcceptQueue, IncomingConnection};
use bytes::Bytes;
use causeway_model::{Protocol, SpiffeId};
use causeway_runtime::InSpan;
use causeway_runtime::workers::allow_moves;
use causeway_transport::{DataSendStream, read_frame};
use causeway_wire::CloseCode;
use causeway_wire::data::{MAX_STREAM_HEADER, StreamHeader};
use error::{OpenAttemptError, client_gone};
use http::RequestProxy;
use late_detection::{open_unless_http, refuse_unless_http, wait_for_first_bytes};
use open_stream::StreamConnector;
use opener::{OptimisticData, StreamOpener, replay_limit};
use protocol_detection::{ProtocolCell, classify, classify_by_port};
use socket2::SockRef;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use stream_reply::{check_reply, first_frames, send_until_reply};
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;

/// Delay after a failed accept, which is usually caused by a lack of descriptors.
pub(crate) const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// Proxies the application's TCP connections, and passes those with HTTP to a [`RequestProxy`].
pub(crate) struct ConnectionProxy {
    /// Limits and metrics, shared with intercepted connections.
    pub(crate) admission: OutboundAdmission,
    routing: Arc<OutboundRouting>,
    streams: Arc<StreamConnector>,
    preconnector: Arc<Preconnector>,
    requests: Arc<RequestProxy>,
}

impl ConnectionProxy {
    /// Proxies one accepted connection until it ends.
    pub(crate) async fn proxy_connection(
        self: Arc<Self>,
        accepted: AcceptedConnection,
        mut route: OutboundRoute,
    ) {
        let AcceptedConnection { tcp, mut access, permit } = accepted;
        access.service = Some((route.service.clone(), route.port.port));
        let protocol = match classify_by_port(&route) {
            Some(protocol) => Ok(Some(protocol)),
            None => tokio::select! {
                () = self.admission.force_close.cancelled() => return reset_tcp(&tcp),
                protocol = Box::pin(self.classify(&tcp, &mut route)) => protocol,
            },
        };
        let remaining = match protocol {
            Ok(Some(DetectedProtocol::Http)) => RemainingWork::Requests,
            Ok(protocol) => {
                let force_close = pin!(self.admission.force_close.cancelled());
                tokio::select! {
                    biased;
                    () = poll_when_woken(force_close) => return reset_unless_complete(&tcp),
                    remaining = self.proxy_tcp(&tcp, protocol, &route, &mut access) => remaining,
                }
            }
            Err(failure) => return AcceptedConnection { tcp, access, permit }.refuse(&failure),
        };
        if remaining == RemainingWork::Requests {
            access.mark_http_connection();
            tracing::debug!(service = %route, "serving HTTP: each request has its own trace ID");
            // each request uses the connections of the worker that it starts on
            allow_moves();
            let served = Box::pin(self.requests.serve(tcp, &route, access.src_addr));
            if let Some(refusal) = served.await {
                access.record_bad_request(&refusal);
            }
        }
        drop(permit);
    }

    /// Runs [`classify`] on a connection to `route`.
    pub(crate) fn classify(
        &self,
        tcp: &TcpStream,
        route: &mut OutboundRoute,
    ) -> impl Future<Output = Result<Option<DetectedProtocol>, OutboundError>> {
        classify(self.streams.picker(), &self.preconnector, &self.admission.drain, tcp, route)
    }

    /// Relays a connection until it ends or turns out to be HTTP. `protocol` is `None` if the
    /// application has sent nothing yet.
    async fn proxy_tcp(
        &self,
        tcp: &TcpStream,
        protocol: Option<DetectedProtocol>,
        route: &OutboundRoute,
        access: &mut AccessLogEntry,
    ) -> RemainingWork {
        // boxed, so that the state for connecting is freed afterwards
        let mut open =
            match Box::pin(self.route_and_open(tcp, protocol, route.clone(), access)).await {
                Ok(open) => open,
                Err(remaining) => return remaining,
            };
        let idle = self.admission.limits.idle_timeout.get();
        if open.undetected.is_some()
            && let Some(remaining) =
                Box::pin(wait_for_first_bytes(tcp, &mut open, access, idle)).await
        {
            return remaining;
        }
        access.mark_relaying();
        let _call = self.admission.drain.call_guard();
        let context = RelayContext { meter: &access.meter, readers: open.lease.peer().readers() };
        let end = relay(tcp, &mut open.stream, open.prelude.take(), context, idle).await;
        access.record_relay_end(end, open.lease.peer());
        if end == RelayEnd::Done {
            open.stream.done().await;
        }
        RemainingWork::Nothing
    }

    /// Routes a connection and opens its stream. Returns the remaining work instead if that fails
    /// or the connection turns out to be HTTP.
    async fn route_and_open(
        &self,
        tcp: &TcpStream,
        protocol: Option<DetectedProtocol>,
        mut route: OutboundRoute,
        access: &mut AccessLogEntry,
    ) -> Result<OpenConnection, RemainingWork> {
        tracing::debug!(service = %route, detected = ?protocol, "proxying as TCP");
        let undetected = protocol.is_none().then(|| self.streams.picker().balancer(&route));
        let permit = match self.route(&mut route, access) {
            Ok(permit) => permit,
            Err(failure) => {
                return Err(refuse_unless_http(tcp, undetected.as_deref(), &failure, access).await);
            }
        };
        let detected = ProtocolCell::new_with(protocol);
        let mut opener = TcpOpener::new(tcp, &detected);
        let opened = {
            let open = pin!(self.streams.open_with_retries(&mut opener, &mut route, access));
            match &undetected {
                None => open.await,
                Some(balancer) => open_unless_http(tcp, &detected, balancer, open)
                    .await
                    .ok_or(RemainingWork::Requests)?,
            }
        };
        let undetected = if detected.initialized() { None } else { undetected };
        match opened {
            Ok(OpenedStream { stream, lease, rest }) => {
                access.mark_accepted();
                let prelude = RelayPrelude::new(rest, opener.sent.eof);
                Ok(OpenConnection { stream, lease, prelude, undetected, _permit: permit })
            }
            Err(failure) => {
                Err(refuse_unless_http(tcp, undetected.as_deref(), &failure, access).await)
            }
        }
    }

    /// Points `route` at the backend that the service's route rules choose, if it has any.
    fn route(
        &self,
        route: &mut OutboundRoute,
        access: &mut AccessLogEntry,
    ) -> Result<Option<BackendConnectionPermit>, OutboundError> {
        let Some(table) = self.routing.table_for(route) else {
            return Ok(None);
        };
        if table.has_external_auth() {
            return Err(OutboundError::NeedsAuthorization);
        }
        let permit = table.route_connection(route);
        tracing::debug!(backend = %route, "the route chose a backend");
        access.service = Some((route.service.clone(), route.port.port));
        Ok(permit?)
    }

    /// Accepts connections to `route` on `listener` until the drain begins.
    ///
    /// # Errors
    /// The listener cannot be used on this runtime.
    pub(crate) async fn listen(
        self: Arc<Self>,
        listener: std::net::TcpListener,
        route: OutboundRoute,
    ) -> io::Result<()> {
        let on_accept = |tcp, from, worker: ConnectionSpawner| {
            if let Some(accepted) = self.admit(tcp, from, &route) {
                let span = accepted.access.log_span();
                worker.spawn(
                    Arc::clone(&self).proxy_connection(accepted, route.clone()).in_span(span),
                );
            }
            ControlFlow::Continue(())
        };
        tokio::select! {
            ended = accept_loop(listener, &self.admission, Some(&route), on_accept) => ended,
            never = self.preconnector.keep_connected(route.clone()) => match never {},
        }
    }

    /// Admits a connection to `route`, or resets it and returns `None` if a limit is reached.
    fn admit(
        &self,
        tcp: TcpStream,
        from: SocketAddr,
        route: &OutboundRoute,
    ) -> Option<AcceptedConnection> {
        let service = (route.service.clone(), route.port.port);
        self.admission.admit(tcp, from, Some(self.identity()), Some(service))
    }

    /// Sends the streams for this instance's own endpoint through `ingress` from now on.
    pub(crate) fn attach_ingress(&self, ingress: LocalIngress) {
        self.streams.picker().ingress.get_or_init(|| Arc::new(ingress));
    }

    /// The workload's current identity.
    fn identity(&self) -> SpiffeId {
        self.streams.identity()
    }
}

/// Passes each new connection and its worker to `on_accept`, until that breaks or the drain begins.
/// `route` is `None` for a listener of captured connections.
pub(crate) async fn accept_loop(
    listener: std::net::TcpListener,
    admission: &OutboundAdmission,
    route: Option<&OutboundRoute>,
    mut on_accept: impl FnMut(TcpStream, SocketAddr, ConnectionSpawner) -> ControlFlow<()>,
) -> io::Result<()> {
    let listener = with_tcp_options(listener)?;
    // Otherwise the drain could end just before a new connection takes its guard, and reset it.
    let _accepting = admission.drain.guard();
    let mut queue = AcceptQueue::new(&listener, admission);
    let mut turn: usize = rand::random::<u16>().into();
    while let Some(accepted) = queue.next().await {
        turn += 1;
        let worker = admission.workers.place(turn);
        let adopt = |IncomingConnection { tcp, from, slot }| Ok((worker.adopt(tcp)?, from, slot));
        match accepted.and_then(adopt) {
            Ok((tcp, from, slot)) => {
                let spawner = ConnectionSpawner { worker, is_local: queue.is_local, slot };
                if on_accept(tcp, from, spawner).is_break() {
                    break;
                }
            }
            Err(error) => {
                let listen = listener.local_addr();
                match route {
                    Some(service) => {
                        tracing::warn!(?listen, %service, %error, "cannot accept a connection")
                    }
                    None => intercept::log_accept_error(listen.ok(), &error),
                }
                sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
    Ok(())
}

fn with_tcp_options(listener: std::net::TcpListener) -> io::Result<TcpListener> {
    set_tcp_options(&SockRef::from(&listener), listener.local_addr()?)?;
    TcpListener::from_std(listener)
}

/// What remains to be done with a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RemainingWork {
    /// It has ended.
    Nothing,
    /// Serve it as HTTP. No bytes have been consumed.
    Requests,
}

/// An application connection's open stream.
struct OpenConnection {
    stream: RelayStream,
    /// Counts toward the peer's load.
    lease: StreamLease,
    /// Data read before the relay starts.
    prelude: Option<Box<RelayPrelude>>,
    /// The port's balancer, if the protocol is still undetected.
    undetected: Option<Arc<PortBalancer>>,
    /// Counts toward the route's connection limit.
    _permit: Option<BackendConnectionPermit>,
}

/// The data read from the application so far.
#[derive(Debug, Default)]
struct ReplayBuffer {
    chunks: Vec<Bytes>,
    bytes: usize,
    /// The application has finished sending.
    eof: bool,
    /// The application reset the connection. Earlier data is still delivered, then the relay
    /// propagates the reset.
    reset: bool,
}

impl ReplayBuffer {
    fn add(&mut self, chunk: &Bytes, meter: &ByteMeter) {
        if chunk.is_empty() {
            self.eof = true;
            return;
        }
        meter.add_to_mesh(chunk.len());
        self.bytes += chunk.len();
        self.chunks.push(chunk.clone());
    }
}

/// A stream that the peer accepted. The lease counts toward the peer's load.
struct OpenedStream {
    stream: RelayStream,
    lease: StreamLease,
    /// Application data not yet written because of flow control.
    rest: Vec<Bytes>,
}

/// Opens a stream for a TCP connection.
struct TcpOpener<'a> {
    tcp: &'a TcpStream,
    sent: ReplayBuffer,
    /// No application data is read until the protocol is detected.
    detected: &'a ProtocolCell,
    /// This attempt has read all data from before a reset.
    read_failed: bool,
}

impl<'a> TcpOpener<'a> {
    fn new(tcp: &'a TcpStream, detected: &'a ProtocolCell) -> Self {
        Self { tcp, sent: ReplayBuffer::default(), detected, read_failed: false }
    }

    fn is_http(&self) -> bool {
        self.detected.get() == Some(&DetectedProtocol::Http)
    }
}

impl OptimisticData for TcpOpener<'_> {
    type Writer = DataSendStream;
    type Chunks = Option<Bytes>;

    async fn write(send: &mut DataSendStream, rest: &mut Vec<Bytes>) -> bool {
        send.write_chunks(rest).await.map(|written| drop(rest.drain(..written.chunks))).is_ok()
    }

    async fn read(
        &mut self,
        meter: &ByteMeter,
        wanted: bool,
    ) -> Result<Option<Bytes>, OpenAttemptError> {
        if self.is_http() {
            // leave the bytes for the HTTP server
            return Err(client_gone());
        }
        let Self { tcp, sent, detected, read_failed } = self;
        let room = replay_limit().saturating_sub(sent.bytes);
        let is_detected = detected.initialized();
        let may_read = wanted && is_detected && !sent.eof && !*read_failed && room > 0;
        tokio::select! {
            _ = detected.wait(), if !is_detected => {}
            read = read_tcp_up_to(tcp, room), if may_read => match read {
                Ok(chunk) if !(sent.reset && chunk.is_empty()) => {
                    sent.add(&chunk, meter);
                    return Ok((!sent.eof).then_some(chunk));
                }
                _ if sent.bytes == 0 => return Err(client_gone()),
                _ => (sent.reset, *read_failed) = (true, true),
            },
            // while the peer is not reading, nothing else would notice a TCP reset
            _ = tcp.ready(Interest::ERROR), if !sent.reset => {
                if sent.eof && sent.bytes == 0 {
                    return Err(client_gone());
                }
                // data sent before the reset must still be read
                sent.reset = true;
            }
            else => pending().await,
        }
        Ok(None)
    }

    fn finish_if_complete(&self, send: &mut DataSendStream) {
        if self.sent.eof {
            // fails only if already finished, or if the peer stopped reading
            let _ = send.finish();
        }
    }

    fn is_repeatable(&self) -> bool {
        self.sent.bytes == 0
    }
}

impl StreamOpener for TcpOpener<'_> {
    type Opened = OpenedStream;
    const UDP: bool = false;

    fn stream_protocol(_: Protocol) -> Protocol {
        Protocol::Tcp
    }

    async fn open(
        &mut self,
        halves: StreamHalves,
        lease: StreamLease,
        header: &StreamHeader,
        meter: &ByteMeter,
        attempt: &PendingAttempt<'_>,
    ) -> Result<OpenedStream, OpenAttemptError> {
        let mut stream = RelayStream::new(halves);
        let peer = lease.peer();
        let mut rest = first_frames(peer, header, &self.sent.chunks)?;
        peer.expect_ack();
        self.read_failed = false;
        let reply = if self.is_http() {
            Err(client_gone())
        } else {
            let (send, recv) = stream.halves();
            let reply = pin!(read_frame(recv, MAX_STREAM_HEADER));
            let reply = pin!(poll_when_woken(reply));
            send_until_reply(self, send, &mut rest, reply, meter, attempt).await
        };
        if self.is_http() {
            // the server sees an empty connection
            stream.stop_and_finish(CloseCode::Done);
        }
        check_reply(peer, reply?, self.is_repeatable())?;
        Ok(OpenedStream { stream, lease, rest })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_runtime::{Drain, Workers};

    #[tokio::test]
    async fn accepted_connections_have_nodelay() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let listener = with_tcp_options(listener).unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        assert!(accepted.nodelay().unwrap());
    }

    #[tokio::test]
    async fn a_drain_waits_for_the_connection_being_accepted_and_no_other_is_accepted() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let addr = listener.local_addr().unwrap();
        let _clients = [(); 2].map(|()| std::net::TcpStream::connect(addr).unwrap());
        let (trigger, drain) = Drain::new();
        let mut guards_when_accepting = Vec::new();
        let on_accept = |_, _, _| {
            trigger.begin();
            guards_when_accepting.push(drain.live());
            ControlFlow::Continue(())
        };
        let workers = Arc::new(Workers::on(tokio::runtime::Handle::current(), Default::default()));
        let admission = OutboundAdmission::new(
            &Default::default(),
            &workers,
            drain.clone(),
            Default::default(),
        );
        accept_loop(listener, &admission, None, on_accept).await.unwrap();
        assert_eq!((guards_when_accepting, drain.live()), (vec![1], 0));
    }
}
