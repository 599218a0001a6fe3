//! Binds the sockets of the `listen` entries.

use super::error::SidecarError;
use super::ingress::BoundIngress;
use super::sockets::StartupSockets;
use crate::config::{ListenSpec, SidecarConfig};
use crate::udp;
use causeway_runtime::bind_error;
use std::net::{TcpListener, UdpSocket};

/// The sockets of the `listen` entries.
#[derive(Default)]
pub(super) struct ConfiguredListeners {
    pub(super) tcp: Vec<(ListenSpec, TcpListener)>,
    pub(super) udp: Vec<(ListenSpec, UdpSocket)>,
    pub(super) ingress: Option<BoundIngress>,
}

/// Inherits or binds the socket of each `listen` entry.
pub(super) fn bind_listeners(
    config: &SidecarConfig,
    sockets: &mut StartupSockets,
) -> Result<ConfiguredListeners, SidecarError> {
    let mut listeners = ConfiguredListeners::default();
    for spec in &config.listen {
        let name = format!("listen {spec}");
        let addr = spec.addr;
        if spec.udp {
            let socket = sockets.udp(name, addr, || udp::bind(addr));
            let socket =
                socket.map_err(|source| bind_error("a service", "--listen", addr, source))?;
            listeners.udp.push((spec.clone(), socket));
        } else {
            let listener = sockets.tcp("a service", "--listen", name, addr)?;
            listeners.tcp.push((spec.clone(), listener));
        }
    }
    Ok(listeners)
}
