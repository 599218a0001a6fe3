//! Binds and starts the listeners of an ingress.

use super::error::SidecarError;
use super::sockets::StartupSockets;
use crate::config::{IngressSettings, ListenSpec};
use crate::ingress::{
    CertificateFiles, HostTable, HostTarget, IngressLimits, IngressPort, SharedTls,
};
use crate::outbound::{ConnectionProxy, IngressListener};
use crate::relay::reset_tcp;
use crate::routing::OutboundRoute;
use crate::socket_ownership::ListenerTasks;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

/// How long clients wait for an ingress that is joining its cluster.
const JOIN_GRACE: Duration = Duration::from_secs(3);

/// An ingress that has not joined its cluster yet.
pub(super) struct BoundIngress {
    pub(super) settings: Arc<IngressSettings>,
    pub(super) limits: IngressLimits,
    pub(super) tls: SharedTls,
    certificates: CertificateFiles,
    listeners: Vec<(SocketAddr, TcpListener, Option<SharedTls>)>,
}

impl BoundIngress {
    pub(super) fn bind(
        settings: IngressSettings,
        sockets: &mut StartupSockets,
    ) -> Result<Self, SidecarError> {
        let certificates = CertificateFiles::load(&settings)?;
        let tls = Arc::clone(&certificates.tls);
        let ports: BTreeMap<_, _> =
            settings.entries().map(|(kind, spec)| (spec.listen.addr, kind)).collect();
        let mut listeners = Vec::new();
        for (addr, protocol) in ports {
            let listener =
                sockets.tcp("the ingress", protocol.flag(), format!("ingress {addr}"), addr)?;
            listeners.push((addr, listener, protocol.has_tls().then(|| tls.clone())));
        }
        Ok(Self {
            limits: IngressLimits::new(&settings),
            tls,
            settings: Arc::new(settings),
            certificates,
            listeners,
        })
    }

    /// Resets the clients' connections if joining takes long, so that they try another address.
    pub(super) async fn refuse_clients_during<T>(&self, joining: impl Future<Output = T>) -> T {
        tokio::select! {
            joined = Box::pin(joining) => joined,
            never = self.refuse_clients() => match never {},
        }
    }

    async fn refuse_clients(&self) -> ! {
        tokio::time::sleep(JOIN_GRACE).await;
        let refuse = async |socket: &TcpListener| {
            let listener = tokio::net::TcpListener::from_std(socket.try_clone()?)?;
            while let Ok((tcp, _)) = listener.accept().await {
                reset_tcp(&tcp);
            }
            std::io::Result::Ok(())
        };
        join_all(self.listeners.iter().map(|(_, socket, _)| refuse(socket))).await;
        std::future::pending().await
    }

    /// Returns the certificates, which the caller keeps current, and the routes of the entries.
    pub(super) fn start(
        self,
        proxy: &Arc<ConnectionProxy>,
        runtime: &ListenerTasks,
        route: impl Fn(&ListenSpec) -> OutboundRoute,
    ) -> (CertificateFiles, Vec<OutboundRoute>) {
        let mut routes = Vec::new();
        for (addr, socket, tls) in self.listeners {
            let entries = self.settings.entries().filter(|(_, spec)| spec.listen.addr == addr);
            let hosts = HostTable::new(entries.map(|(protocol, spec)| {
                (
                    spec.host.as_ref(),
                    HostTarget { protocol, route: route(&spec.listen), assigned: None },
                )
            }));
            routes.extend(hosts.targets().map(|target| target.route.clone()));
            let settings = Arc::clone(&self.settings);
            let limits = self.limits.clone();
            let port =
                Arc::new(IngressPort { settings, limits, hosts: Arc::new(hosts).into(), tls });
            let listener = Arc::new(IngressListener { proxy: Arc::clone(proxy), port });
            runtime.spawn(format!("ingress {addr}"), listener.listen(socket));
        }
        (self.certificates, routes)
    }
}

/// Checks that the certificates of an ingress are usable.
///
/// # Errors
/// The first that is not.
pub fn check_certificates(settings: &IngressSettings) -> Result<(), SidecarError> {
    Ok(CertificateFiles::load(settings).map(drop)?)
}
