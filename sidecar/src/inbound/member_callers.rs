//! Finds the virtual address at which the application sees a calling member.

use crate::names::{MemberClaim, MeshNameResolver};
use crate::peer::PeerConnection;
use causeway_model::{ServiceName, VipRange};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const LOOKUP_TIMEOUT: Duration = Duration::from_millis(1500);
/// After a lookup has timed out, the peer's calls do not wait for another in this time.
const LOOKUP_PAUSE: Duration = Duration::from_secs(60);

/// Checks what callers claim against the listings of their clusters.
#[derive(Default)]
pub(crate) struct CallerVipResolver {
    pub(crate) names: MeshNameResolver,
    pub(crate) range: VipRange,
}

impl CallerVipResolver {
    /// Sets the member addresses of `peer`, if `service` lists it.
    pub(super) async fn prepare(&self, peer: &PeerConnection, service: &ServiceName) {
        let deadline = {
            let mut began = peer.member_lookup.lock();
            began.take_if(|began| began.elapsed() > LOOKUP_PAUSE);
            *began.get_or_insert_with(Instant::now) + LOOKUP_TIMEOUT
        };
        let claim = MemberClaim {
            service,
            cluster: peer.cluster,
            instance: peer.instance,
            identity: &peer.identity,
        };
        match timeout_at(deadline, self.names.address_of(claim)).await {
            Ok(Some(vip)) => _ = peer.member_ips.set([self.range.v4(vip).into(), vip.v6().into()]),
            // the service may be exported a moment later
            Ok(None) if Instant::now() < deadline => *peer.member_lookup.lock() = None,
            _ => tracing::debug!(%service, "the caller is not known as a member"),
        }
    }
}
