//! Listeners on virtual addresses for `--capture vip`: one per port and IP family of each name in
//! use.

mod application_ports;
mod sockets;

pub(crate) use application_ports::ApplicationPorts;
pub(crate) use sockets::{InheritedVipSockets, VIP_SOCKET_PREFIX, VipSockets};

use crate::config::IpFamilies;
use crate::names::{ActiveName, NameObserver, NameTable};
use crate::outbound::{
    ConnectionProxy, ConnectionSpawner, FlowProxy, OutboundComponents, accept_loop,
};
use crate::routing::OutboundRoute;
use crate::socket_ownership::ListenerTasks;
use application_ports::ListenAddr;
use causeway_model::{PortKey, Transport, Vip, VipName, VipRange};
use causeway_runtime::InSpan;
use causeway_wire::view::ServiceView;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use sockets::HandoverRegistration;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::ops::ControlFlow;
use std::sync::{Arc, Weak};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The listeners of one name. Dropping them closes them.
#[derive(Default)]
struct NameListeners {
    ports: FxHashMap<ListenAddr, VipListener>,
    /// The last bind error that was logged.
    last_error: Option<String>,
    /// The service view for which all ports were bound.
    bound_view: Option<Arc<ServiceView>>,
}

/// A listener. Dropping it closes it.
struct VipListener {
    _stop: DropGuard,
    _resources: ListenerResources,
}

/// Resources that a listener holds besides its socket.
struct ListenerResources {
    _handover: Option<HandoverRegistration>,
    /// Permits from the descriptor budget.
    _descriptors: Option<OwnedSemaphorePermit>,
}

/// The listeners on virtual addresses.
pub(crate) struct VipListeners {
    outbound: Arc<ConnectionProxy>,
    flows: Arc<FlowProxy>,
    runtime: ListenerTasks,
    families: IpFamilies,
    range: VipRange,
    sockets: VipSockets,
    open: Mutex<FxHashMap<VipName, NameListeners>>,
}

impl VipListeners {
    /// The listeners start accepting once this process owns the sockets. They reuse inherited
    /// `sockets` where possible.
    pub(crate) fn new(
        OutboundComponents { connections, flows, .. }: &OutboundComponents,
        runtime: ListenerTasks,
        families: IpFamilies,
        range: VipRange,
        sockets: VipSockets,
    ) -> Self {
        let outbound = Arc::clone(connections);
        let flows = Arc::clone(flows);
        Self { outbound, flows, runtime, families, range, sockets, open: Mutex::default() }
    }

    /// Claims listeners of the previous process whose names came into use after its state was
    /// saved.
    ///
    /// Listeners whose name cannot be found are closed. Their clients are refused and resolve the
    /// name again.
    pub(crate) async fn inherit(self: Arc<Self>, names: Arc<NameTable>) {
        let inherited = self.sockets.inherited();
        self.claim(&names).await;
        inherited.completed().await;
        self.claim(&names).await;
        inherited.close();
    }

    async fn claim(&self, names: &NameTable) {
        let unclaimed = self.sockets.inherited().unclaimed();
        let vips: BTreeSet<Vip> =
            unclaimed.iter().filter_map(|addr| self.range.vip(addr.ip())).collect();
        for vip in vips {
            match names.by_vip(vip).await {
                // the name may already be in use without these listeners
                Ok(name) => self.name_in_use(&name),
                Err(error) => {
                    tracing::warn!(
                        vip = %self.range.v4(vip), %error,
                        "cannot listen on a virtual address inherited from the previous process"
                    );
                }
            }
        }
    }
}

impl NameObserver for VipListeners {
    /// Opens and closes listeners to match the ports of `name`.
    ///
    /// While a port cannot be bound, DNS withholds the address, because an application with a
    /// wildcard listener would connect to itself. A name without offers keeps its listeners, so
    /// that they can report why connections fail.
    fn name_in_use(&self, name: &Arc<ActiveName>) {
        if self.outbound.admission.drain.is_draining() {
            return;
        }
        let view = name.view.borrow().clone();
        let mut open = self.open.lock();
        let listeners = open.entry(name.name.clone()).or_default();
        let same = matches!(
            (&listeners.bound_view, &view),
            (Some(listeners), Some(view)) if Arc::ptr_eq(listeners, view)
        );
        if same {
            return;
        }
        let Some(wanted_addrs) = self.wanted_addrs(name) else { return };
        let error =
            self.listen_on(wanted_addrs, listeners, name).err().map(|error| error.to_string());
        listeners.bound_view = if error.is_none() { view } else { None };
        if let Some(why) = error.as_ref().filter(|why| listeners.last_error.as_ref() != Some(why)) {
            tracing::warn!(
                name = %name.name, why,
                "cannot listen on a virtual address; DNS queries for its name fail until this is \
                 fixed"
            );
        }
        listeners.last_error.clone_from(&error);
        name.set_unavailable_reason(error);
    }

