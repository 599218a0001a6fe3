//! The balancer and metrics of one service port.

use crate::metrics::{BalanceMetrics, PortBalancerMetrics};
use crate::peer::PeerTarget;
use causeway_balance::{
    Balancer, BalancerChoice, BalancerSettings, CallAttributes, CallOutcome, EndpointCandidate,
    EndpointFault, LoadReport, TrafficClass, TrafficVolume,
};
use causeway_model::{PortKey, ServiceName};
use causeway_policy::route::CompiledRule;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// How long to wait for the first bytes, plus up to 1 ms of timer slack. Local HTTP requests start
/// 0.02 to 0.4 ms after connecting; TLS, which is opaque anyway, after 2 to 4 ms.
pub(crate) const DETECTION_TIMEOUT: Duration = Duration::from_millis(1);
/// After this long without anyone waiting for a healthy endpoint, the wait starts over.
const UNHEALTHY_RESET_AFTER: Duration = Duration::from_secs(10);

/// When connections first and last found no healthy endpoint.
type UnhealthyPeriod = Option<(Instant, Instant)>;

/// Endpoint state and traffic class of one service port.
pub(crate) struct PortBalancer {
    name: String,
    balancer: Mutex<Balancer<PeerTarget>>,
    volume: Mutex<TrafficVolume>,
    unhealthy_period: Mutex<UnhealthyPeriod>,
    detection_timeout: Mutex<Duration>,
    /// The endpoint that the client has affinity to, and until when.
    affinity: Mutex<Option<(PeerTarget, Instant)>>,
    counts: PortBalancerMetrics,
    settings: BalancerSettings,
    /// Its `outlierDetection` overrides the settings, for as long as the rule exists.
    rule: Mutex<Weak<CompiledRule>>,
}

impl PortBalancer {
    pub(super) fn new(
        settings: BalancerSettings,
        return_jitter: f64,
        service: &ServiceName,
        port: PortKey,
        metrics: &BalanceMetrics,
    ) -> Self {
        Self {
            name: format!("{service}:{port}"),
            balancer: Mutex::new(Balancer::new(settings, return_jitter)),
            volume: Mutex::default(),
            unhealthy_period: Mutex::default(),
            detection_timeout: Mutex::new(DETECTION_TIMEOUT),
            affinity: Mutex::default(),
            settings,
            rule: Mutex::default(),
            counts: metrics.for_port(service, port),
        }
    }

    /// The metrics shared by all balancers.
    pub(crate) fn metrics(&self) -> &BalanceMetrics {
        self.counts.totals()
    }

    /// Applies the `outlierDetection` of `rule`.
    pub(crate) fn set_rule(&self, rule: &Arc<CompiledRule>) {
        *self.rule.lock() = Arc::downgrade(rule);
    }

    fn ejection_settings(&self) -> BalancerSettings {
        let spec = self.rule.lock().upgrade().and_then(|rule| rule.spec().outlier_detection);
        let (Some(spec), own) = (spec, self.settings) else { return self.settings };
        let ejection = spec.ejection_time.map_or(own.ejection, |time| time.get());
        let percent = spec.max_ejected_percent.and_then(|percent| percent.get().try_into().ok());
        BalancerSettings {
            consecutive_failures: spec
                .consecutive_errors
                .map_or(own.consecutive_failures, u32::from),
            always_ejects: true,
            ejection,
            longest_ejection: own.longest_ejection.max(ejection),
            max_ejected: percent.unwrap_or(own.max_ejected),
            ..own
        }
    }

    /// How long to wait for the client's first bytes before assuming a server-first protocol.
    pub(crate) fn detection_timeout(&self) -> Duration {
        *self.detection_timeout.lock()
    }

    /// Adjusts the detection timeout, based on earlier connections.
    pub(crate) fn set_detection_timeout(&self, detection_timeout: Duration) {
        *self.detection_timeout.lock() = detection_timeout;
    }

