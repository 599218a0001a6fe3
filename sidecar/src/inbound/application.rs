//! Connections to the local application: its addresses and the source address to use.

mod backend_tls;
mod client_source;
mod closed_ports;
mod ingress_backend;
mod named_host;
mod outside_servers;
mod socket;
mod source_port;
mod upstream;

use crate::backend_dialer::MeshDialer;
use crate::config::{ServeSpec, SidecarConfig};
use arc_swap::ArcSwap;
pub(crate) use backend_tls::BackendTlsClient;
use causeway_capture::INBOUND_PORT;
use causeway_http::AppConnectionPool;
use causeway_model::ingress::BackendEntry;
use causeway_model::{PortKey, ServiceName, Transport};
use causeway_wire::CloseCode;
use causeway_wire::data::StreamHeader;
use client_source::ClientSourceDialer;
use closed_ports::ClosedApplicationPorts;
pub(crate) use closed_ports::ClosedPortGuard;
use ingress_backend::IngressBackend;
use outside_servers::connect_any;
use rustc_hash::FxHashMap;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use upstream::{AppUpstream, OwnAddresses, is_localhost};

/// The upstream of each served port.
type AppUpstreams = FxHashMap<(ServiceName, PortKey), Arc<AppUpstream>>;

/// The ports to which an ingress connects itself.
type IngressBackends = FxHashMap<(ServiceName, u16), Arc<IngressBackend>>;

/// What requests must have in common to share a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct AppPoolKey {
    pub(crate) addr: SocketAddr,
    /// Changes with the TLS settings, or the addresses behind a name.
    generation: u64,
    pub(crate) users: ConnectionUsers,
}

/// Whose requests a connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ConnectionUsers {
    /// Those on one worker, from the client at this address if the application's side sees it.
    Shared(Option<IpAddr>, usize),
    /// Those of the connection on which a client has logged in.
    Pinned(u64),
}

impl AppPoolKey {
    /// For the connections of one caller without a sidecar.
    pub(crate) fn unshared(addr: SocketAddr) -> Self {
        Self { addr, generation: 0, users: ConnectionUsers::Pinned(0) }
    }
}

/// Where a request goes.
pub(crate) struct RequestTarget {
    pub(crate) key: AppPoolKey,
    /// Whether it is a backend of an ingress, instead of the application.
    pub(crate) is_backend: bool,
    pub(crate) tls: Option<Arc<BackendTlsClient>>,
}

/// Connects to the application. Clones share state.
#[derive(Clone, Debug)]
pub(crate) struct AppConnector {
    own: Arc<OwnAddresses>,
    client_source: Arc<ClientSourceDialer>,
    upstreams: Arc<ArcSwap<AppUpstreams>>,
    backends: Arc<ArcSwap<IngressBackends>>,
    /// Pooled HTTP connections.
    pool: AppConnectionPool<AppPoolKey>,
    pub(crate) closed_ports: ClosedApplicationPorts,
    /// Whether clients are told about those. They can name only pods and members.
    pub(crate) reports_closed_ports: bool,
    /// When a connection for the mesh last began, or a long one ended.
    pub(crate) last_connection_change: watch::Sender<Option<Instant>>,
}

/// Why there is no connection to the application.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AppConnectError {
    /// The workload does not serve the port.
    #[error("this sidecar does not serve port {port} of {service}: check its serve entries")]
    NotServed { service: ServiceName, port: PortKey },
    /// The application could not be reached.
    #[error("the application at {addr} {what}; check that it is running and listening there")]
    Unreachable { addr: String, what: String, code: CloseCode },
}

impl AppConnectError {
    /// The code sent to the peer.
    pub(crate) fn code(&self) -> CloseCode {
        match self {
            Self::NotServed { .. } => CloseCode::PortUnknown,
            Self::Unreachable { code, .. } => *code,
        }
    }
}

impl AppConnector {
    /// Creates a connector for the configured ports.
    pub(crate) fn new(config: &SidecarConfig) -> Self {
        let app = Self {
            own: Arc::new(OwnAddresses::new(config)),
            client_source: Arc::new(ClientSourceDialer::new(config.capture.vip_range)),
            upstreams: Arc::default(),
            backends: Arc::default(),
            pool: AppConnectionPool::default(),
            closed_ports: ClosedApplicationPorts::default(),
            reports_closed_ports: config.instance.is_some() || config.member.is_some(),
            last_connection_change: watch::Sender::default(),
        };
        app.set_served(config, &config.serve);
        app
    }

