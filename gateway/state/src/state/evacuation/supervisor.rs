//! The leader's periodic check of one evacuation.

use super::baseline::{BASELINE_WINDOWS, load_baselines};
use super::detection::{CopyHistory, HarmDetector};
use super::observation::{FleetWindows, observe_fleet};
use super::older_releases::ignores_limits;
use super::placement::locate_all;
use super::progress;
use crate::ClusterPeers;
use crate::state::GatewayState;
use crate::state::assessments::Assessment;
use crate::state::assessments::restriction::{
    LONG_WINDOW, RestrictionStage, SHORT_WINDOW, ServiceEvidence, ServiceRestriction,
};
use crate::verdict::MIN_EVIDENCE;
use causeway_api::EvacuationProgress;
use causeway_catalog::EvacuationRecord;
use causeway_model::ServiceName;
use causeway_wire::evacuation::{MAX_LIMITED_SERVICES, OtherCopy, SharedAssessment};
use std::collections::BTreeMap;
use std::time::Duration;

/// The percentage of moved calls that may fail or be shed, unless the operator sets another.
pub const DEFAULT_ERROR_INCREASE: u8 = 5;

/// Lasts while this gateway leads, and the evacuation keeps its settings.
pub(super) struct EvacuationSupervisor<'a> {
    state: &'a GatewayState,
    assessment: Assessment,
    copies: CopyHistory,
}

impl<'a> EvacuationSupervisor<'a> {
    /// Continues from the latest assessment, whichever gateway made it.
    pub(super) async fn new(state: &'a GatewayState, record: &EvacuationRecord) -> Self {
        let scope = &record.settings.scope;
        let mut services = BTreeMap::new();
        let baselines = match state.assessments.get(record) {
            Some(earlier) => {
                for (name, mut restriction) in earlier.restrictions(record) {
                    // The former leader had another clock, and other statistics.
                    restriction.changed_at = state.telemetry.now();
                    services.insert(name.clone(), restriction);
                }
                earlier.baselines.clone()
            }
            None => load_baselines(&observe_fleet(state, scope, BASELINE_WINDOWS[0]).await),
        };
        let assessment = Assessment {
            scope: scope.clone(),
            started_at: record.started_at,
            generation: record.generation,
            version: 0,
            baselines,
            services,
            progress: EvacuationProgress::default(),
            received: None,
        };
        Self { state, assessment, copies: CopyHistory::default() }
    }

    /// Judges each service, `age` after the settings of `record` were made, and publishes the
    /// result. Returns a reason if the whole evacuation must be rolled back.
    pub(super) async fn check(
        &mut self,
        peers: &ClusterPeers,
        record: &EvacuationRecord,
        age: Duration,
    ) -> Option<String> {
        let state = self.state;
        let scope = &record.settings.scope;
        let age = u32::try_from(age.as_secs()).unwrap_or(LONG_WINDOW);
        let (short, long) = tokio::join!(
            observe_fleet(state, scope, SHORT_WINDOW),
            observe_fleet(state, scope, age.clamp(SHORT_WINDOW, LONG_WINDOW))
        );
        let seen = FleetWindows { short, long, places: locate_all(&state.services, scope).await };
        let services = self.judge_services(record, &seen);
        let reason = self.reason_to_undo(record, &seen, &services);
        self.replace_services(record, services);
        self.assessment.progress = progress::measure(state, record, &self.assessment, &seen);
        self.assessment.version = state.assessments.next_version();
        state.assessments.set(self.assessment.clone());
        // A sibling that misses it gets the next one.
        let json = serde_json::to_string(&self.assessment).unwrap_or_default();
        state.replica.tell_gateways(peers, SharedAssessment { json }.into()).await;
        reason
    }

