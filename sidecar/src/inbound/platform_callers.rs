//! Asks the registry who a client is on the platform: its addresses, and the ports that network
//! policies let it call.

use super::refusal::StreamRefusal;
use crate::access_log::AccessLogEntry;
use crate::config::SourceAddressMode;
use crate::peer::PeerConnection;
use causeway_control::{AddressWatch, PlacementStatus};
use causeway_model::{AccessMode, ClusterId, PortKey};
use causeway_wire::CloseCode;
use causeway_wire::addresses::{AddressAnswer, AddressQuery};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long the first streams of a client wait for the platform to confirm its address. A new pod
/// can call before its address is published.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);
/// The same if only a report depends on it.
const DRY_RUN_TIMEOUT: Duration = Duration::from_millis(50);

/// What network policies say about a call.
enum NetworkVerdict {
    Allowed,
    Denied(AccessMode),
    /// Policies may be enforced, and no gateway has said what they allow.
    Unknown,
}

/// The platform's view of this workload's clients.
pub(crate) struct PlatformCallers {
    pub(crate) cluster: ClusterId,
    pub(crate) source_address: SourceAddressMode,
    pub(crate) placement: watch::Receiver<PlacementStatus>,
    pub(crate) watch: Box<dyn Fn(AddressQuery) -> Option<AddressWatch> + Send + Sync>,
}

impl PlatformCallers {
    /// Looks up `peer` if that is needed for a call to the application's `port`, and records a
    /// dry-run refusal.
    pub(super) async fn prepare(
        &self,
        peer: &PeerConnection,
        port: Option<PortKey>,
        access: &AccessLogEntry,
    ) {
        if peer.cluster == self.cluster
            && peer.verified_ips.get().is_none()
            && let Some(limit) = self.lookup_timeout()
        {
            Box::pin(self.confirm(peer, limit)).await;
        }
        if let Some(port) = port
            && matches!(self.verdict(peer, port), NetworkVerdict::Denied(AccessMode::DryRun))
        {
            access.record_network_policy_refusal(&denial(peer, port));
        }
    }

    /// How long a new client waits for its lookup; `None` if it needs none.
    fn lookup_timeout(&self) -> Option<Duration> {
        let PlacementStatus::Known(placement) = &*self.placement.borrow() else { return None };
        match (placement.network_policies, self.source_address) {
            (None, SourceAddressMode::Loopback) => None,
            (Some(AccessMode::DryRun), SourceAddressMode::Loopback) => Some(DRY_RUN_TIMEOUT),
            _ => Some(CONFIRMATION_TIMEOUT),
        }
    }

    async fn confirm(&self, peer: &PeerConnection, limit: Duration) {
        let query = AddressQuery::Caller { identity: peer.identity.clone(), ip: peer.claimed_ip };
        let Some(mut answer) = (self.watch)(query) else { return };
        let (_, asked_at) = peer.platform_answer.get_or_init(|| (answer.clone(), Instant::now()));
        let is_final = |answer: &Option<Arc<AddressAnswer>>| match answer.as_deref() {
            Some(AddressAnswer::Caller(caller)) => !caller.is_pending,
            _ => false,
        };
        if timeout_at(*asked_at + limit, answer.wait_for(is_final)).await.is_err() {
            tracing::debug!(?limit, "the platform has not confirmed the client's address");
        }
        if let Some(AddressAnswer::Caller(caller)) = answer.borrow().as_deref()
            && !caller.addresses.is_empty()
        {
            peer.verified_ips.get_or_init(|| caller.addresses.clone());
        }
    }

    /// Applies enforced network policies to a call to the application's `port`.
    pub(super) fn admit(&self, peer: &PeerConnection, port: PortKey) -> Result<(), StreamRefusal> {
        match self.verdict(peer, port) {
            NetworkVerdict::Allowed | NetworkVerdict::Denied(AccessMode::DryRun) => Ok(()),
            NetworkVerdict::Denied(AccessMode::Enforce) => Err(StreamRefusal {
                is_explained: true,
                ..StreamRefusal::new(CloseCode::Denied, &denial(peer, port))
            }),
            // lets the client try another endpoint
            NetworkVerdict::Unknown => Err(StreamRefusal::new(
                CloseCode::Draining,
                &"no gateway has reported which network policies apply to this client",
            )),
        }
    }

    /// Resolves when enforced network policies deny an open call to the application's `port`.
    pub(super) async fn wait_denied(&self, peer: &PeerConnection, port: PortKey) -> StreamRefusal {
        let mut placement = self.placement.clone();
        let mut answer = peer.platform_answer.get().map(|(answer, _)| answer.clone());
        loop {
            placement.mark_unchanged();
            // the platform forgets a pod that is stopping, but that is no change of a policy
            let is_known = answer.as_mut().is_none_or(|answer| {
                matches!(
                    answer.borrow_and_update().as_deref(),
                    Some(AddressAnswer::Caller(caller)) if !caller.addresses.is_empty()
                )
            });
            if is_known
                && matches!(self.verdict(peer, port), NetworkVerdict::Denied(AccessMode::Enforce))
            {
                return StreamRefusal::new(CloseCode::Denied, &denial(peer, port));
            }
            let answer_changed = async { answer.as_mut()?.changed().await.ok() };
            tokio::select! {
                Ok(()) = placement.changed() => {}
                Some(()) = answer_changed => {}
                else => return std::future::pending().await,
            }
        }
    }

    fn verdict(&self, peer: &PeerConnection, port: PortKey) -> NetworkVerdict {
        let status = self.placement.borrow();
        let placement = match &*status {
            PlacementStatus::Known(placement) => placement,
            PlacementStatus::Pending => return NetworkVerdict::Unknown,
            PlacementStatus::Unsupported => return NetworkVerdict::Allowed,
        };
        let Some(mode) = placement.network_policies else { return NetworkVerdict::Allowed };
        let answer = peer.platform_answer.get().and_then(|(answer, _)| answer.borrow().clone());
        let allowed = match answer.as_deref() {
            _ if peer.cluster != self.cluster => &placement.remote_callers,
            Some(AddressAnswer::Caller(caller)) => &caller.ports,
            _ if mode == AccessMode::DryRun => return NetworkVerdict::Allowed,
            _ => return NetworkVerdict::Unknown,
        };
        if allowed.contains(port) { NetworkVerdict::Allowed } else { NetworkVerdict::Denied(mode) }
    }
}

fn denial(peer: &PeerConnection, port: PortKey) -> String {
    format!(
        "a NetworkPolicy keeps {} from calling port {port}: check the client's egress rules and \
         the server's ingress rules",
        peer.identity
    )
}
