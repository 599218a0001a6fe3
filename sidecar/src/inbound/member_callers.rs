//! Finds the virtual address at which the application sees a calling member.

use crate::names::{MemberClaim, MeshNameResolver};
use crate::peer::PeerConnection;
use causeway_model::{ServiceName, VipRange};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

const LOOKUP_TIMEOUT: Duration = Duration::from_millis(1500);
/// A lookup that has timed out continues for this time, and the peer's calls do not wait for it.
const LOOKUP_PAUSE: Duration = Duration::from_secs(60);

/// Checks what callers claim against the listings of their clusters.
#[derive(Clone, Default)]
pub(crate) struct CallerVipResolver {
    pub(crate) names: MeshNameResolver,
    pub(crate) range: VipRange,
}

impl CallerVipResolver {
    /// Sets the member addresses of `peer`, if `service` lists it.
    pub(super) async fn prepare(&self, peer: &Arc<PeerConnection>, service: &ServiceName) {
        let (is_first, deadline) = {
            let mut began = peer.member_lookup.lock();
            began.take_if(|began| began.elapsed() > LOOKUP_PAUSE);
            (began.is_none(), *began.get_or_insert_with(Instant::now) + LOOKUP_TIMEOUT)
        };
        match timeout_at(deadline, self.look_up(peer, service)).await {
            Ok(true) => {}
            // the service may be exported a moment later
            Ok(false) if Instant::now() < deadline => *peer.member_lookup.lock() = None,
            Err(_) if is_first => {
                tokio::spawn(self.clone().finish_late(Arc::clone(peer), service.clone()));
            }
            _ => tracing::debug!(%service, "the caller is not known as a member"),
        }
    }

    async fn finish_late(self, peer: Arc<PeerConnection>, service: ServiceName) {
        if timeout(LOOKUP_PAUSE, self.look_up(&peer, &service)).await == Ok(true) {
            tracing::warn!(
                %service,
                "the gateways confirmed a member late, so the application did not see its first \
                 calls at its virtual IP: if this repeats, run `causeway diagnose`"
            );
        }
    }

    /// Returns whether `peer` is a member.
    async fn look_up(&self, peer: &PeerConnection, service: &ServiceName) -> bool {
        let claim = MemberClaim {
            service,
            cluster: peer.cluster,
            instance: peer.instance,
            identity: &peer.identity,
        };
        let Some(vip) = self.names.address_of(claim).await else { return false };
        peer.member_ips.get_or_init(|| [self.range.v4(vip).into(), vip.v6().into()]);
        true
    }
}
