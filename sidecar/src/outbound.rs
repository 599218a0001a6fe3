//! The outbound proxy: forwards the application's connections to services.
//!
//! If a service is unreachable, the application gets a TCP reset and the access log records why.

mod attempts;
mod connect;
mod endpoint_selection;
mod late_detection;
mod open_stream;
mod pool;
mod unresponsive_cluster;

pub(crate) use connect::PeerConnector;
pub(crate) use open_stream::{
    OpenAttemptError, StreamHalves, StreamOpener, check_reply, client_gone, connection_lost,
    is_retryable_refusal, wait_suspect,
};
pub(crate) use pool::PeerPool;

use crate::access_log::AccessLogEntry;
use crate::candidates::CandidateSelector;
use crate::http_proxy::connection;
use crate::http_proxy::protocol_detection::{self, DETECTION_TIMEOUT, DetectedProtocol};
use crate::intercept::OutboundAdmission;
use crate::load_balancing::{LoadBalancers, PortBalancer};
use crate::membership::ServiceWatch;
use crate::names::ActiveName;
use crate::outbound_error::OutboundError;
use crate::peer::StreamLease;
use crate::relay::{RelayEnd, RelayPrelude, RelayStream, relay, reset_tcp};
use crate::routing::{BackendConnectionPermit, OutboundRouting};
use crate::udp::FlowLimits;
use crate::wake_filter::poll_when_woken;
use causeway_identity::SvidSource;
use causeway_model::{PortKey, ServiceName};
use late_detection::ProtocolCell;
use open_stream::{OpenedStream, ReplayBuffer, TcpOpener};
use socket2::SockRef;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::sleep;

/// Delay after a failed accept, which is usually caused by a lack of descriptors.
pub(crate) const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// State shared by all outbound connections.
pub(crate) struct OutboundProxy {
    pub(crate) pool: PeerPool,
    pub(crate) selector: CandidateSelector,
    pub(crate) balancers: Arc<LoadBalancers>,
    /// Route rules for requests and connections.
    pub(crate) routing: Arc<OutboundRouting>,
    pub(crate) svid: SvidSource,
    /// Limits and metrics, shared with intercepted connections.
    pub(crate) admission: OutboundAdmission,
    /// Whether any gateway is reachable.
    pub(crate) gateway_alive: watch::Receiver<bool>,
    /// Limits on UDP flows.
    pub(crate) flows: FlowLimits,
}

/// Sets `TCP_NODELAY`, which accepted connections inherit. Writes are already whole messages, so
/// batching only adds delay.
pub(crate) fn with_nodelay(listener: std::net::TcpListener) -> io::Result<TcpListener> {
    SockRef::from(&listener).set_tcp_nodelay(true)?;
    TcpListener::from_std(listener)
}

/// An admitted application connection, with its permit and access log entry.
pub(crate) struct AcceptedConnection {
    pub(crate) tcp: TcpStream,
    /// Boxed, because it is moved several times.
    pub(crate) access: Box<AccessLogEntry>,
    pub(crate) permit: OwnedSemaphorePermit,
}

impl AcceptedConnection {
    /// Logs `failure` and resets the connection.
    pub(crate) fn refuse(mut self, failure: &OutboundError) {
        self.access.record_failure(failure.reason(), failure);
        reset_tcp(&self.tcp);
    }
}

/// The destination of a connection, with the service's current view.
#[derive(Clone)]
pub(crate) struct OutboundRoute {
    /// The service.
    pub(crate) service: ServiceName,
    /// The port of the service.
    pub(crate) port: PortKey,
    pub(crate) view: ServiceWatch,
}

impl OutboundRoute {
    /// The route to `port` of `name`.
    pub(crate) fn to(name: &ActiveName, port: PortKey) -> Self {
        Self { service: name.name.service.clone(), port, view: name.view.clone() }
    }
}

impl fmt::Display for OutboundRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.service, self.port)
    }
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

