//! Binds and starts the listeners of an ingress.

use super::error::SidecarError;
use super::sockets::StartupSockets;
use crate::config::{IngressProtocol, IngressSettings, ListenSpec};
use crate::ingress::{CertificateFiles, HostTable, HostTarget, IngressLimits, IngressPort};
use crate::outbound::{ConnectionProxy, IngressListener};
use crate::routing::OutboundRoute;
use crate::socket_ownership::ListenerTasks;
use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use tokio_rustls::TlsAcceptor;

/// An ingress that has not joined its cluster yet.
pub(super) struct BoundIngress {
    settings: Arc<IngressSettings>,
    certificates: CertificateFiles,
    listeners: Vec<(SocketAddr, TcpListener, Option<TlsAcceptor>)>,
}

impl BoundIngress {
    pub(super) fn bind(
        settings: IngressSettings,
        sockets: &mut StartupSockets,
    ) -> Result<Self, SidecarError> {
        let certificates = CertificateFiles::load(&settings.certificate)?;
        let tls = TlsAcceptor::from(Arc::clone(&certificates.set).server_config()?);
        let ports: BTreeMap<_, _> =
            settings.entries().map(|(kind, it)| (it.listen.addr, kind)).collect();
        let mut listeners = Vec::new();
        for (addr, protocol) in ports {
            let listener =
                sockets.tcp("the ingress", protocol.flag(), format!("ingress {addr}"), addr)?;
            listeners.push((
                addr,
                listener,
                (protocol != IngressProtocol::Http).then(|| tls.clone()),
            ));
        }
        Ok(Self { settings: Arc::new(settings), certificates, listeners })
    }

    /// Returns the certificates, which the caller keeps current.
    pub(super) fn start(
        self,
        proxy: &Arc<ConnectionProxy>,
        runtime: &ListenerTasks,
        route: impl Fn(&ListenSpec) -> OutboundRoute,
    ) -> CertificateFiles {
        let limits = IngressLimits::new(&self.settings);
        for (addr, socket, tls) in self.listeners {
            let entries = self.settings.entries().filter(|(_, spec)| spec.listen.addr == addr);
            let hosts = HostTable::new(entries.map(|(protocol, spec)| {
                (spec.host.as_ref(), HostTarget { protocol, route: route(&spec.listen) })
            }));
            let (settings, limits) = (Arc::clone(&self.settings), limits.clone());
            let port = Arc::new(IngressPort { settings, limits, hosts, tls });
            let listener = Arc::new(IngressListener { proxy: Arc::clone(proxy), port });
            runtime.spawn(format!("ingress {addr}"), listener.listen(socket));
        }
        self.certificates
    }
}

/// Checks that the certificates of an ingress are usable.
///
/// # Errors
/// The first that is not.
pub fn check_certificates(settings: &IngressSettings) -> Result<(), SidecarError> {
    Ok(CertificateFiles::load(&settings.certificate).map(drop)?)
}