    fn judge_services(
        &mut self,
        record: &EvacuationRecord,
        seen: &FleetWindows,
    ) -> BTreeMap<ServiceName, ServiceRestriction> {
        let settings = &record.settings;
        let detector = HarmDetector {
            own: self.state.replica.node.cluster().id,
            errors: &settings.baseline,
            loads: &self.assessment.baselines,
            max_increase: settings.max_error_increase.unwrap_or(DEFAULT_ERROR_INCREASE),
        };
        let now = self.state.telemetry.now();
        let lost = self.copies.update(now, &seen.long);
        // After a restart, endpoints are missing until their sidecars and links are back.
        let is_starting = self.state.replica.uptime().as_secs() < u64::from(LONG_WINDOW);
        let mut services = self.assessment.services.clone();
        services.retain(|name, _| is_starting || seen.places.contains_key(name));
        for (name, place) in &seen.places {
            let before = services.get(name).copied();
            let is_idle = before.is_none() && !seen.long.services.contains_key(name);
            if is_idle || (is_starting && !place.is_healthy_inside) {
                continue;
            }
            let moved = before.map_or(100, |before| before.limit).min(record.percent);
            let mut long = detector.examine(name, moved, &seen.long);
            long.harm = lost.get(name).copied().or(long.harm);
            let evidence = ServiceEvidence {
                now,
                percent: record.percent,
                ramp_seconds: settings.ramp_seconds,
                can_return: settings.max_error_increase.is_some() && place.is_healthy_inside,
                expected: detector.expectation(name),
                short: detector.examine(name, moved, &seen.short),
                long,
            };
            match ServiceRestriction::next(before, &evidence) {
                Some(next) => services.insert(name.clone(), next),
                None => services.remove(name),
            };
        }
        services
    }

    /// An evacuation ends if it moves nothing any more, or if a service cannot return on its own.
    fn reason_to_undo(
        &self,
        record: &EvacuationRecord,
        seen: &FleetWindows,
        services: &BTreeMap<ServiceName, ServiceRestriction>,
    ) -> Option<String> {
        let state = self.state;
        let is_back = |service: &ServiceRestriction| service.stage == RestrictionStage::RolledBack;
        let moves_others = seen.places.iter().any(|(name, place)| {
            !services.contains_key(name)
                && (place.other_copy != OtherCopy::Missing || seen.long.has_other_copy(name))
        });
        // Only a rollback in this check counts: later, the others may just have been stopped.
        let is_new =
            services.keys().any(|name| !self.assessment.services.get(name).is_some_and(is_back));
        let is_over = is_new && !moves_others && services.values().all(is_back);
        let mut returning = services.iter().filter(|(_, service)| service.is_rolling_back());
        let are_too_many = returning.clone().count() > MAX_LIMITED_SERVICES;
        let has_older_callers = |name: &ServiceName| {
            let mut clusters = seen.long.services.get(name).into_iter().flatten();
            ignores_limits(state, state.replica.node.cluster().id)
                || clusters.any(|(cluster, outcomes)| {
                    outcomes.callers.failed_elsewhere > 0 && ignores_limits(state, *cluster)
                })
        };
        // Older callers do not follow a hold either, so their calls would keep failing.
        let mut held = services.iter().filter(|(_, service)| {
            service.is_held() && service.harm.regression.sample.failed >= MIN_EVIDENCE
        });
        let (name, cause) = returning
            .find(|(name, _)| is_over || are_too_many || has_older_callers(name))
            .or_else(|| held.find(|(name, _)| has_older_callers(name)))?;
        cause.describe(name, record, &state.replica).reason
    }

    /// Keeps the services with the lowest limits, and logs what has changed.
    fn replace_services(
        &mut self,
        record: &EvacuationRecord,
        services: BTreeMap<ServiceName, ServiceRestriction>,
    ) {
        let mut services: Vec<_> = services.into_iter().collect();
        services.sort_by_key(|(_, restriction)| restriction.limit);
        services.truncate(MAX_LIMITED_SERVICES);
        let scope = &record.settings.scope;
        let mut earlier = std::mem::take(&mut self.assessment.services);
        for (service, new) in &services {
            let before = earlier.remove(service);
            if before.is_none_or(|before| before.stage != new.stage || before.limit != new.limit) {
                let shown = new.describe(service, record, &self.state.replica);
                tracing::warn!(
                    %service,
                    "evacuation of {scope}: {}, {}% moved, because {}",
                    shown.state,
                    shown.percent,
                    shown.reason.unwrap_or_default()
                );
            }
        }
        for service in earlier.keys() {
            tracing::info!(%service, "evacuation of {scope}: the service is no longer held back");
        }
        self.assessment.services.extend(services);
    }
}
