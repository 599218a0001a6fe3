//! Makes the kernel refuse connections to the closed ports of pods and members.
//!
//! A client with a list of hosts, such as libpq, tries the next one only if `connect` fails.

use crate::config::SidecarConfig;
use crate::names::ServiceWatch;
use crate::socket_ownership::SocketOwnership;
use causeway_capture::{CaptureMode, ClosedSockets};
use causeway_control::ControlClient;
use causeway_model::{Vip, VipRange};
use causeway_wire::view::ServiceView;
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
    kernel: Option<ClosedSockets>,
    ownership: SocketOwnership,
    state_dir: PathBuf,
    range: VipRange,
    /// `None` without gateways. Nothing is closed then, because nobody would report an opening.
    pods: Option<BTreeSet<SocketAddr>>,
    /// By subscription, because one name can have two for a moment.
    members: BTreeMap<u64, Vec<SocketAddr>>,
    next_id: u64,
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
        let ips: [IpAddr; 2] = [self.range.v4(vip).into(), vip.v6().into()];
        let offers = view.iter().flat_map(|view| &view.offers);
        let current = offers.filter(|offer| offer.stale_for.is_none());
        let members = current.flat_map(|offer| &offer.listing.members);
        let ports = members.flat_map(|member| &member.closed_ports).filter(|port| **port != 0);
        let now: Vec<_> = ports.flat_map(|port| ips.map(|ip| SocketAddr::new(ip, *port))).collect();
        let has_changed = self.members.remove(&id).unwrap_or_default() != now;
        if !now.is_empty() {
            self.members.insert(id, now);
        }
        if has_changed {
            self.apply();
        }
    }

    fn apply(&mut self) {
        if self.ownership.is_released() {
            return;
        }
        let Some(kernel) = &mut self.kernel else { return };
        let wanted = match &self.pods {
            Some(pods) => pods.iter().chain(self.members.values().flatten()).copied().collect(),
            None => BTreeSet::new(),
        };
        if let Err(error) = kernel.set(&wanted) {
            tracing::warn!(
                %error,
                "cannot update the closed ports in the capture rules: restart the sidecar"
            );
        }
    }
}

fn open_all(state_dir: &Path) -> Option<ClosedSockets> {
    ClosedSockets::open(state_dir)
        .inspect_err(|error| tracing::debug!(%error, "closed ports will look open"))
        .ok()
}