    /// Replaces the served ports with `specs`. For a port assigned by a controller, the application
    /// may listen on any local address that `inbound.loopback` does not hide.
    pub(crate) fn set_served(&self, config: &SidecarConfig, specs: &[ServeSpec]) {
        let before = self.upstreams.load();
        let upstream = |spec: &ServeSpec| {
            let key = (spec.service.clone(), spec.port.key());
            let new = self.own.served(config, spec);
            // reuse the entry, so that waiters on its refusals keep working
            let known = before.get(&key).filter(|known| known.addr == new.addr).cloned();
            (key, known.unwrap_or_else(|| Arc::new(new)))
        };
        self.upstreams.store(Arc::new(specs.iter().map(upstream).collect()));
    }

    /// Replaces the backends to which an ingress connects itself.
    pub(crate) fn set_backends(
        &self,
        all: &BTreeMap<(ServiceName, u16), BackendEntry>,
        through_mesh: &dyn Fn(&BackendEntry) -> MeshDialer,
    ) {
        let before = self.backends.load();
        let backends = all.iter().map(|(key, entry)| {
            let backend = match before.get(key) {
                Some(known) if known.entry == *entry => Arc::clone(known),
                known => {
                    IngressBackend::new(entry.clone(), known.map(|it| &**it), through_mesh).into()
                }
            };
            (key.clone(), backend)
        });
        self.backends.store(Arc::new(backends.collect()));
    }

    fn backend(&self, service: &ServiceName, port: u16) -> Option<Arc<IngressBackend>> {
        self.backends.load().get(&(service.clone(), port)).cloned()
    }

    /// Chooses a server for a connection, if the port is a backend of an ingress.
    pub(crate) fn pick_server(&self, service: &ServiceName, port: u16) -> Option<SocketAddr> {
        self.backend(service, port)?.pick(None)
    }

    /// Chooses where a request of `users` to `port` of `service` goes. A `session` keeps its
    /// server, and `client` is the one for which an ingress calls.
    pub(crate) fn request_target(
        &self,
        (service, port): (&ServiceName, u16),
        mut users: ConnectionUsers,
        session: Option<u64>,
        client: Option<IpAddr>,
    ) -> Option<RequestTarget> {
        if let Some(own) = self.find(service, PortKey::tcp(port)) {
            // a login lasts as long as its connection
            let is_shared = matches!(users, ConnectionUsers::Shared(..));
            let generation = match &own.host {
                Some(host) if is_shared => host.generation(),
                _ => 0,
            };
            let key = AppPoolKey { addr: own.addr, generation, users };
            return Some(RequestTarget { key, is_backend: false, tls: None });
        }
        let backend = self.backend(service, port)?;
        if let ConnectionUsers::Shared(address, _) = &mut users
            && backend.is_meshed()
        {
            // the server's sidecar judges a connection by its client
            *address = client;
        }
        let generation = backend.tls.as_ref().map_or(0, |tls| tls.id);
        let key = AppPoolKey { addr: backend.pick(session)?, generation, users };
        Some(RequestTarget { key, is_backend: true, tls: backend.tls.clone() })
    }

    /// Connects to that `server` of the backend in `header`, or else to another, within `limit`.
    pub(crate) async fn dial_server(
        &self,
        header: &StreamHeader,
        server: SocketAddr,
        limit: Duration,
    ) -> Result<TcpStream, AppConnectError> {
        let connect = async {
            match self.backend(&header.service, header.port) {
                Some(backend) => backend.connect(server, header.client).await,
                None if server.ip().is_unspecified() => Err(ErrorKind::NotFound.into()),
                None => connect_any(vec![server]).await,
            }
        };
        Self::dial(&AppUpstream::at_own(server), connect, limit).await
    }

    /// Makes the health checks watch the listeners closely for a while.
    pub(super) fn record_connection_change(&self) {
        self.last_connection_change.send_replace(Some(Instant::now()));
    }

    /// Notified when the application refuses a connection for TCP `port` of `service`; `None` if
    /// that is not served.
    pub(crate) fn refusal_notify(&self, service: &ServiceName, port: u16) -> Option<Arc<Notify>> {
        self.find(service, PortKey::tcp(port)).map(|upstream| Arc::clone(&upstream.refused))
    }

    /// Connects like [`dial_from`](Self::dial_from), without reporting a refusal.
    ///
    /// # Errors
    /// The system error, or [`ErrorKind::NotFound`] if the port is not served.
    pub(crate) async fn probe(&self, service: &ServiceName, port: u16) -> io::Result<TcpStream> {
        match self.find(service, PortKey::tcp(port)) {
            Some(upstream) => upstream.connect(&self.client_source, &[]).await,
            None => Err(ErrorKind::NotFound.into()),
        }
    }

