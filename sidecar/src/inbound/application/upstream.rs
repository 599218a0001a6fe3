//! The addresses at which the application may listen for one port, in the order they are tried.

use super::client_source::ClientSourceDialer;
use super::named_host::NamedHost;
use super::outside_servers::connect_any;
use super::socket::connect_to;
use crate::config::{LoopbackExposure, ServeSpec, SidecarConfig};
use crate::host_ports::is_listening;
use crate::peer::own_addresses;
use crate::udp;
use causeway_capture::has_local_route;
use causeway_model::Transport;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Once};
use tokio::net::TcpStream;
use tokio::sync::Notify;

const LOCALHOST_V4: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const LOCALHOST_V6: IpAddr = IpAddr::V6(Ipv6Addr::LOCALHOST);

/// Whether a connection to `ip` reaches an application that is bound to `localhost`.
pub(super) fn is_localhost(ip: IpAddr) -> bool {
    ip == LOCALHOST_V4 || ip == LOCALHOST_V6 || ip.is_unspecified()
}

/// What to do if `addr` refuses connections because the application is bound to `localhost`.
fn loopback_only_remedy(addr: SocketAddr) -> Option<String> {
    let port = addr.port();
    let listens = |ip| is_listening(SocketAddr::new(ip, port), Transport::Tcp);
    (!is_localhost(addr.ip()) && (listens(LOCALHOST_V4) || listens(LOCALHOST_V6))).then(|| {
        format!(
            "port {port} is bound only to loopback: bind it to all addresses, or add it to \
             inbound.loopback-ports"
        )
    })
}

/// The addresses at which other hosts reach this workload.
#[derive(Debug)]
pub(super) struct OwnAddresses {
    ips: Vec<IpAddr>,
    /// The source of IPv4 connections to them that do not keep the client's address.
    delivery_source: Option<IpAddr>,
}

impl OwnAddresses {
    pub(super) fn new(config: &SidecarConfig) -> Self {
        let ips = own_addresses(config.overlay, &[]).into_iter().map(|addr| addr.ip());
        Self {
            ips: ips.filter(|ip| !is_localhost(*ip)).collect(),
            delivery_source: config.delivery_source_for((LOCALHOST_V4, 0).into()),
        }
    }

    /// The upstream for `port` of these addresses.
    pub(super) fn port(&self, port: u16) -> AppUpstream {
        // without an address, this one still reaches applications that listen on all addresses
        let first = self.ips.first().copied().unwrap_or(Ipv4Addr::new(127, 0, 0, 6).into());
        AppUpstream {
            from: if first.is_ipv4() { self.delivery_source } else { None },
            fallback_ips: self.ips.iter().skip(1).copied().collect(),
            own_ips: self.ips.clone(),
            ..AppUpstream::at_own(SocketAddr::new(first, port))
        }
    }

    /// The upstream for a configured or assigned port.
    pub(super) fn served(&self, config: &SidecarConfig, spec: &ServeSpec) -> AppUpstream {
        let ip = spec.upstream.ip();
        let port = spec.upstream.port();
        let is_assigned = is_localhost(ip) && !config.serve.contains(spec);
        let hides = config.inbound.loopback == LoopbackExposure::Hide
            && !config.inbound.loopback_ports.contains(&port);
        if is_assigned && hides {
            return AppUpstream { hidden_warning: Some(Once::new()), ..self.port(port) };
        }
        let own = self.ips.iter().copied();
        AppUpstream {
            host: spec.host.clone().map(NamedHost::new),
            from: config.delivery_source_for(spec.upstream),
            fallback_ips: match is_assigned {
                true => [LOCALHOST_V6].into_iter().chain(own.clone()).collect(),
                false => Vec::new(),
            },
            own_ips: own.filter(|own| is_localhost(ip) || *own == ip).collect(),
            ..AppUpstream::at_own(spec.upstream)
        }
    }
}

/// One port of the application.
#[derive(Debug)]
pub(super) struct AppUpstream {
    pub(super) addr: SocketAddr,
    /// If set, this name is resolved for each connection instead.
    pub(super) host: Option<Arc<NamedHost>>,
    from: Option<IpAddr>,
    /// Other local addresses on which it may listen.
    fallback_ips: Vec<IpAddr>,
    /// The addresses to try first for a connection that keeps the client's address.
    own_ips: Vec<IpAddr>,
    /// Set if `inbound.loopback` hides the port on loopback.
    hidden_warning: Option<Once>,
    /// Notified when the application refuses a connection.
    pub(super) refused: Arc<Notify>,
    is_refusing: AtomicBool,
}

