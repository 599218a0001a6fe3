//! The pool of outbound peer connections: one per worker and peer, and one more per traffic class.
//!
//! Concurrent callers share a dial. Closed connections are removed and suspect ones replaced.
//! Endpoint selection and ejection happen elsewhere.

mod probe;

pub(crate) use probe::ProbeTargets;

use super::candidates::OfferCandidate;
use super::dial::{DialPlan, DialedPeer, EarlyUse, PeerConnector};
use super::error::OutboundError;
use crate::load_balancing::{LoadBalancers, ReceiveSnapshot};
use crate::metrics::TrafficDirection;
use crate::peer::{PeerConnection, PeerTarget, WireMeter};
use causeway_balance::TrafficClass;
use causeway_model::{ClusterId, ReasonCode};
use causeway_runtime::InSpan;
use causeway_runtime::workers::{MAX_WORKERS, current_worker};
use causeway_transport::{close, close_reason_text};
use causeway_wire::CloseCode;
use parking_lot::{Mutex, MutexGuard};
use rustc_hash::FxHashMap;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Timeout of, and minimum interval between, attempts to replace a suspect connection.
const REPLACE_INTERVAL: Duration = Duration::from_secs(1);

/// The target and traffic class of a connection.
type PeerPoolKey = (PeerTarget, TrafficClass);

/// A candidate and its usable connection, if any.
pub(super) type PooledCandidate<'a> = (OfferCandidate<'a>, Option<Arc<PeerConnection>>);

/// The state of a dial, for those who wait for it.
enum DialProgress {
    Started,
    /// The connection is ready for this use and earlier ones.
    Early(Arc<PeerConnection>, EarlyUse),
    Ended(Result<Arc<PeerConnection>, OutboundError>),
}

impl DialProgress {
    fn outcome(&self, wanted: EarlyUse) -> Option<Result<Arc<PeerConnection>, OutboundError>> {
        match self {
            Self::Early(peer, ready) if wanted <= *ready && peer.is_usable() => {
                Some(Ok(Arc::clone(peer)))
            }
            Self::Ended(outcome) => Some(outcome.clone()),
            Self::Started | Self::Early(..) => None,
        }
    }
}

#[derive(Clone)]
enum PeerSlot {
    /// A dial in progress, and the suspect connection it replaces.
    Connecting(watch::Receiver<DialProgress>, Option<Arc<PeerConnection>>),
    Up(Arc<PeerConnection>),
}

impl PeerSlot {
    /// Whether it has a usable connection or a dial in progress.
    fn is_alive(&self) -> bool {
        match self {
            Self::Up(peer) => peer.is_usable(),
            // a dial whose task was dropped without an outcome does not count
            Self::Connecting(waiting, _) => {
                waiting.has_changed().is_ok() || matches!(*waiting.borrow(), DialProgress::Ended(_))
            }
        }
    }

    /// The current connection, even if suspect.
    fn peer(&self) -> Option<&Arc<PeerConnection>> {
        match self {
            Self::Up(peer) => Some(peer),
            Self::Connecting(_, old) => old.as_ref(),
        }
    }

    /// The connection, if new streams may use it.
    fn usable(&self) -> Option<&Arc<PeerConnection>> {
        self.peer().filter(|peer| peer.is_usable())
    }
}

#[derive(Default)]
struct PeerPoolState {
    slots: FxHashMap<PeerPoolKey, PeerSlot>,
}

/// The connections that this sidecar dialed. Clones share state.
#[derive(Clone)]
pub(crate) struct PeerPool {
    connector: Arc<PeerConnector>,
    balancers: Arc<LoadBalancers>,
    /// By worker. A dial stays on the worker that started it.
    state: Arc<[Mutex<PeerPoolState>; MAX_WORKERS]>,
}

impl PeerPool {
    pub(crate) fn new(connector: PeerConnector, balancers: Arc<LoadBalancers>) -> Self {
        Self { connector: Arc::new(connector), balancers, state: Arc::default() }
    }

    /// The balancers that it reports its dials to.
    pub(super) fn balancers(&self) -> Arc<LoadBalancers> {
        Arc::clone(&self.balancers)
    }

    /// Whether `target` is in this sidecar's cluster.
    pub(super) fn is_local(&self, target: PeerTarget) -> bool {
        self.balancers.is_own(target.cluster())
    }

    /// The usable small-traffic connection to `target`, if any.
    #[cfg(test)]
    pub(crate) fn up(&self, target: PeerTarget) -> Option<Arc<PeerConnection>> {
        self.lock().usable((target, TrafficClass::Small)).cloned()
    }

