//! Determines since when a cause has existed.

use super::service_traffic::{ServiceTraffic, WINDOW_SECS};
use causeway_api::diagnosis::{CauseLocation, DiagnosedCause};
use causeway_api::stats::TrafficPoint;
use std::collections::BTreeMap;

/// A cause that was not seen for longer than this counts as new, in seconds.
const MAX_GAP_SECS: u64 = 60;

/// The start of the latest run of intervals that show a symptom, in Unix seconds.
pub(super) fn start(
    service: &ServiceTraffic<'_>,
    has_symptom: impl Fn(&TrafficPoint) -> bool,
) -> Option<u64> {
    let extend = |points: &[TrafficPoint], from: u64, gap: u64| {
        let earlier = points.iter().rev().filter(|point| point.at <= from && has_symptom(point));
        earlier.fold(from, |start, point| if point.at + gap >= start { point.at } else { start })
    };
    let window = u64::from(WINDOW_SECS);
    let latest = service.recent.iter().rev().find(|point| has_symptom(point))?.at;
    let start = extend(&service.recent, latest, window);
    // Only a run that fills the last minute can have begun before it.
    let fills_minute = start <= service.now.saturating_sub(MAX_GAP_SECS) + window;
    Some(if fills_minute { extend(&service.minutes, start, MAX_GAP_SECS) } else { start })
}

/// When each current cause began or was first noticed.
#[derive(Default)]
pub(super) struct FirstNoticed {
    causes: BTreeMap<(String, CauseLocation), u64>,
    updated: u64,
}

impl FirstNoticed {
    /// Gives each of `causes` a start that stays the same while it lasts, and forgets all others.
    pub(super) fn apply(&mut self, causes: &mut [DiagnosedCause], now: u64) {
        let mut earlier = std::mem::take(&mut self.causes);
        if now.abs_diff(self.updated) > MAX_GAP_SECS {
            earlier.clear();
        }
        self.updated = now;
        for cause in causes {
            let key = (cause.reason.clone(), cause.location.clone());
            let since = earlier.remove(&key).or(cause.since).unwrap_or(now).min(now);
            cause.since = Some(since);
            self.causes.insert(key, since);
        }
    }
}
