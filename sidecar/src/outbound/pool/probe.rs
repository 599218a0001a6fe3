//! Trying to reach a cluster that is silent, so that connections go there again when it is not: one attempt at a time, whoever
//! waits for it.

use super::super::connect::DialPlan;
use super::{PeerPool, PeerPoolKey};
use crate::candidates::CandidateSelector;
use crate::membership::ServiceWatch;
use crate::outbound_error::OutboundError;
use crate::peer::PeerConnection;
use causeway_balance::TrafficClass;
use causeway_model::{ClusterId, PortKey, ServiceName};
use causeway_transport::close;
use causeway_wire::CloseCode;
use causeway_wire::data::DataHello;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long one attempt may take.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait after the first attempt; twice as long after each further one, and a quarter more or less.
const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
/// The longest wait at first: a cluster that is back shall have its connections within ten seconds, and those come gradually.
const MAX_BACKOFF: Duration = Duration::from_secs(2);
/// After so long without success, a wait may be longer.
const LONG_OUTAGE: Duration = Duration::from_secs(120);
/// The longest wait then.
const LONG_OUTAGE_BACKOFF: Duration = Duration::from_secs(5);
/// How often the connections that stand are listened to meanwhile.
const RECEIVE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Where endpoints of a cluster are found.
pub(in crate::outbound) struct ProbeTargets {
    pub(in crate::outbound) selector: CandidateSelector,
    pub(in crate::outbound) view: ServiceWatch,
    pub(in crate::outbound) service: ServiceName,
    pub(in crate::outbound) port: PortKey,
}

impl ProbeTargets {
    /// Any endpoint of `cluster`; `None` if it has none any more.
    fn random_target(&self, cluster: ClusterId) -> Option<DialPlan> {
        let view = self.view.borrow().clone()?;
        let mut found = self.selector.candidates(&view, self.port, |_| 0);
        found.retain(|candidate| candidate.target.cluster() == cluster && candidate.healthy);
        let at = rand::random::<u64>().checked_rem(found.len() as u64)?;
        found.get(usize::try_from(at).ok()?).map(|candidate| DialPlan::new(candidate, &self.service))
    }
}

impl PeerPool {
    /// Tries to reach `cluster`, which is suspected, until anything is heard of it.
    pub(in crate::outbound) fn probe(&self, cluster: ClusterId, targets: ProbeTargets) {
        let pool = self.clone();
        self.connector.tasks.spawn("probe", async move {
            let snapshot = pool.receive_snapshot(cluster, None);
            let received = async {
                while !snapshot.has_received() {
                    sleep(RECEIVE_CHECK_INTERVAL).await;
                }
            };
            tokio::select! {
                () = pool.dial_until_reachable(cluster, &targets) => {}
                () = received => pool.balancers.record_activity(cluster, None),
            }
            // whatever ended this, nobody looks after the suspicion any more
            if pool.balancers.is_suspect(cluster) {
                pool.balancers.clear_suspicion(cluster);
            }
        });
    }

    /// Returns when `cluster` has answered, or has no endpoint any more.
    async fn dial_until_reachable(&self, cluster: ClusterId, targets: &ProbeTargets) {
        let (began, mut pause) = (Instant::now(), INITIAL_BACKOFF);
        while let Some(dial) = targets.random_target(cluster) {
            match self.connector.connect(&dial, PROBE_TIMEOUT).await {
                Ok((peer, hello)) => return self.keep((dial.target, TrafficClass::Small), peer, hello),
                Err(OutboundError::Connection { reason, .. }) if CloseCode::from_reason(reason).is_some() => {
                    // it was refused, but by somebody there
                    return self.balancers.record_activity(cluster, None);
                }
                Err(failure) => tracing::debug!(%cluster, %failure, "a silent cluster does not answer"),
            }
            sleep(pause.mul_f64(0.75 + 0.5 * rand::random::<f64>())).await;
            if !self.balancers.is_suspect(cluster) {
                return;
            }
            pause = (pause * 2).min(if began.elapsed() < LONG_OUTAGE {
                MAX_BACKOFF
            } else {
                LONG_OUTAGE_BACKOFF
            });
        }
    }

    /// Puts a connection where it is looked for, unless there is one that is as good.
    fn keep(&self, key: PeerPoolKey, peer: PeerConnection, hello: DataHello) {
        let peer = Arc::new(peer);
        let slot = self.lock().slots.get(&key).cloned();
        if slot.as_ref().is_some_and(super::PeerSlot::is_alive) {
            close(&peer.connection, CloseCode::Superseded, "another connection to this instance stands");
            return self.balancers.record_activity(peer.cluster, Some(key.0));
        }
        let old = slot.as_ref().and_then(super::PeerSlot::peer).filter(|old| old.is_open());
        let (_, adopted) = self.adopt(key, &peer, old);
        let pool = self.clone();
        self.connector
            .tasks
            .spawn("peer", async move { pool.supervise_or_close(&peer, &hello.direct, adopted).await });
    }
}