impl OutboundProxy {
    /// Accepts connections on `listener` until the drain begins.
    ///
    /// # Errors
    /// The listener cannot be used on this runtime.
    pub(crate) async fn listen(
        self: Arc<Self>,
        listener: std::net::TcpListener,
        route: OutboundRoute,
    ) -> io::Result<()> {
        let listener = with_nodelay(listener)?;
        let mut draining = pin!(self.admission.drain.started());
        loop {
            let accepted = tokio::select! {
                () = &mut draining => return Ok(()),
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((tcp, from)) => {
                    if let Some(taken) = self.admit(tcp, from, &route) {
                        tokio::spawn(Box::pin(Arc::clone(&self).run(taken, route.clone())));
                    }
                }
                Err(error) => {
                    tracing::warn!(
                        listen = ?listener.local_addr(), service = %route, %error,
                        "cannot accept a connection"
                    );
                    sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }

    /// Admits a connection to `route`, or resets it and returns `None` if a limit is reached.
    pub(crate) fn admit(
        &self,
        tcp: TcpStream,
        from: SocketAddr,
        route: &OutboundRoute,
    ) -> Option<AcceptedConnection> {
        let service = (route.service.clone(), route.port.port);
        self.admission.admit(tcp, from, Some(self.svid.current().id().clone()), Some(service))
    }

    /// Proxies one connection until it ends.
    pub(crate) async fn run(
        self: Arc<Self>,
        accepted: AcceptedConnection,
        mut route: OutboundRoute,
    ) {
        let AcceptedConnection { tcp, mut access, permit } = accepted;
        access.service = Some((route.service.clone(), route.port.port));
        let protocol = match protocol_detection::from_port(&route) {
            Some(protocol) => Ok(Some(protocol)),
            None => tokio::select! {
                () = self.admission.force_close.cancelled() => return reset_tcp(&tcp),
                protocol = Box::pin(
                    protocol_detection::detect(&self, &tcp, &mut route)
                ) => protocol,
            },
        };
        let remaining = match protocol {
            Ok(Some(DetectedProtocol::Http)) => RemainingWork::Requests,
            Ok(protocol) => {
                let force_close = pin!(self.admission.force_close.cancelled());
                tokio::select! {
                    biased;
                    () = poll_when_woken(force_close) => return reset_tcp(&tcp),
                    remaining = self.proxy_tcp(&tcp, protocol, &route, &mut access) => remaining,
                }
            }
            Err(failure) => return AcceptedConnection { tcp, access, permit }.refuse(&failure),
        };
        if remaining == RemainingWork::Requests {
            access.mark_http_connection();
            if let Some(refusal) =
                Box::pin(connection::serve(&self, tcp, &route, access.src_addr)).await
            {
                access.record_bad_request(&refusal);
            }
        }
        drop(permit);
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
            match Box::pin(self.open_tcp_stream(tcp, protocol, route.clone(), access)).await {
                Ok(open) => open,
                Err(remaining) => return remaining,
            };
        let idle = self.admission.limits.idle_timeout.get();
        if open.undetected.is_some()
            && let Some(remaining) =
                Box::pin(late_detection::wait_for_first_bytes(tcp, &mut open, access, idle)).await
        {
            return remaining;
        }
        access.start_pair_metrics();
        let ends = (&access.meter, &open.lease.peer().readers);
        let end = relay(tcp, &mut open.stream, open.prelude.take(), ends, idle).await;
        access.record_relay_end(end, open.lease.peer());
        if end == RelayEnd::Done {
            open.stream.done().await;
        }
        RemainingWork::Nothing
    }

    /// Opens a stream for a connection. Returns the remaining work instead if it fails or turns out
    /// to be HTTP.
    async fn open_tcp_stream(
        &self,
        tcp: &TcpStream,
        protocol: Option<DetectedProtocol>,
        mut route: OutboundRoute,
        access: &mut AccessLogEntry,
    ) -> Result<OpenConnection, RemainingWork> {
        let undetected =
            protocol.is_none().then(|| self.balancers.for_port(&route.service, route.port));
        let mut permit = None;
        if let Some(table) = self.routing.table(&route.service, route.port.port) {
            let led = table.route_connection(&mut route);
            access.service = Some((route.service.clone(), route.port.port));
            match led {
                Ok(connected) => permit = connected,
                Err(closed) => {
                    return Err(late_detection::refuse(
                        tcp,
                        undetected.as_deref(),
                        &closed.into(),
                        access,
                    )
                    .await);
                }
            }
        }
        let (mut sent, detected) = (ReplayBuffer::default(), ProtocolCell::new_with(protocol));
        let mut opening = TcpOpener { tcp, sent: &mut sent, detected: &detected };
        let reached = late_detection::unless_http(
            tcp,
            &detected,
            self.open_with_retries(&mut opening, &mut route, access),
        )
        .await;
        let Some(reached) = reached else {
            // the port is not server-first, so restore the detection timeout
            undetected.iter().for_each(|balancer| {
                balancer.set_detection_timeout(balancer.detection_timeout().max(DETECTION_TIMEOUT))
            });
            return Err(RemainingWork::Requests);
        };
        let undetected = undetected.filter(|_| !detected.initialized());
        match reached {
            Ok(OpenedStream { stream, lease, rest }) => {
                access.mark_accepted();
                let prelude = RelayPrelude::new(rest, sent.eof);
                Ok(OpenConnection { stream, lease, prelude, undetected, _permit: permit })
            }
            Err(failure) => {
                Err(late_detection::refuse(tcp, undetected.as_deref(), &failure, access).await)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_is_accepted_is_sent_without_delay() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let listener = with_nodelay(listener).unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        assert!(accepted.nodelay().unwrap());
    }
}
