//! Probes a suspect cluster, one dial at a time, so that traffic returns when it recovers.

use super::{PeerPool, PeerPoolKey, PeerSlot};
use crate::names::ServiceWatch;
use crate::outbound::candidates::CandidateSelector;
use crate::outbound::dial::DialPlan;
use crate::outbound::error::OutboundError;
use crate::peer::PeerConnection;
use causeway_balance::TrafficClass;
use causeway_model::{Backoff, ClusterId, PortKey, ServiceName};
use causeway_transport::close;
use causeway_wire::CloseCode;
use causeway_wire::data::DataHello;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Timeout of one dial.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay after the first dial. Doubles after each further one, with 25% jitter.
const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
/// Initial cap on the delay. A recovered cluster should get its traffic back within ten seconds,
/// including ramp-up.
const MAX_BACKOFF: Duration = Duration::from_secs(2);
/// After this long without success, the higher cap applies.
const LONG_OUTAGE: Duration = Duration::from_secs(120);
/// Cap on the delay during a long outage.
const LONG_OUTAGE_BACKOFF: Duration = Duration::from_secs(5);
/// How often open connections are checked for received traffic meanwhile.
const RECEIVE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The service port whose endpoints are probed.
pub(crate) struct ProbeTargets {
    pub(in crate::outbound) selector: CandidateSelector,
    pub(in crate::outbound) view: ServiceWatch,
    pub(in crate::outbound) service: ServiceName,
    pub(in crate::outbound) port: PortKey,
}

impl ProbeTargets {
    /// A random healthy endpoint in `cluster`, if any.
    fn random_target(&self, cluster: ClusterId) -> Option<DialPlan> {
        let view = self.view.borrow().clone()?;
        let mut found = self.selector.candidates(&view, self.port, |_| 0);
        found.retain(|candidate| candidate.target.cluster() == cluster && candidate.healthy);
        let at = rand::random::<u64>().checked_rem(found.len() as u64)?;
        found
            .get(usize::try_from(at).ok()?)
            .map(|candidate| DialPlan::new(candidate, &self.service))
    }
}

impl PeerPool {
    /// Probes the suspect `cluster` until anything is received from it.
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
            // nothing probes the cluster after this, so it must not stay suspect
            if pool.balancers.is_suspect(cluster) {
                pool.balancers.clear_suspicion(cluster);
            }
        });
    }

    /// Returns when `cluster` responds or has no endpoints left.
    async fn dial_until_reachable(&self, cluster: ClusterId, targets: &ProbeTargets) {
        let began = Instant::now();
        let mut backoff = Backoff::new(INITIAL_BACKOFF, LONG_OUTAGE_BACKOFF);
        while let Some(dial) = targets.random_target(cluster) {
            match self.connector.connect(&dial, PROBE_TIMEOUT, &|_, _| ()).await {
                Ok((peer, hello)) => {
                    return self.keep((dial.target, TrafficClass::Small), peer, hello);
                }
                Err(OutboundError::Connection { reason, .. })
                    if CloseCode::from_reason(reason).is_some() =>
                {
                    // a refusal proves that the cluster is reachable
                    return self.balancers.record_activity(cluster, None);
                }
                Err(failure) => {
                    tracing::debug!(%cluster, %failure, "probe of a suspect cluster failed")
                }
            }
            let mut pause = backoff.next_exact_delay();
            if began.elapsed() < LONG_OUTAGE {
                pause = pause.min(MAX_BACKOFF);
            }
            sleep(Backoff::jitter(pause, 0.75..=1.25, rand::random())).await;
            if !self.balancers.is_suspect(cluster) {
                return;
            }
        }
    }

    /// Adds a probe's connection to the pool, unless an equivalent one exists.
    fn keep(&self, key: PeerPoolKey, peer: Arc<PeerConnection>, hello: DataHello) {
        let slot = self.lock().slots.get(&key).cloned();
        if slot.as_ref().is_some_and(PeerSlot::is_alive) {
            close(
                &peer.connection,
                CloseCode::Superseded,
                "superseded by another connection to this instance",
            );
            return self.balancers.record_activity(peer.cluster, Some(key.0));
        }
        let old = slot.as_ref().and_then(PeerSlot::peer).filter(|old| old.is_open());
        let (_, adopted) = self.adopt(key, &peer, old);
        let pool = self.clone();
        self.connector.tasks.spawn("peer", async move {
            pool.supervise_or_close(&peer, &hello.direct, adopted).await
        });
    }
}
