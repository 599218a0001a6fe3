//! Makes the kernel refuse connections to the closed ports of pods and members, and leave those to
//! silent members unanswered.
//!
//! A client with a list of hosts, such as libpq, tries the next one only if `connect` fails.

use crate::config::SidecarConfig;
use crate::names::ServiceWatch;
use crate::socket_ownership::SocketOwnership;
use causeway_capture::{CaptureMode, ClosedSet, ClosedSockets, SilentAddress};
use causeway_control::ControlClient;
use causeway_model::{Health, Transport, Vip, VipRange};
use causeway_wire::view::{EndpointView, ServiceView};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Keeps the kernel's set up to date. Clones share state.
#[derive(Clone)]
pub(super) struct ClosedSocketUpdater(Arc<Mutex<ClosedSocketState>>);

struct ClosedSocketState {
    /// Set once this process owns the sockets. Two writers would lose each other's entries.
    kernel: Option<ConnectFilterSets>,
    ownership: SocketOwnership,
    state_dir: PathBuf,
    range: VipRange,
    /// `None` without gateways. Nothing is closed then, because nobody would report an opening.
    pods: Option<BTreeSet<SocketAddr>>,
    /// By subscription, because one name can have two for a moment.
    members: BTreeMap<u64, (Vip, MemberOutage)>,
    next_id: u64,
}

struct ConnectFilterSets {
    closed: ClosedSockets,
    silent: ClosedSet<SilentAddress>,
}

/// Why `connect` to a member would not succeed without the mesh.
#[derive(PartialEq)]
enum MemberOutage {
    /// Its sidecar or its cluster may respond again.
    Silent,
    /// Its sidecar takes no new calls.
    Draining,
    /// It has no sidecar that this one may call, so all of these TCP ports are closed.
    Absent(Vec<u16>),
    /// Its application does not listen there.
    ClosedPorts(Vec<u16>),
}

impl MemberOutage {
    fn of(view: &ServiceView) -> Option<Self> {
        let offer = view.offers.first()?;
        let member = offer.listing.members.first()?;
        if offer.listing.is_unreachable || offer.has_silent {
            return Some(Self::Silent);
        }
        if member.endpoint.is_none() {
            let keys = offer.ports.iter().map(|port| port.key());
            let tcp = keys.filter(|key| key.transport == Transport::Tcp);
            return Some(Self::Absent(tcp.map(|key| key.port).collect()));
        }
        if !member.closed_ports.is_empty() {
            return Some(Self::ClosedPorts(member.closed_ports.clone()));
        }
        // not refused, because a successor may be about to appear
        let is_draining = |endpoint: &EndpointView| endpoint.health == Health::Draining;
        member.endpoint.as_ref().is_some_and(is_draining).then_some(Self::Draining)
    }

    /// Such attempts do not reach the sidecar, so they are not in the access log.
    fn log(&self, view: &ServiceView) {
        let effect = match self {
            Self::Silent => "wait: it or its cluster does not respond",
            Self::Draining => "wait: its sidecar is stopping, or does not serve it yet",
            Self::Absent(_) => "are refused: it has no sidecar that this one may call",
            Self::ClosedPorts(_) => "are refused at the ports where it does not listen",
        };
        if let Some(offer) = view.offers.first()
            && let Some(member) = offer.listing.members.first()
        {
            let name = format!("{}.{}.{}", member.host, offer.cluster.name, view.name);
            tracing::info!("new connections to the member {name} {effect}");
        }
    }
}

impl ClosedSocketUpdater {
    /// Opens what the previous process has closed. `None` without the capture rules for it.
    pub(super) fn new(config: &SidecarConfig, ownership: SocketOwnership) -> Option<Self> {
        if config.capture.capture != CaptureMode::Redirect {
            return None;
        }
        let state_dir = config.state_dir.clone()?;
        open_all(&state_dir)?;
        Some(Self(Arc::new(Mutex::new(ClosedSocketState {
            kernel: None,
            ownership,
            state_dir,
            range: config.capture.vip_range,
            pods: None,
            members: BTreeMap::new(),
            next_id: 0,
        }))))
    }

    pub(super) async fn follow_pods(self, control: ControlClient) {
        let ownership = self.0.lock().ownership.clone();
        if ownership.acquired(&CancellationToken::new()).await {
            let mut sources = self.0.lock();
            sources.kernel = open_all(&sources.state_dir);
        }
        let mut pods = control.addresses().closed_sockets();
        pods.mark_changed();
        while pods.changed().await.is_ok() {
            let mut sources = self.0.lock();
            sources.pods.clone_from(&pods.borrow_and_update());
            sources.apply();
        }
    }

    /// Closes the ports of the member at `vip` now, and follows them until the result is dropped.
    pub(super) fn follow_member(&self, vip: Vip, mut view: ServiceWatch) -> DropGuard {
        let mut sources = self.0.lock();
        sources.next_id += 1;
        let id = sources.next_id;
        sources.set_member(id, vip, view.borrow_and_update().as_deref());
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        let shared = Arc::clone(&self.0);
        tokio::spawn(async move {
            while let Some(Ok(())) = stop.run_until_cancelled(view.changed()).await {
                shared.lock().set_member(id, vip, view.borrow_and_update().as_deref());
            }
            shared.lock().set_member(id, vip, None);
        });
        guard
    }
}

impl ClosedSocketState {
    fn set_member(&mut self, id: u64, vip: Vip, view: Option<&ServiceView>) {
        let now = view.and_then(MemberOutage::of);
        if self.members.get(&id).map(|(_, outage)| outage) == now.as_ref() {
            return;
        }
        self.members.remove(&id);
        if let Some((outage, view)) = now.zip(view) {
            outage.log(view);
            self.members.insert(id, (vip, outage));
        }
        self.apply();
    }

    fn wanted(&self) -> (BTreeSet<SocketAddr>, BTreeSet<SilentAddress>) {
        let Some(mut closed) = self.pods.clone() else { return Default::default() };
        let mut silent = BTreeSet::new();
        for (vip, outage) in self.members.values() {
            let ips: [IpAddr; 2] = [self.range.v4(*vip).into(), vip.v6().into()];
            match outage {
                MemberOutage::Silent | MemberOutage::Draining => {
                    silent.extend(ips.map(SilentAddress))
                }
                MemberOutage::Absent(ports) | MemberOutage::ClosedPorts(ports) => {
                    for port in ports.iter().filter(|port| **port != 0) {
                        closed.extend(ips.map(|ip| SocketAddr::new(ip, *port)));
                    }
                }
            }
        }
        (closed, silent)
    }

    fn apply(&mut self) {
        if self.ownership.is_released() {
            return;
        }
        let (closed, silent) = self.wanted();
        let Some(kernel) = &mut self.kernel else { return };
        if let Err(error) = kernel.closed.set(&closed).and(kernel.silent.set(&silent)) {
            tracing::warn!(
                %error,
                "cannot update the closed ports in the capture rules: restart the sidecar"
            );
        }
    }
}

fn open_all(state_dir: &Path) -> Option<ConnectFilterSets> {
    ClosedSockets::open(state_dir)
        .and_then(|closed| Ok(ConnectFilterSets { closed, silent: ClosedSet::open(state_dir)? }))
        .inspect_err(|error| tracing::debug!(%error, "closed ports will look open"))
        .ok()
}
