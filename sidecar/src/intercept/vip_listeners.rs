//! Listeners on virtual addresses for `--capture vip`: one per port and IP family of each name in
//! use.

mod application_ports;
mod sockets;

pub(crate) use application_ports::ApplicationPorts;
pub(crate) use sockets::{InheritedVipSockets, VIP_SOCKET_PREFIX, VipSockets};

use super::accept;
use crate::config::IpFamilies;
use crate::names::{ActiveName, NameObserver, NameTable};
use crate::outbound::{OutboundProxy, OutboundRoute};
use crate::socket_ownership::SocketOwnership;
use crate::udp::{FlowRoutes, FlowSource, UdpListener};
use causeway_model::{PortKey, Protocol, Vip, VipName};
use causeway_runtime::Tasks;
use causeway_wire::view::ServiceView;
use rustc_hash::FxHashMap;
use sockets::HandoverRegistration;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::{CancellationToken, DropGuard};

const LOG_TARGET: &str = "causeway_sidecar::captured::vips";

/// An address, and whether it is for UDP.
pub(crate) type ListenAddr = (SocketAddr, bool);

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
    outbound: Arc<OutboundProxy>,
    tasks: Tasks,
    /// The runtime that proxies connections.
    data: Handle,
    ownership: SocketOwnership,
    families: IpFamilies,
    sockets: VipSockets,
    open: Mutex<FxHashMap<VipName, NameListeners>>,
}

impl VipListeners {
    /// The listeners start accepting once this process owns the sockets. They reuse inherited
    /// `sockets` where possible.
    pub(crate) fn new(
        outbound: Arc<OutboundProxy>,
        (tasks, data, ownership): (Tasks, Handle, SocketOwnership),
        families: IpFamilies,
        sockets: VipSockets,
    ) -> Self {
        Self { outbound, tasks, data, ownership, families, sockets, open: Mutex::default() }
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
            unclaimed.iter().filter_map(|addr| Vip::from_ip(addr.ip())).collect();
        for vip in vips {
            match names.by_vip(vip).await {
                // the name may already be in use without these listeners
                Ok(name) => self.name_in_use(&name),
                Err(error) => {
                    tracing::warn!(
                        target: LOG_TARGET, vip = %vip.v4(), %error,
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
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let of = open.entry(name.name.clone()).or_default();
        let same =
            matches!((&of.bound_view, &view), (Some(of), Some(view)) if Arc::ptr_eq(of, view));
        if same {
            return;
        }
        let Some(wanted_addrs) = self.wanted_addrs(name) else { return };
        let hindrance = self.listen_on(wanted_addrs, of, name).err().map(|error| error.to_string());
        of.bound_view = view.filter(|_| hindrance.is_none());
        if let Some(why) = hindrance.as_ref().filter(|why| of.last_error.as_ref() != Some(why)) {
            tracing::warn!(
                target: LOG_TARGET, name = %name.name, why,
                "cannot listen on a virtual address; DNS queries for its name fail until this is \
                 fixed"
            );
        }
        of.last_error.clone_from(&hindrance);
        name.set_unavailable_reason(hindrance);
    }

    fn name_evicted(&self, name: &VipName) {
        self.open.lock().unwrap_or_else(PoisonError::into_inner).remove(name);
    }
}

impl VipListeners {
    /// The addresses to listen on for `name`; `None` while no cluster offers it.
    fn wanted_addrs(&self, name: &ActiveName) -> Option<Vec<ListenAddr>> {
        let ips = [
            (self.families.v4, IpAddr::from(name.vip.v4())),
            (self.families.v6, name.vip.v6().into()),
        ];
        let places = |port: u16, udp: bool| {
            let used = ips.iter().filter(|(on, _)| *on);
            used.map(move |(_, ip)| (SocketAddr::new(*ip, port), udp))
        };
        let ports = name.ports()?;
        Some(
            ports
                .iter()
                .flat_map(|port| places(port.port, port.protocol == Protocol::Udp))
                .collect(),
        )
    }

    /// Listens on as many of `wanted` as possible and closes all others.
    ///
    /// # Errors
    /// The first error encountered.
    fn listen_on(
        &self,
        mut wanted_addrs: Vec<ListenAddr>,
        of: &mut NameListeners,
        name: &Arc<ActiveName>,
    ) -> io::Result<()> {
        of.ports.retain(|listen_addr, _| wanted_addrs.contains(listen_addr));
        wanted_addrs.retain(|listen_addr| !of.ports.contains_key(listen_addr));
        let takes = |udp: bool| self.sockets.descriptors(udp);
        // all or nothing: an unusable name must not take descriptors from connections
        let descriptors = wanted_addrs.iter().map(|(_, udp)| takes(*udp)).sum();
        let mut descriptors = self
            .outbound
            .admission
            .descriptors
            .try_acquire_many(descriptors)
            .map_err(io::Error::other)?;
        let mut result = Ok(());
        for listen_addr in wanted_addrs {
            let own = descriptors.split(takes(listen_addr.1) as usize);
            match self.listen(listen_addr, name, own) {
                Ok(listening) => drop(of.ports.insert(listen_addr, listening)),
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
        let (addr, udp) = listen_addr;
        let held = |handover| ListenerResources { _handover: handover, _descriptors: descriptors };
        if udp {
            let (socket, handover) = self.sockets.udp(addr, name.is_requested())?;
            Ok(self.spawn(
                format!("vip {addr}/udp"),
                held(handover),
                self.serve_udp(socket, addr, name),
            ))
        } else {
            let (listener, handover) = self.sockets.tcp(addr, name.is_requested())?;
            // the table owns the name; its listeners close when it is evicted
            let (outbound, name) = (Arc::clone(&self.outbound), Arc::downgrade(name));
            Ok(self.spawn(
                format!("vip {addr}"),
                held(handover),
                serve(outbound, listener, addr, name),
            ))
        }
    }

    fn serve_udp(
        &self,
        socket: UdpSocket,
        addr: SocketAddr,
        name: &Arc<ActiveName>,
    ) -> impl Future<Output = io::Result<()>> + Send + 'static {
        let (outbound, route) =
            (Arc::clone(&self.outbound), OutboundRoute::to(name, PortKey::udp(addr.port())));
        let ownership = self.ownership.clone();
        async move {
            let flows =
                UdpListener::new(&outbound, FlowSource::port(socket)?, FlowRoutes::One(route));
            flows.run(ownership.released()).await;
            Ok(())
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
        let (stopped, ownership) = (stop.clone(), self.ownership.clone());
        self.tasks.spawn_on(&self.data, name, async move {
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
    outbound: Arc<OutboundProxy>,
    listener: TcpListener,
    addr: SocketAddr,
    name: Weak<ActiveName>,
) -> io::Result<()> {
    let listener = crate::outbound::with_nodelay(listener)?;
    let mut draining = std::pin::pin!(outbound.admission.drain.started());
    loop {
        tokio::select! {
            () = &mut draining => return Ok(()),
            (tcp, from) = accept(&listener) => {
                let Some(name) = name.upgrade() else { return Ok(()) };
                let route = OutboundRoute::to(&name, PortKey::tcp(addr.port()));
                let Some(mut accepted) = outbound.admit(tcp, from, &route) else { continue };
                accepted.access.dst_addr = Some(addr);
                tokio::spawn(Box::pin(Arc::clone(&outbound).run(accepted, route)));
            }
        }
    }
}
