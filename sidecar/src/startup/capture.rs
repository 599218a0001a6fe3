//! Starts traffic capture and DNS: first the sockets, which may be inherited, then their servers.

use super::control::ControlDiscovery;
use super::error::{SidecarError, system_error};
use super::sockets::StartupSockets;
use crate::config::SidecarConfig;
use crate::egress::{EgressControl, ResolvedHosts};
use crate::names::{ActiveName, MeshNameResolver, NameTable, ServiceDirectory, WARM_QUEUE_LEN};
use crate::outbound::{
    ApplicationPorts, FlowRoutes, Interceptor, KubernetesIps, MeshHandle, OutboundAdmission,
    OutboundComponents, Preconnector, UdpAliasTable, UdpListener, VipListeners, VipSockets,
};
use crate::routing::OutboundRoute;
use crate::socket_ownership::{ListenerTasks, SocketOwnership};
use crate::udp::{self, FlowSource};
use causeway_capture::{
    CaptureMode, CaptureSocketError, CapturedUdpSockets, bind_translated, bind_transparent,
};
use causeway_control::saved_egress_policies;
use causeway_runtime::{Metrics, bind_error};
use causeway_wire::control::MAX_SUBSCRIPTIONS;
use futures_util::FutureExt;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Subscriptions reserved for `listen` entries.
const SPARE_SUBSCRIPTIONS: usize = 256;

/// The sockets for capture and DNS.
pub(super) struct CaptureSockets {
    tcp: Vec<TcpListener>,
    udp: Vec<UdpSocket>,
    dns: causeway_dns::DnsSockets,
    vips: VipSockets,
}

/// Capture and DNS while the sidecar joins. Traffic outside the mesh is served; the rest waits for
/// [`serve`](Self::serve).
pub(super) struct CaptureServices {
    interceptor: Arc<Interceptor>,
    pub(super) egress: Arc<EgressControl>,
    udp: Vec<UdpSocket>,
    pub(super) resolver: MeshNameResolver,
    /// The metrics of the DNS server, if there is one.
    pub(super) dns_metrics: Option<causeway_dns::DnsMetrics>,
    vips: VipSockets,
}

impl CaptureSockets {
    /// Inherits or binds the sockets that `config` needs.
    ///
    /// # Errors
    /// An address cannot be bound, or a privilege is missing.
    pub(super) fn open(
        config: &SidecarConfig,
        sockets: &mut StartupSockets,
    ) -> Result<Self, SidecarError> {
        let spec = &config.capture;
        let mut tcp = Vec::new();
        let mut transparent = Vec::new();
        let mut refused = None;
        for addr in spec.outbound_addresses() {
            tcp.push(sockets.tcp(
                "captured connections",
                "--outbound-port",
                format!("captured {addr}"),
                addr,
            )?);
            if spec.capture_udp {
                let bind = || bind_transparent(addr).map_err(bind_failed);
                transparent.extend(if_permitted(
                    sockets.udp(format!("captured {addr}/udp"), addr, bind),
                    &mut refused,
                )?);
            } else if spec.dns_kubernetes.is_some() {
                transparent.extend(translated_udp(addr, sockets));
            }
        }
        if let Some(error) = refused {
            tracing::warn!(
                %error,
                "UDP to mesh services is not captured, only TCP and DNS; set capture-udp = false \
                 to silence this warning"
            );
        }
        let mut dns = causeway_dns::DnsSockets { udp: Vec::new(), tcp: Vec::new() };
        for addr in spec.dns_addresses() {
            let listener = sockets.tcp("DNS", "--dns-listen", format!("dns {addr}"), addr)?;
            // if the system chose the port, UDP must use the same one
            let bound =
                listener.local_addr().map_err(system_error("cannot read a listener's address"))?;
            let socket = sockets.udp(format!("dns {addr}/udp"), bound, || udp::bind(bound));
            dns.udp.push(socket.map_err(|source| bind_error("DNS", "--dns-listen", addr, source))?);
            dns.tcp.push(listener);
        }
        let vips = match spec.capture {
            CaptureMode::Vip => {
                let served =
                    config.serve.iter().map(|serve| (serve.upstream, serve.port.key().transport));
                let application = ApplicationPorts::new(served.collect());
                VipSockets::new(sockets.inherit(), sockets.handover_set(), application)
            }
            CaptureMode::Redirect | CaptureMode::Listen => VipSockets::default(),
        };
        Ok(Self { tcp, udp: transparent, dns, vips })
    }