    /// Locks the client's affinity for a pick, so that all workers choose the same endpoint.
    pub(crate) fn affinity(&self) -> MutexGuard<'_, Option<(PeerTarget, Instant)>> {
        let mut affinity = self.affinity.lock();
        affinity.take_if(|(_, until)| *until <= Instant::now());
        affinity
    }

    /// The class of recent traffic.
    pub(crate) fn class(&self) -> TrafficClass {
        self.volume.lock().class()
    }

    /// Records `bytes` more on an open connection.
    pub(super) fn record_progress(&self, bytes: u64) {
        self.update_volume(|volume| volume.record_progress(bytes));
    }

    /// Records the end of a connection with `bytes` not yet reported, both directions combined.
    pub(super) fn record_final_bytes(&self, bytes: u64) {
        self.update_volume(|volume| volume.record_end(bytes));
    }

    fn update_volume(&self, note: impl FnOnce(&mut TrafficVolume)) {
        let mut volume = self.volume.lock();
        let before = volume.class();
        note(&mut volume);
        let class = volume.class();
        if class != before {
            tracing::debug!(service = self.name, ?class, "service traffic class changed");
        }
    }

    /// Returns how long a connection that finds only unhealthy endpoints waits for a healthy one.
    /// `max_wait` counts from the first such connection, so a long outage does not delay them all.
    pub(crate) fn healthy_wait_deadline(&self, now: Instant, max_wait: Duration) -> Instant {
        let mut unhealthy_period = self.unhealthy_period.lock();
        let is_recent = |(_, last): &(Instant, Instant)| {
            now.saturating_duration_since(*last) < UNHEALTHY_RESET_AFTER
        };
        let since = unhealthy_period.filter(is_recent).map_or(now, |(since, _)| since);
        *unhealthy_period = Some((since, now));
        since + max_wait
    }

    /// Picks one of `candidates`. The caller must later call [`release`](Self::release).
    pub(super) fn choose(
        &self,
        candidates: &[EndpointCandidate<PeerTarget>],
        call: CallAttributes,
    ) -> Option<BalancerChoice<PeerTarget>> {
        let random = rand::random();
        let mut balancer = self.balancer.lock();
        let choice = balancer.choose_for(call, candidates, Instant::now(), random)?;
        let ejected = balancer.ejected();
        drop(balancer);
        self.counts.set_ejected(ejected);
        self.counts.set_spilled(choice.spilled);
        self.metrics().record_pick(choice.tier.kind());
        if choice.trial {
            self.metrics().trials.inc();
        }
        tracing::debug!(
            service = self.name,
            endpoint = ?choice.key,
            tier = choice.tier.kind(),
            path = choice.tier.path,
            share = choice.share,
            trial = choice.trial,
            overflow = ?choice.overflow,
            ejected,
            of = candidates.len(),
            "chose an endpoint"
        );
        Some(choice)
    }

    /// Whether `target` may be dialed ahead of demand.
    pub(crate) fn may_connect(&self, target: PeerTarget) -> bool {
        self.balancer.lock().may_connect(target, Instant::now())
    }

    /// The endpoints that recent calls could choose from.
    pub(crate) fn endpoints(&self) -> BTreeSet<PeerTarget> {
        self.balancer.lock().keys().collect()
    }

    pub(super) fn record_accepted(&self, target: PeerTarget, took: Duration) {
        self.balancer.lock().accepted(target, took, Instant::now());
    }

    pub(super) fn record_response(&self, target: PeerTarget) {
        self.balancer.lock().answered(target, Instant::now());
    }

    pub(super) fn record_wait(&self, target: PeerTarget, after: Duration) {
        self.balancer.lock().waited(target, after, Instant::now());
    }

    /// See [`Balancer::end_wait`].
    pub(super) fn end_wait(
        &self,
        choice: &BalancerChoice<PeerTarget>,
        outcome: CallOutcome,
        sent: Instant,
        load: Option<LoadReport>,
    ) -> CallOutcome {
        if let Some(load) = &load {
            tracing::debug!(endpoint = ?choice.key, ?load, "received a load report");
        }
        let now = Instant::now();
        self.balancer.lock().end_wait(choice, outcome, now - sent, load, now)
    }

    /// See [`Balancer::timed_out`].
    pub(super) fn record_timeout(&self, target: PeerTarget, began: Instant) -> bool {
        self.balancer.lock().timed_out(target, began, Instant::now())
    }

    /// See [`Balancer::blame_operation`].
    pub(super) fn blame_operation(&self, choice: &BalancerChoice<PeerTarget>) -> bool {
        let mut balancer = self.balancer.lock();
        balancer.set_settings(self.ejection_settings());
        balancer.blame_operation(choice, Instant::now())
    }

    /// Whether `spill-in-flight` is set.
    pub(crate) fn has_in_flight_limit(&self) -> bool {
        self.settings.spill_in_flight.is_some()
    }

    pub(super) fn release(&self, choice: &BalancerChoice<PeerTarget>, outcome: CallOutcome) {
        let mut balancer = self.balancer.lock();
        balancer.ended(choice, outcome, Instant::now());
        let ejected = balancer.ejected();
        drop(balancer);
        self.counts.set_ejected(ejected);
    }

    /// Records a failure of `target` in an attempt that started at `began`.
    pub(super) fn record_failure(&self, target: PeerTarget, fault: EndpointFault, began: Instant) {
        let mut balancer = self.balancer.lock();
        balancer.set_settings(self.ejection_settings());
        let Some(ejection) = balancer.failed(target, fault, began, Instant::now(), rand::random())
        else {
            return;
        };
        let ejected = balancer.ejected();
        drop(balancer);
        self.counts.set_ejected(ejected);
        self.metrics().record_ejection(ejection.fault.reason());
        tracing::debug!(
            service = self.name,
            endpoint = ?target,
            reason = ejection.fault.reason(),
            lasts = ?ejection.duration,
            ejected,
            "ejected an endpoint"
        );
    }

    /// The number of endpoints that are ejected or awaiting a trial.
    #[cfg(test)]
    pub(crate) fn ejected(&self) -> usize {
        self.balancer.lock().ejected()
    }
}
