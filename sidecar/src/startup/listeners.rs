//! Binds the sockets of the `listen` entries.

use super::error::{SidecarError, system_error};
use super::sockets::StartupSockets;
use crate::config::{ListenSpec, SidecarConfig};
use crate::udp;
use causeway_runtime::bind_error;
use std::net::{SocketAddr, TcpListener, UdpSocket};

/// The sockets of the `listen` entries.
#[derive(Default)]
pub(super) struct ConfiguredListeners {
    pub(super) tcp: Vec<(ListenSpec, TcpListener)>,
    pub(super) udp: Vec<(ListenSpec, UdpSocket)>,
    /// The bound address of each entry, in configuration order.
    pub(super) addrs: Vec<(ListenSpec, SocketAddr)>,
}

/// Inherits or binds the socket of each `listen` entry.
pub(super) fn bind_listeners(
    config: &SidecarConfig,
    sockets: &mut StartupSockets,
) -> Result<ConfiguredListeners, SidecarError> {
    let mut listeners = ConfiguredListeners::default();
    for spec in &config.listen {
        let (name, addr) = (format!("listen {spec}"), spec.addr);
        let bound = if spec.udp {
            let socket = sockets.udp(name, addr, || udp::bind(addr));
            let socket =
                socket.map_err(|source| bind_error("a service", "--listen", addr, source))?;
            let bound = socket.local_addr();
            listeners.udp.push((spec.clone(), socket));
            bound
        } else {
            let listener = sockets.tcp("a service", "--listen", name, addr)?;
            let bound = listener.local_addr();
            listeners.tcp.push((spec.clone(), listener));
            bound
        };
        listeners
            .addrs
            .push((spec.clone(), bound.map_err(system_error("cannot read a listener's address"))?));
    }
    Ok(listeners)
}