    /// Starts serving DNS and accepting connections on the first worker.
    ///
    /// # Errors
    /// The DNS settings are invalid.
    pub(super) fn begin(
        self,
        config: &SidecarConfig,
        admission: &OutboundAdmission,
        runtime: &ListenerTasks,
        all: &Metrics,
    ) -> Result<CaptureServices, SidecarError> {
        let Self { tcp, udp, dns, vips } = self;
        let spec = &config.capture;
        let mut resolver = MeshNameResolver::default();
        // only captured connections are judged by their names
        let state_dir = match spec.capture {
            CaptureMode::Redirect => config.state_dir.as_deref(),
            _ => None,
        };
        resolver.hosts = ResolvedHosts::with_system_search_list(state_dir);
        let mut egress = EgressControl::new(spec.outside, resolver.hosts.clone());
        let dns_metrics = (!dns.udp.is_empty()).then(causeway_dns::DnsMetrics::default);
        let kubernetes_ips = match dns_metrics.clone() {
            None => None,
            Some(metrics) => {
                all.registry(|registry| metrics.register(registry));
                let lookup = super::dns::start(dns, spec, resolver.clone(), runtime, metrics)?;
                egress.cluster_dns = Some(lookup.clone());
                Some(KubernetesIps::new(lookup, resolver.addresses()))
            }
        };
        let registry = super::addresses::registry(config);
        let egress = Arc::new(egress);
        egress.policies.send_replace(config.state_dir.as_deref().and_then(saved_egress_policies));
        let interceptor = Arc::new(Interceptor::new(
            admission.clone(),
            Arc::clone(&egress),
            spec.vip_range,
            kubernetes_ips,
            registry,
        ));
        for listener in tcp {
            runtime.spawn("captured connections", Arc::clone(&interceptor).listen(listener));
        }
        Ok(CaptureServices { interceptor, egress, udp, resolver, dns_metrics, vips })
    }
}

/// The socket for the UDP of a pod, whose sidecar has no capabilities.
fn translated_udp(loopback: SocketAddr, sockets: &mut StartupSockets) -> Option<UdpSocket> {
    let addr = match loopback {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, loopback.port()).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, loopback.port()).into(),
    };
    let warn = |error: &io::Error| {
        tracing::warn!(
            %error,
            "cannot capture UDP on {addr}, so datagrams to virtual IPs are not delivered: check \
             that the port is free, and that the node runs Linux 6.4 or later"
        );
    };
    sockets
        .udp(format!("captured {addr}/udp"), addr, || bind_translated(addr))
        .inspect_err(warn)
        .ok()
}

fn bind_failed(error: CaptureSocketError) -> io::Error {
    let kind = match error {
        CaptureSocketError::NotTransparent { .. } => ErrorKind::PermissionDenied,
        _ => ErrorKind::Other,
    };
    io::Error::new(kind, error)
}

/// Returns `None` if the process lacks the privilege for UDP capture, which TCP and DNS do not
/// need. Stores the first such error in `refused`.
fn if_permitted(
    socket: io::Result<UdpSocket>,
    refused: &mut Option<io::Error>,
) -> Result<Option<UdpSocket>, SidecarError> {
    match socket {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            refused.get_or_insert(error);
            Ok(None)
        }
        socket => socket.map(Some).map_err(system_error(
            "cannot capture UDP; set capture-udp = false to capture TCP only",
        )),
    }
}

/// How many of the services that were used before a restart are connected at startup.
const RECENT_PRECONNECTS: usize = 16;

