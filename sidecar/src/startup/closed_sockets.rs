//! Makes the kernel refuse connections to the closed ports of pods and members, and leave those to
//! silent members unanswered.
//!
//! A client with a list of hosts, such as libpq, tries the next one only if `connect` fails.

mod member_outage;

use crate::config::SidecarConfig;
use crate::names::ServiceWatch;
use crate::outbound::{PeerPool, last_resort};
use crate::socket_ownership::SocketOwnership;
use causeway_capture::{CaptureMode, ClosedSet, ClosedSockets, SilentAddress};
use causeway_control::ControlClient;
use causeway_model::{Vip, VipRange};
use causeway_wire::view::ServiceView;
use member_outage::{MemberOutage, MemberOutageTracker};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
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
    /// Shows whether a silent member responds. Weak, because its connections refer to this state.
    pool: Weak<PeerPool>,
}

struct ConnectFilterSets {
    closed: ClosedSockets,
    silent: ClosedSet<SilentAddress>,
}

/// One subscription to a member.
struct FollowedMember {
    id: u64,
    vip: Vip,
    outages: MemberOutageTracker,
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
            pool: Weak::new(),
        }))))
    }

    pub(super) async fn follow_pods(self, control: ControlClient, pool: PeerPool) {
        let pool = Arc::new(pool);
        self.0.lock().pool = Arc::downgrade(&pool);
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
        let outages = MemberOutageTracker::default();
        let mut member = FollowedMember { id: sources.next_id, vip, outages };
        sources.set_member(&mut member, view.borrow_and_update().as_deref());
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        let shared = Arc::clone(&self.0);
        tokio::spawn(async move {
            loop {
                tokio::select! {
                    () = stop.cancelled() => break,
                    due = last_resort::wait_for_next_check(&mut view) => if due.is_err() { break },
                    () = member.outages.expired() => {}
                }
                let pool = shared.lock().pool.upgrade();
                let responds = match pool {
                    Some(pool) => !last_resort::responding(&pool, &mut view).await.is_empty(),
                    None => false,
                };
                let unserved = view.borrow().clone().filter(|_| !responds);
                shared.lock().set_member(&mut member, unserved.as_deref());
            }
            shared.lock().set_member(&mut member, None);
        });
        guard
    }
}

impl ClosedSocketState {
    fn set_member(&mut self, member: &mut FollowedMember, view: Option<&ServiceView>) {
        let now = view.and_then(|view| member.outages.update(view));
        if self.members.get(&member.id).map(|(_, outage)| outage) == now.as_ref() {
            return;
        }
        self.members.remove(&member.id);
        if let Some((outage, view)) = now.zip(view) {
            outage.log(view);
            self.members.insert(member.id, (member.vip, outage));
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