impl AppUpstream {
    /// Exactly `addr`, an address of this host.
    pub(super) fn at_own(addr: SocketAddr) -> Self {
        Self {
            addr,
            host: None,
            from: None,
            fallback_ips: Vec::new(),
            own_ips: vec![addr.ip()],
            hidden_warning: None,
            refused: Arc::default(),
            is_refusing: AtomicBool::default(),
        }
    }

    /// The address, followed by the fallback addresses.
    pub(super) fn addrs(&self) -> Vec<SocketAddr> {
        if self.host.is_some() {
            return Vec::new();
        }
        [self.addr].into_iter().chain(self.fallback_ips.iter().map(|ip| self.at(*ip))).collect()
    }

    /// Its address or name, for messages.
    pub(super) fn label(&self) -> String {
        self.host.as_ref().map_or_else(|| self.addr.to_string(), |host| host.name.to_string())
    }

    fn at(&self, ip: IpAddr) -> SocketAddr {
        SocketAddr::new(ip, self.addr.port())
    }

    /// Whether the application refused the last connection.
    pub(super) fn is_refusing(&self) -> bool {
        self.is_refusing.load(Relaxed)
    }

    pub(super) fn set_refusing(&self, is_refusing: bool) {
        self.is_refusing.store(is_refusing, Relaxed);
    }

    pub(super) fn connect_udp(&self) -> io::Result<UdpSocket> {
        // a reply to a loopback source would come from 127.0.0.1 instead of the workload's address
        let from = if self.hidden_warning.is_none() { self.from } else { None };
        udp::connect(self.addr, from)
    }

    /// Connects, from one of `sources` if possible, and remembers whether the application refused.
    pub(super) async fn connect(
        &self,
        dialer: &ClientSourceDialer,
        sources: &[IpAddr],
    ) -> io::Result<TcpStream> {
        if let Some(host) = &self.host {
            return Box::pin(async { connect_any(host.resolve().await?).await }).await;
        }
        if let Some(tcp) = self.connect_from(dialer, sources).await {
            self.set_refusing(false);
            return Ok(tcp);
        }
        let result = self.connect_with_fallback().await;
        self.set_refusing(
            matches!(&result, Err(error) if error.kind() == ErrorKind::ConnectionRefused),
        );
        result
    }

    async fn connect_from(
        &self,
        dialer: &ClientSourceDialer,
        sources: &[IpAddr],
    ) -> Option<TcpStream> {
        if dialer.range.contains(*sources.first()?) {
            return Box::pin(self.connect_from_vip(sources)).await;
        }
        for ip in &self.own_ips {
            if let Some(tcp) = dialer.connect(self.at(*ip), sources).await {
                return Some(tcp);
            }
        }
        None
    }

    /// Virtual addresses are local, so only an application on this host can reply to one.
    async fn connect_from_vip(&self, vips: &[IpAddr]) -> Option<TcpStream> {
        for addr in self.addrs() {
            let vip = *vips.iter().find(|vip| vip.is_ipv4() == addr.is_ipv4())?;
            let is_local = addr.ip().is_loopback() || self.own_ips.contains(&addr.ip());
            if is_local
                && has_local_route((vip, 0).into())
                && let Ok(tcp) = connect_to(addr, Some(vip)).await
            {
                return Some(tcp);
            }
        }
        None
    }

    async fn connect_with_fallback(&self) -> io::Result<TcpStream> {
        let refused = match connect_to(self.addr, self.from).await {
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => error,
            other => return other,
        };
        for ip in &self.fallback_ips {
            let addr = self.at(*ip);
            match connect_to(addr, None).await {
                Ok(tcp) => return Ok(tcp),
                Err(error) => tracing::debug!(%addr, %error, "cannot use a fallback address"),
            }
        }
        Err(self.hidden_error().unwrap_or(refused))
    }

    /// The error for a port that only `inbound.loopback` keeps closed.
    pub(super) fn hidden_error(&self) -> Option<io::Error> {
        let warning = self.hidden_warning.as_ref()?;
        let remedy = loopback_only_remedy(self.addr)?;
        warning.call_once(|| tracing::warn!("{remedy}"));
        Some(io::Error::new(ErrorKind::ConnectionRefused, remedy))
    }
}
