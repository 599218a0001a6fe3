//! The balancer of one port of a service, with what is counted of it.

use super::lock;
use super::metrics::{BalanceMetrics, PortBalancerMetrics};
use crate::candidates::PeerTarget;
use crate::http_proxy::protocol_detection::DETECTION_TIMEOUT;
use causeway_balance::{
    Balancer, BalancerChoice, BalancerSettings, EndpointCandidate, EndpointFault, TrafficClass, TrafficVolume,
};
use causeway_model::{PortKey, ServiceName};
use std::sync::Mutex;
use std::time::{Duration, Instant};

const LOG_TARGET: &str = "causeway_sidecar::balance::line";

/// When nobody has waited for a healthy endpoint for so long, the next one to find none waits again.
const UNHEALTHY_RESET_AFTER: Duration = Duration::from_secs(10);

/// Since when connections find no healthy endpoint, and when the last one did.
type UnhealthyPeriod = Option<(Instant, Instant)>;

/// What is known of the endpoints of one port of a service, and of what it carries.
pub(crate) struct PortBalancer {
    name: String,
    balancer: Mutex<Balancer<PeerTarget>>,
    volume: Mutex<TrafficVolume>,
    unhealthy_period: Mutex<UnhealthyPeriod>,
    detection_timeout: Mutex<Duration>,
    counts: PortBalancerMetrics,
}

impl PortBalancer {
    pub(super) fn new(
        settings: BalancerSettings,
        return_jitter: f64,
        (service, port): (&ServiceName, PortKey),
        metrics: &BalanceMetrics,
    ) -> Self {
        Self {
            name: format!("{service}:{port}"),
            balancer: Mutex::new(Balancer::new(settings, return_jitter)),
            volume: Mutex::default(),
            unhealthy_period: Mutex::default(),
            detection_timeout: Mutex::new(DETECTION_TIMEOUT),
            counts: metrics.for_port(service, port),
        }
    }

    /// What is counted of all.
    pub(crate) fn metrics(&self) -> &BalanceMetrics {
        self.counts.totals()
    }

    /// How long an application is given for its first word, before its server may have the first.
    pub(crate) fn detection_timeout(&self) -> Duration {
        *lock(&self.detection_timeout)
    }

    /// What an application is to be given from now on, after what was seen of those before.
    pub(crate) fn set_detection_timeout(&self, detection_timeout: Duration) {
        *lock(&self.detection_timeout) = detection_timeout;
    }

    /// What kind of traffic it carries lately.
    pub(crate) fn class(&self) -> TrafficClass {
        lock(&self.volume).class()
    }

    /// A connection that goes on carried `bytes` more.
    pub(super) fn record_progress(&self, bytes: u64) {
        self.update_volume(|volume| volume.record_progress(bytes));
    }

    /// A connection ended that carried `bytes` which nobody told yet, both ways together.
    pub(super) fn record_final_bytes(&self, bytes: u64) {
        self.update_volume(|volume| volume.record_end(bytes));
    }

    fn update_volume(&self, note: impl FnOnce(&mut TrafficVolume)) {
        let mut volume = lock(&self.volume);
        let before = volume.class();
        note(&mut volume);
        let class = volume.class();
        if class != before {
            tracing::debug!(target: LOG_TARGET, service = self.name, ?class, "what a service carries is judged anew");
        }
    }

    /// Until when a connection that finds only unhealthy endpoints at `now` waits for another: for `patience` from when the first one found
    /// none, so that what goes on for long delays nobody.
    pub(crate) fn healthy_wait_deadline(&self, now: Instant, max_wait: Duration) -> Instant {
        let mut unhealthy_period = lock(&self.unhealthy_period);
        let is_recent =
            |(_, last): &(Instant, Instant)| now.saturating_duration_since(*last) < UNHEALTHY_RESET_AFTER;
        let since = unhealthy_period.filter(is_recent).map_or(now, |(since, _)| since);
        *unhealthy_period = Some((since, now));
        since + max_wait
    }

    /// Which of `candidates` gets a connection. Whoever calls this tells [`release`](Self::ended).
    pub(super) fn choose(
        &self,
        candidates: &[EndpointCandidate<PeerTarget>],
    ) -> Option<BalancerChoice<PeerTarget>> {
        let random = [rand::random(), rand::random(), rand::random()];
        let mut balancer = lock(&self.balancer);
        let choice = balancer.choose(candidates, Instant::now(), random)?;
        let ejected = balancer.ejected();
        drop(balancer);
        self.counts.set_ejected(ejected);
        self.counts.set_spilled(choice.spilled);
        self.metrics().record_pick(choice.tier.kind());
        if choice.trial {
            self.metrics().trials.inc();
        }
        tracing::debug!(
            target: LOG_TARGET,
            service = self.name,
            endpoint = ?choice.key,
            tier = choice.tier.kind(),
            path = choice.tier.path,
            share = choice.share,
            trial = choice.trial,
            ejected,
            of = candidates.len(),
            "chose an endpoint"
        );
        Some(choice)
    }

    /// Whether a connection to `target` may be made without being asked for.
    pub(crate) fn may_connect(&self, target: PeerTarget) -> bool {
        lock(&self.balancer).may_connect(target, Instant::now())
    }

    pub(super) fn record_accepted(&self, target: PeerTarget, took: Duration) {
        lock(&self.balancer).accepted(target, took, Instant::now());
    }

    pub(super) fn record_response(&self, target: PeerTarget, took: Option<Duration>) {
        lock(&self.balancer).answered(target, took, Instant::now());
    }

    pub(super) fn record_hedge_loss(&self, target: PeerTarget, after: Duration) {
        lock(&self.balancer).abandoned(target, after, Instant::now());
    }

    pub(super) fn release(&self, target: PeerTarget, trial: bool) {
        let mut balancer = lock(&self.balancer);
        balancer.ended(target, trial, Instant::now());
        let ejected = balancer.ejected();
        drop(balancer);
        self.counts.set_ejected(ejected);
    }

    /// `target` failed, in an attempt that began at `began`.
    pub(super) fn record_failure(&self, target: PeerTarget, fault: EndpointFault, began: Instant) {
        let mut balancer = lock(&self.balancer);
        let Some(ejection) = balancer.failed(target, fault, (began, Instant::now()), rand::random()) else {
            return;
        };
        let ejected = balancer.ejected();
        drop(balancer);
        self.counts.set_ejected(ejected);
        self.metrics().record_ejection(ejection.fault.reason());
        tracing::debug!(
            target: LOG_TARGET,
            service = self.name,
            endpoint = ?target,
            reason = ejection.fault.reason(),
            lasts = ?ejection.duration,
            ejected,
            "ejected an endpoint"
        );
    }

    /// Whether `target` is ejected, or was and has not been tried since.
    #[cfg(test)]
    pub(crate) fn ejected(&self) -> usize {
        lock(&self.balancer).ejected()
    }
}
