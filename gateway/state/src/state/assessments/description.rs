//! Explains to operators why a service does not simply follow an evacuation.

use super::restriction::{FallbackCause, RestrictionStage, ServiceRestriction};
use crate::state::replica::ClusterReplica;
use crate::verdict::{RegressionKind, losses};
use causeway_api::{ImpededService, ImpededState};
use causeway_catalog::EvacuationRecord;
use causeway_model::ServiceName;
use causeway_wire::evacuation::CallSample;

impl ServiceRestriction {
    pub(crate) fn describe(
        &self,
        name: &ServiceName,
        record: &EvacuationRecord,
        replica: &ClusterReplica,
    ) -> ImpededService {
        let state = match self.stage {
            RestrictionStage::Trial => ImpededState::Returning,
            RestrictionStage::RolledBack => ImpededState::RolledBack,
            RestrictionStage::Retrying => ImpededState::Retrying,
            RestrictionStage::Held | RestrictionStage::Probing => ImpededState::Held,
            RestrictionStage::NoBetter(_) | RestrictionStage::NoReturn => ImpededState::Degraded,
        };
        let seen_in = replica.cluster_name(self.harm.seen_in);
        let mut reason = format!("{}, as seen in {seen_in}", self.describe_harm(name));
        if self.stage == RestrictionStage::Retrying {
            reason += ", before the evacuation was repeated";
        }
        if let Some(obstacle) = self.obstacle_to_return(record) {
            reason = format!("{reason}; {obstacle}");
        }
        ImpededService {
            service: name.to_string(),
            state: state.into(),
            percent: self.limit.min(record.percent),
            since: Some(self.since),
            reason: Some(reason),
        }
    }

    fn describe_harm(&self, name: &ServiceName) -> String {
        let CallSample { calls, failed, shed, p50_ms, .. } = self.harm.regression.sample;
        match (self.harm.fallback, self.harm.regression.kind) {
            (Some(FallbackCause::Lost), _) => format!("{name} lost all its other endpoints"),
            (Some(FallbackCause::Ejected), _) => format!("all moved calls to {name} failed"),
            (None, RegressionKind::Errors) => format!("{failed} of {calls} calls to {name} failed"),
            (None, RegressionKind::Shedding) => {
                format!("{shed} of {calls} calls to {name} were shed")
            }
            (None, RegressionKind::Latency) => {
                format!("the median latency of {name} rose to {p50_ms} ms")
            }
        }
    }

    fn obstacle_to_return(&self, record: &EvacuationRecord) -> Option<String> {
        let scope = &record.settings.scope;
        Some(match self.stage {
            RestrictionStage::NoBetter(inside) => {
                let lost = format!("{} of {} calls", losses(inside), inside.calls);
                let mut text = format!("{scope} is no better: {lost} failed or were shed there");
                if inside.p50_ms > 0 {
                    text += &format!(", and the median latency was {} ms", inside.p50_ms);
                }
                text
            }
            RestrictionStage::NoReturn if record.settings.max_error_increase.is_none() => {
                "rollback is turned off".to_owned()
            }
            RestrictionStage::NoReturn => format!("{scope} has no healthy endpoint"),
            _ => return None,
        })
    }
}