impl CaptureServices {
    /// Starts serving mesh traffic as well.
    pub(super) fn serve(
        self,
        config: &SidecarConfig,
        discovery: Arc<ControlDiscovery>,
        outbound: &OutboundComponents,
        runtime: &ListenerTasks,
    ) {
        let ListenerTasks { data, tasks, ownership } = runtime;
        let spec = &config.capture;
        if spec.capture == CaptureMode::Listen {
            return;
        }
        let (warm, warmed) = mpsc::channel(WARM_QUEUE_LEN);
        let control = discovery.control().clone();
        let remembered = discovery.control().cached_vips();
        let recent =
            remembered.iter().rev().take(outbound.preconnector.available().min(RECENT_PRECONNECTS));
        for (name, _) in recent {
            let subscribed = ServiceDirectory::subscribe(&*discovery, name);
            let connected =
                Arc::clone(&outbound.preconnector).reconnect(name.service.clone(), subscribed);
            tasks.spawn_on(data, "recent service", connected);
        }
        let names = NameTable::new(discovery, MAX_SUBSCRIPTIONS - SPARE_SUBSCRIPTIONS, warm);
        tasks.spawn_on(data, "warm names", warm_up(Arc::clone(&outbound.preconnector), warmed));
        if spec.capture == CaptureMode::Vip {
            let listeners = VipListeners::new(
                outbound,
                runtime.clone(),
                spec.families(),
                spec.vip_range,
                self.vips,
            );
            let listeners = Arc::new(listeners);
            names.set_observer(Arc::clone(&listeners) as _);
            names.restore(remembered);
            let inherit = listeners.inherit(Arc::clone(&names));
            tasks.spawn(
                "inherited names",
                tasks.token().run_until_cancelled_owned(inherit).map(drop),
            );
        }
        tasks.spawn("names", Arc::clone(&names).run_refresh(tasks.token()));
        self.resolver.set_table(&names);
        let mesh = Arc::new(MeshHandle {
            outbound: Arc::clone(&outbound.connections),
            names,
            control,
            vip_range: spec.vip_range,
            udp_aliases: UdpAliasTable::default(),
        });
        self.interceptor.set_mesh(Arc::clone(&mesh));
        if !spec.capture_udp
            && !self.udp.is_empty()
            && let Some(state_dir) = config.state_dir.clone()
        {
            let capture = capture_restricted_udp(Arc::clone(&mesh), state_dir, ownership.clone());
            tasks.spawn(
                "restricted UDP",
                tasks.token().run_until_cancelled_owned(capture).map(drop),
            );
        }
        for socket in self.udp {
            let mesh = Arc::clone(&mesh);
            let ownership = ownership.clone();
            let flows = Arc::clone(&outbound.flows);
            runtime.spawn("captured datagrams", async move {
                let source = FlowSource::transparent(socket)?;
                UdpListener::new(&flows, source, FlowRoutes::ByAddress(mesh))
                    .run(ownership.released())
                    .await;
                Ok(())
            });
        }
    }
}

/// Maintains the kernel's set while this process owns the sockets.
async fn capture_restricted_udp(
    mesh: Arc<MeshHandle>,
    state_dir: PathBuf,
    ownership: SocketOwnership,
) {
    if !ownership.acquired(&CancellationToken::new()).await {
        return;
    }
    let kernel = match CapturedUdpSockets::resume(&state_dir) {
        Ok(kernel) => kernel,
        Err(error) => return tracing::debug!(%error, "UDP to ClusterIPs will not be captured"),
    };
    tokio::select! {
        () = mesh.udp_aliases.follow(mesh.control.addresses().restricted_udp(), kernel) => {}
        () = ownership.released() => {}
    }
}

/// Preconnects to services as their names are resolved.
async fn warm_up(preconnector: Arc<Preconnector>, mut names: mpsc::Receiver<Arc<ActiveName>>) {
    while let Some(name) = names.recv().await {
        let port = name.ports().and_then(|ports| ports.iter().next());
        if let Some(port) = port {
            preconnector.preconnect(&OutboundRoute::to(&name, port.key()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::SocketAddr;

    #[test]
    fn without_the_privilege_only_datagrams_are_not_captured() {
        let addr: SocketAddr = "127.0.0.1:15001".parse().unwrap();
        let source = || io::Error::from_raw_os_error(libc::EPERM);
        let denied =
            |addr| bind_failed(CaptureSocketError::NotTransparent { addr, source: source() });
        let mut refused = None;
        for addr in [addr, "[::1]:15001".parse().unwrap()] {
            assert!(if_permitted(Err(denied(addr)), &mut refused).unwrap().is_none());
        }
        assert!(refused.take().is_some_and(|first| first.to_string().contains("127.0.0.1:15001")));
        assert!(
            if_permitted(Err(bind_failed(CaptureSocketError::InUse { addr })), &mut refused)
                .is_err()
        );
    }
}