    /// Pairs each candidate with its usable connection for `class`. Bulk traffic falls back to the
    /// small-traffic connection.
    pub(super) fn with_connections<'a>(
        &self,
        candidates: Vec<OfferCandidate<'a>>,
        class: TrafficClass,
    ) -> Vec<PooledCandidate<'a>> {
        let state = self.lock();
        let usable = |target| {
            state.usable((target, class)).or_else(|| state.usable((target, TrafficClass::Small)))
        };
        candidates
            .into_iter()
            .map(|candidate| (candidate, usable(candidate.target).cloned()))
            .collect()
    }

    /// While no gateway responds, removes the candidates that need one, provided that a healthy
    /// candidate remains that was not `tried`.
    pub(super) fn prefer_direct(&self, found: &mut Vec<PooledCandidate<'_>>, tried: &[PeerTarget]) {
        let membership = &self.connector.membership;
        let is_direct = |candidate: &OfferCandidate<'_>| {
            matches!(candidate.target, PeerTarget::Endpoint(cluster, peer)
                if cluster == membership.cluster && membership.direct_paths.is_only_path_to(peer))
        };
        let is_usable = |(candidate, _): &PooledCandidate<'_>| {
            candidate.healthy && !tried.contains(&candidate.target) && is_direct(candidate)
        };
        if found.iter().any(is_usable) {
            found.retain(|(candidate, peer)| {
                let is_local = candidate.target.cluster() == membership.cluster;
                is_local && peer.is_some() || is_direct(candidate)
            });
        }
    }

    /// Whether an open connection to `target` is suspect.
    pub(crate) fn is_suspect(&self, target: PeerTarget) -> bool {
        let state = self.lock();
        let mut peers = [TrafficClass::Small, TrafficClass::Bulk, TrafficClass::Background]
            .into_iter()
            .filter_map(|class| state.slots.get(&(target, class))?.peer());
        peers.any(|peer| peer.is_open() && !peer.is_usable())
    }

    /// The number of open streams to `target`.
    #[cfg(test)]
    pub(crate) fn load(&self, target: PeerTarget) -> u32 {
        let state = self.lock();
        let count = |class| state.usable((target, class)).map_or(0, |peer| peer.streams());
        count(TrafficClass::Small) + count(TrafficClass::Bulk)
    }

    /// Whether a connection for `class` to `target` is usable or being dialed.
    pub(crate) fn has(&self, target: PeerTarget, class: TrafficClass) -> bool {
        self.lock().slots.get(&(target, class)).is_some_and(PeerSlot::is_alive)
    }

    /// Whether `target` has a connection for each class.
    #[cfg(test)]
    pub(crate) fn is_split(&self, target: PeerTarget) -> bool {
        let state = self.lock();
        let of = |class| state.usable((target, class));
        of(TrafficClass::Small)
            .zip(of(TrafficClass::Bulk))
            .is_some_and(|(small, bulk)| !Arc::ptr_eq(small, bulk))
    }

    /// The open connections of all workers.
    pub(crate) fn peers(&self) -> Vec<Arc<PeerConnection>> {
        self.peers_where(|_| true)
    }

    /// Those to the targets that `select` accepts.
    pub(super) fn peers_where(
        &self,
        select: impl Fn(PeerTarget) -> bool,
    ) -> Vec<Arc<PeerConnection>> {
        let mut peers = Vec::new();
        for state in self.state.iter() {
            let slots = &state.lock().slots;
            let selected = slots.iter().filter(|((target, _), _)| select(*target));
            peers.extend(selected.filter_map(|(_, slot)| slot.peer()).cloned());
        }
        peers.retain(|peer| peer.is_open());
        peers
    }

    /// Takes a snapshot of the receive counters of the peers in `cluster`, other than `except`.
    pub(crate) fn receive_snapshot(
        &self,
        cluster: ClusterId,
        except: Option<PeerTarget>,
    ) -> ReceiveSnapshot {
        let peers = self.peers().into_iter().filter(|peer| peer.cluster == cluster);
        ReceiveSnapshot::new(
            peers.filter(|peer| except != Some(PeerTarget::Endpoint(peer.cluster, peer.instance))),
        )
    }

    /// Returns a usable connection for `dial`, dialing if needed. The dial is shared and continues
    /// if this call is dropped. Returns a suspect connection if it recovers first.
    ///
    /// # Errors
    /// The dial failed.
    pub(crate) async fn get(
        &self,
        dial: DialPlan,
        class: TrafficClass,
        early: EarlyUse,
    ) -> Result<Arc<PeerConnection>, OutboundError> {
        let (mut waiting, old) = match self.begin(dial, class) {
            PeerSlot::Up(peer) => return Ok(peer),
            PeerSlot::Connecting(waiting, old) => (waiting, old),
        };
        let outcome = tokio::select! {
            outcome = waiting.wait_for(|progress| progress.outcome(early).is_some()) => {
                outcome.map(|progress| progress.outcome(early))
            }
            peer = recovered(old) => return Ok(peer),
        };
        outcome.ok().flatten().unwrap_or(Err(OutboundError::Connection {
            endpoint: "the peer".to_owned(),
            reason: ReasonCode::GoingAway,
            text: "this sidecar is shutting down".to_owned(),
        }))
    }

    /// Starts dialing in the background, unless already connected or dialing.
    pub(crate) fn warm(&self, dial: DialPlan, class: TrafficClass) {
        drop(self.begin(dial, class));
    }

    fn begin(&self, dial: DialPlan, class: TrafficClass) -> PeerSlot {
        let key = (dial.target, class);
        let mut state = self.lock();
        let slot = state.slots.get(&key);
        if let Some(peer) = slot.and_then(PeerSlot::usable) {
            return PeerSlot::Up(Arc::clone(peer));
        }
        if let Some(slot @ PeerSlot::Connecting(..)) = slot
            && slot.is_alive()
        {
            return slot.clone();
        }
        let old = slot.and_then(PeerSlot::peer).filter(|peer| peer.is_open()).cloned();
        let (sender, waiting) = watch::channel(DialProgress::Started);
        let slot = PeerSlot::Connecting(waiting, old.clone());
        state.slots.insert(key, slot.clone());
        drop(state);
        let pool = self.clone();
        let target = dial.target;
        let run = async move { pool.run(dial, class, old, sender).await };
        self.connector.tasks.spawn("peer", run.in_span(move || target.log_span()));
        slot
    }

    /// Redials while `old` stays suspect and a caller is waiting.
    async fn replace(
        &self,
        dial: &DialPlan,
        old: &PeerConnection,
        sender: &watch::Sender<DialProgress>,
    ) -> Result<DialedPeer, OutboundError> {
        loop {
            let again = tokio::time::Instant::now() + REPLACE_INTERVAL;
            let failure = match self.connector.connect(dial, REPLACE_INTERVAL, &|_, _| ()).await {
                Ok(connected) => return Ok(connected),
                Err(failure) => failure,
            };
            let timed_out =
                matches!(failure, OutboundError::Connection { reason: ReasonCode::TimedOut, .. });
            // the pool itself holds one receiver
            let wanted = sender.receiver_count() > 1;
            tokio::time::sleep_until(again).await;
            if !timed_out || !wanted || !old.is_open() || old.is_usable() {
                return Err(failure);
            }
        }
    }

    /// Dials, then supervises the connection until it closes.
    async fn run(
        &self,
        dial: DialPlan,
        class: TrafficClass,
        old: Option<Arc<PeerConnection>>,
        sender: watch::Sender<DialProgress>,
    ) {
        let target = dial.target;
        let key = (dial.target, class);
        let began = Instant::now();
        let receive_snapshot = self.receive_snapshot(target.cluster(), Some(target));
        let on_early = |peer: &Arc<PeerConnection>, ready| {
            sender.send_replace(DialProgress::Early(Arc::clone(peer), ready));
        };
        tracing::debug!(?class, replaces_suspect = old.is_some(), "dialing");
        let result = match &old {
            Some(old) => self.replace(&dial, old, &sender).await,
            None => self.connector.connect(&dial, Duration::MAX, &on_early).await,
        };
        let (peer, direct) = match result {
            Ok((peer, hello)) => (peer, hello.direct),
            Err(failure) => {
                self.connector.metrics.connect_failed(failure.reason());
                tracing::debug!(
                    reason = failure.reason().as_str(), %failure,
                    "could not connect to a peer"
                );
                if let OutboundError::Connection { reason, .. } = &failure
                    && !old.as_ref().is_some_and(|old| old.is_usable())
                {
                    self.balancers.record_connect_failure(
                        target,
                        *reason,
                        began,
                        &receive_snapshot,
                    );
                }
                self.lock().failed(key, old);
                drop(receive_snapshot);
                let before = sender.send_replace(DialProgress::Ended(Err(failure)));
                if let DialProgress::Early(peer, _) = before
                    && peer.connection.close_reason().is_none()
                {
                    Box::pin(self.supervise_or_close(&peer, &[], false)).await;
                }
                return;
            }
        };
        drop(receive_snapshot);
        let (used, adopted) = self.adopt(key, &peer, old.as_ref());
        drop(old);
        sender.send_replace(DialProgress::Ended(Ok(used)));
        self.supervise_or_close(&peer, &direct, adopted).await;
    }

    /// Supervises a new connection if it is `used`. Otherwise closes it after its early streams.
    async fn supervise_or_close(
        &self,
        peer: &Arc<PeerConnection>,
        direct: &[SocketAddr],
        used: bool,
    ) {
        if used {
            self.supervise(peer, direct).await;
        } else if peer.streams() > 0 {
            peer.supersede();
            self.supervise(peer, direct).await;
        } else {
            close(
                &peer.connection,
                CloseCode::Superseded,
                "superseded by another connection to this instance",
            );
        }
    }

    /// Adds a new connection, replacing the suspect `old`. A gateway may have picked a peer that is
    /// already connected; then the existing connection wins. Returns the connection to use and
    /// whether it is the new one.
    fn adopt(
        &self,
        key: PeerPoolKey,
        peer: &Arc<PeerConnection>,
        old: Option<&Arc<PeerConnection>>,
    ) -> (Arc<PeerConnection>, bool) {
        let endpoint = PeerTarget::Endpoint(peer.cluster, peer.instance);
        self.balancers.record_activity(peer.cluster, Some(endpoint));
        let own = (endpoint, key.1);
        let mut state = self.lock();
        let mut used = Arc::clone(peer);
        let mut replaced = None;
        if key != own {
            match state.slots.get(&own) {
                Some(PeerSlot::Up(other)) if other.is_usable() => used = Arc::clone(other),
                // that dial notifies its own waiters
                Some(PeerSlot::Connecting(..)) => {}
                _ => replaced = state.slots.insert(own, PeerSlot::Up(Arc::clone(peer))),
            }
        }
        state.slots.insert(key, PeerSlot::Up(Arc::clone(&used)));
        for old in old.into_iter().chain(replaced.as_ref().and_then(PeerSlot::peer)) {
            state.supersede(old, &used);
        }
        let adopted = Arc::ptr_eq(&used, peer);
        (used, adopted)
    }

    async fn supervise(&self, peer: &Arc<PeerConnection>, direct: &[SocketAddr]) {
        let metrics = &self.connector.metrics;
        let _datagrams = peer.flows.read(
            &peer.connection,
            metrics.udp.direction(TrafficDirection::Outbound),
            |_| Poll::Ready(()),
        );
        let open = &metrics.direction(TrafficDirection::Outbound).peers;
        open.inc();
        tracing::debug!(endpoint = %peer, identity = %peer.identity, "connected");
        let overlay = self.connector.membership.direct_paths.overlay();
        let supervised = peer.supervise(
            &self.connector.membership,
            &self.connector.endpoint,
            direct,
            Some(self.connector.idle_timeout),
            WireMeter::outbound(&metrics.traffic),
        );
        let end = tokio::select! {
            end = supervised => end,
            never = peer.monitor_liveness(self.connector.keep_alive, overlay) => match never {},
        };
        open.dec();
        peer.repeat_close(&self.connector.endpoint);
        tracing::debug!(
            endpoint = %peer, reason = peer.reason(&end).as_str(), cause = close_reason_text(&end),
            "disconnected"
        );
        self.lock()
            .slots
            .retain(|_, slot| !matches!(slot, PeerSlot::Up(other) if Arc::ptr_eq(other, peer)));
    }

    fn lock(&self) -> MutexGuard<'_, PeerPoolState> {
        self.state[current_worker()].lock()
    }
}