    fn name_evicted(&self, name: &VipName) {
        self.open.lock().remove(name);
    }
}

impl VipListeners {
    /// The addresses to listen on for `name`; `None` while no cluster offers it.
    fn wanted_addrs(&self, name: &ActiveName) -> Option<Vec<ListenAddr>> {
        let ips = [
            (self.families.v4, IpAddr::from(self.range.v4(name.vip))),
            (self.families.v6, name.vip.v6().into()),
        ];
        let addrs_of = |port: PortKey| {
            let used = ips.iter().filter(|(on, _)| *on);
            used.map(move |(_, ip)| (SocketAddr::new(*ip, port.port), port.transport))
        };
        let ports = name.ports()?;
        Some(ports.iter().flat_map(|port| addrs_of(port.key())).collect())
    }

    /// Listens on as many of `wanted` as possible and closes all others.
    ///
    /// # Errors
    /// The first error encountered.
    fn listen_on(
        &self,
        mut wanted_addrs: Vec<ListenAddr>,
        listeners: &mut NameListeners,
        name: &Arc<ActiveName>,
    ) -> io::Result<()> {
        listeners.ports.retain(|listen_addr, _| wanted_addrs.contains(listen_addr));
        wanted_addrs.retain(|listen_addr| !listeners.ports.contains_key(listen_addr));
        let needed = |transport| self.sockets.descriptors(transport);
        // all or nothing: an unusable name must not take descriptors from connections
        let descriptors = wanted_addrs.iter().map(|(_, transport)| needed(*transport)).sum();
        let mut descriptors = self
            .outbound
            .admission
            .descriptors
            .try_acquire_many(descriptors)
            .map_err(io::Error::other)?;
        let mut result = Ok(());
        for listen_addr in wanted_addrs {
            let own = descriptors.split(needed(listen_addr.1) as usize);
            match self.listen(listen_addr, name, own) {
                Ok(listening) => drop(listeners.ports.insert(listen_addr, listening)),
                Err(error) => result = result.and(Err(error)),
            }
        }
        result
    }

    fn listen(
        &self,
        listen_addr: ListenAddr,
        name: &Arc<ActiveName>,
        descriptors: Option<OwnedSemaphorePermit>,
    ) -> io::Result<VipListener> {
        let (addr, transport) = listen_addr;
        let held = |handover| ListenerResources { _handover: handover, _descriptors: descriptors };
        if transport == Transport::Udp {
            let (socket, handover) = self.sockets.udp(addr, name.is_requested())?;
            let route = OutboundRoute::to(name, PortKey::udp(addr.port()));
            Ok(self.spawn(
                format!("vip {addr}/udp"),
                held(handover),
                Arc::clone(&self.flows).listen(socket, route, self.runtime.ownership.clone()),
            ))
        } else {
            let (listener, handover) = self.sockets.tcp(addr, name.is_requested())?;
            // the table owns the name; its listeners close when it is evicted
            let outbound = Arc::clone(&self.outbound);
            let name = Arc::downgrade(name);
            Ok(self.spawn(
                format!("vip {addr}"),
                held(handover),
                serve(outbound, listener, addr, name),
            ))
        }
    }

    /// Runs `work` once this process owns the sockets, until the returned value is dropped.
    fn spawn(
        &self,
        name: String,
        resources: ListenerResources,
        work: impl Future<Output = io::Result<()>> + Send + 'static,
    ) -> VipListener {
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let ownership = self.runtime.ownership.clone();
        self.runtime.tasks.spawn_on(&self.runtime.data, name, async move {
            if !ownership.acquired(&stopped).await {
                return Ok(());
            }
            tokio::select! {
                () = stopped.cancelled() => Ok(()),
                ended = work => ended,
            }
        });
        VipListener { _stop: stop.drop_guard(), _resources: resources }
    }
}

async fn serve(
    outbound: Arc<ConnectionProxy>,
    listener: TcpListener,
    addr: SocketAddr,
    name: Weak<ActiveName>,
) -> io::Result<()> {
    let on_accept = |tcp, from, worker: ConnectionSpawner| {
        let Some(name) = name.upgrade() else { return ControlFlow::Break(()) };
        let route = OutboundRoute::to(&name, PortKey::tcp(addr.port()));
        if let Some(mut accepted) = outbound.admit(tcp, from, &route) {
            accepted.access.dst_addr = Some(addr);
            let span = accepted.access.log_span();
            worker.spawn(Arc::clone(&outbound).proxy_connection(accepted, route).in_span(span));
        }
        ControlFlow::Continue(())
    };
    accept_loop(listener, &outbound.admission, None, on_accept).await
}