    /// The application's address for TCP `port` of `service`.
    pub(crate) fn addr(&self, service: &ServiceName, port: u16) -> Option<SocketAddr> {
        self.find(service, PortKey::tcp(port)).map(|upstream| upstream.addr)
    }

    /// The application's address, followed by the fallback addresses.
    pub(crate) fn addrs(&self, service: &ServiceName, port: u16) -> Vec<SocketAddr> {
        self.find(service, PortKey::tcp(port)).map(|upstream| upstream.addrs()).unwrap_or_default()
    }

    /// The services whose application refused the last connection and still does not listen, with
    /// its address.
    pub(crate) fn refusing(
        &self,
        is_listening: impl Fn(SocketAddr) -> bool,
    ) -> Vec<(ServiceName, SocketAddr)> {
        let mut found = Vec::new();
        for ((service, port), upstream) in self.upstreams.load().iter() {
            if !upstream.is_refusing() {
                continue;
            }
            // passive health checks notice a new listener without connecting
            if self.addrs(service, port.port).into_iter().any(&is_listening) {
                upstream.set_refusing(false);
            } else {
                found.push((service.clone(), upstream.addr));
            }
        }
        found.sort();
        found
    }

    /// Says what to do if `addr` refuses connections because of `inbound.loopback`.
    pub(crate) fn hidden_port_remedy(&self, addr: SocketAddr) -> Option<String> {
        let upstreams = self.upstreams.load();
        let mut at_addr = upstreams.values().filter(|upstream| upstream.addr == addr);
        at_addr.find_map(|upstream| upstream.hidden_error()).map(|error| error.to_string())
    }

    /// The pool of HTTP connections.
    pub(crate) fn pool(&self) -> &AppConnectionPool<AppPoolKey> {
        &self.pool
    }

    fn find(&self, service: &ServiceName, port: PortKey) -> Option<Arc<AppUpstream>> {
        if service.is_workload_ports() {
            let is_open = port.transport == Transport::Tcp && port.port != INBOUND_PORT;
            return is_open.then(|| Arc::new(self.own.port(port.port)));
        }
        self.upstreams.load().get(&(service.clone(), port)).cloned()
    }

    fn served(
        &self,
        service: &ServiceName,
        port: PortKey,
    ) -> Result<Arc<AppUpstream>, AppConnectError> {
        self.find(service, port)
            .ok_or_else(|| AppConnectError::NotServed { service: service.clone(), port })
    }

    /// Opens a UDP socket to the application for one flow.
    pub(crate) fn connect_udp(
        &self,
        service: &ServiceName,
        port: u16,
    ) -> Result<UdpSocket, AppConnectError> {
        let upstream = self.served(service, PortKey::udp(port))?;
        upstream.connect_udp().map_err(|cause| AppConnectError::Unreachable {
            addr: upstream.label(),
            what: format!("cannot be reached over UDP: {cause}"),
            code: CloseCode::UpstreamUnreachable,
        })
    }

    /// Connects to the application for `port` of `service`, within `limit`.
    /// Where possible, it sees one of `sources`, the addresses of the client.
    pub(crate) async fn dial_from(
        &self,
        service: &ServiceName,
        port: u16,
        sources: &[IpAddr],
        limit: Duration,
    ) -> Result<TcpStream, AppConnectError> {
        self.record_connection_change();
        let upstream = self.served(service, PortKey::tcp(port))?;
        Self::dial(&upstream, upstream.connect(&self.client_source, sources), limit).await
    }

    /// Connects to `to`, an address of this host, as the client at `sources` would without capture.
    pub(crate) async fn dial_own(
        &self,
        to: SocketAddr,
        sources: &[IpAddr],
        limit: Duration,
    ) -> Result<TcpStream, AppConnectError> {
        let addr = SocketAddr::new(to.ip().to_canonical(), to.port());
        if is_localhost(addr.ip()) || addr.port() == INBOUND_PORT {
            let what = "is not open to other hosts".to_owned();
            return Err(AppConnectError::Unreachable {
                addr: addr.to_string(),
                what,
                code: CloseCode::PortUnknown,
            });
        }
        let upstream = AppUpstream::at_own(addr);
        Self::dial(&upstream, upstream.connect(&self.client_source, sources), limit).await
    }