/// Resolves when `old` is no longer suspect.
async fn recovered(old: Option<Arc<PeerConnection>>) -> Arc<PeerConnection> {
    let Some(peer) = old else { return pending().await };
    peer.wait_recovered().await;
    peer
}

impl PeerPoolState {
    /// The usable connection for `key`.
    fn usable(&self, key: PeerPoolKey) -> Option<&Arc<PeerConnection>> {
        self.slots.get(&key).and_then(PeerSlot::usable)
    }

    /// Records a failed dial. Keeps the connection it was meant to replace, if still open.
    fn failed(&mut self, key: PeerPoolKey, old: Option<Arc<PeerConnection>>) {
        match old.filter(|old| old.is_open()) {
            Some(old) => drop(self.slots.insert(key, PeerSlot::Up(old))),
            None => drop(self.slots.remove(&key)),
        }
    }

    /// Replaces `old` with `new`, of the same class. `old` closes after its last stream, unless it
    /// belongs to another instance and is still in the pool.
    fn supersede(&mut self, old: &Arc<PeerConnection>, new: &Arc<PeerConnection>) {
        if (old.cluster, old.instance) == (new.cluster, new.instance) {
            for slot in self.slots.values_mut() {
                if matches!(slot, PeerSlot::Up(peer) if Arc::ptr_eq(peer, old)) {
                    *slot = PeerSlot::Up(Arc::clone(new));
                }
            }
        }
        let mut left = self.slots.values().filter_map(PeerSlot::peer);
        if !left.any(|peer| Arc::ptr_eq(peer, old)) {
            old.supersede();
        }
    }
}