    async fn dial(
        upstream: &AppUpstream,
        connect: impl Future<Output = io::Result<TcpStream>>,
        limit: Duration,
    ) -> Result<TcpStream, AppConnectError> {
        let error =
            |what, code| AppConnectError::Unreachable { addr: upstream.label(), what, code };
        tracing::debug!(addr = upstream.label(), "connecting to the application");
        match timeout(limit, connect).await {
            Ok(Ok(tcp)) => Ok(tcp),
            Ok(Err(cause)) => {
                let code = match cause.kind() {
                    ErrorKind::ConnectionRefused => {
                        upstream.refused.notify_one();
                        CloseCode::UpstreamRefused
                    }
                    ErrorKind::TimedOut => CloseCode::UpstreamTimeout,
                    _ => CloseCode::UpstreamUnreachable,
                };
                Err(error(format!("cannot be reached: {cause}"), code))
            }
            Err(_) => Err(error(
                format!("did not accept the connection within {limit:?}"),
                CloseCode::UpstreamTimeout,
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    const LONG: Duration = Duration::from_secs(10);

    fn app(serve: &str) -> AppConnector {
        let text = format!("state-dir = \"/s\"\nserve = \"{serve}\"");
        AppConnector::new(
            &SidecarConfig::from_toml(Path::new("x"), &text, Default::default()).unwrap(),
        )
    }

    #[tokio::test]
    async fn the_application_does_not_see_localhost() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let app = app(&format!("pay.shop:80={}", listener.local_addr().unwrap()));
        let service = "pay.shop".parse().unwrap();
        let _open = app.dial_from(&service, 80, &[], LONG).await.unwrap();
        assert_eq!(listener.accept().await.unwrap().1.ip().to_string(), "127.0.0.6");
        let error = app.dial_from(&service, 81, &[], LONG).await.unwrap_err();
        assert_eq!(error.code(), CloseCode::PortUnknown);
        assert!(error.to_string().contains("does not serve port 81 of pay.shop"), "{error}");
    }

    /// A workload at 127.0.0.61 to which `target` is assigned as port 80 of `pay.shop`.
    fn assigned(target: u16, inbound: &str) -> AppConnector {
        let text = format!("state-dir = \"/s\"\noverlay = \"127.0.0.61:0\"\n[inbound]\n{inbound}");
        let config = SidecarConfig::from_toml(Path::new("x"), &text, Default::default());
        let config = config.unwrap();
        let app = AppConnector::new(&config);
        app.set_served(&config, &[format!("pay.shop:80=127.0.0.1:{target}").parse().unwrap()]);
        app
    }

    #[tokio::test]
    async fn a_port_on_loopback_is_exposed_only_as_configured() {
        let service: ServiceName = "pay.shop".parse().unwrap();
        let any_port = ServiceName::workload_ports("shop".parse().unwrap());
        for ip in ["127.0.0.1", "::1", "127.0.0.61", "0.0.0.0", "::"] {
            let Ok(listener) = std::net::TcpListener::bind((ip, 0)) else { continue };
            let port = listener.local_addr().unwrap().port();
            let is_public = !["127.0.0.1", "::1"].contains(&ip);
            let excepted = format!("loopback = \"hide\"\nloopback-ports = [{port}]");
            for (inbound, is_exposed) in
                [("", true), ("loopback = \"hide\"", is_public), (&excepted, true)]
            {
                let app = assigned(port, inbound);
                let dialed = app.dial_from(&service, 80, &[], LONG).await;
                let is_listed = app
                    .addrs(&service, 80)
                    .into_iter()
                    .any(|addr| crate::host_ports::is_listening(addr, Transport::Tcp));
                let results = [dialed.is_ok(), app.probe(&service, 80).await.is_ok(), is_listed];
                assert_eq!(results, [is_exposed; 3], "{ip} {inbound}");
                assert!(
                    dialed.err().is_none_or(|error| error.to_string().contains("loopback-ports"))
                );
                assert_eq!(app.dial_from(&any_port, port, &[], LONG).await.is_ok(), is_public);
                app.dial_own(([127, 0, 0, 1], port).into(), &[], LONG).await.unwrap_err();
            }
        }
    }

    #[tokio::test]
    async fn an_application_that_does_not_listen_refuses() {
        let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let app = app(&format!("pay.shop:80={closed}"));
        let error = app.dial_from(&"pay.shop".parse().unwrap(), 80, &[], LONG).await.unwrap_err();
        assert_eq!(error.code(), CloseCode::UpstreamRefused);
        assert!(error.to_string().contains(&closed.to_string()), "{error}");
    }
}
