//! Judges and formats the figures of some traffic.

use crate::output::{Tone, optional};
use causeway_api::stats::{FailureInfo, ServiceStats, TrafficSummary};
use causeway_model::ReasonCode;
use causeway_wire::telemetry::ResponsibleParty;

/// Traffic with a lower share of successes is failing.
const MIN_SUCCESS_RATIO: f64 = 0.99;
/// Traffic is shedding from this share of shed requests.
const MIN_SHED_RATIO: f64 = 0.01;
/// Traffic is slow if at least two requests, and one in this many, are.
const SLOW_ONE_IN: u64 = 500;
/// It is also slow if its median is this many milliseconds.
pub(in crate::commands) const SLOW_MS: f64 = 500.0;

/// The headers of [`figures`].
pub(in crate::commands) const FIGURES: [&str; 6] =
    ["RATE", "SUCCESS", "P50", "P95", "P99", "STATE"];

/// The condition of some traffic, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub(in crate::commands) enum TrafficState {
    #[display("unreachable")]
    Unreachable,
    #[display("failing,slow")]
    FailingAndSlow,
    #[display("failing")]
    Failing,
    #[display("overdue")]
    Overdue,
    #[display("shedding")]
    Shedding,
    #[display("slow")]
    Slow,
    #[display("client-errors")]
    ClientErrors,
    #[display("ok")]
    Ok,
    #[display("waiting")]
    Waiting,
    #[display("no-endpoints")]
    NoEndpoints,
    #[display("idle")]
    Idle,
}

impl TrafficState {
    pub(in crate::commands) fn of(traffic: &TrafficSummary) -> Self {
        let success = traffic.success_ratio.unwrap_or(1.0);
        let is_failing = success_without_client_errors(traffic) < MIN_SUCCESS_RATIO;
        let is_slow = traffic.slow_requests >= traffic.requests.div_ceil(SLOW_ONE_IN).max(2)
            || traffic.p50_ms.is_some_and(|median| median >= SLOW_MS);
        match (is_failing, is_slow) {
            (true, true) => Self::FailingAndSlow,
            (true, false) => Self::Failing,
            _ if traffic.overdue_requests > 0 => Self::Overdue,
            _ if shed_ratio(traffic) >= MIN_SHED_RATIO => Self::Shedding,
            (false, true) => Self::Slow,
            _ if success < MIN_SUCCESS_RATIO => Self::ClientErrors,
            _ if traffic.success_ratio.is_some() => Self::Ok,
            _ if traffic.waiting_requests > 0 => Self::Waiting,
            _ if traffic.bytes_per_second > 0.0 => Self::Ok,
            _ => Self::Idle,
        }
    }

    pub(in crate::commands) fn of_service(stats: &ServiceStats) -> Self {
        match Self::of(&stats.traffic) {
            _ if stats.unreachable => Self::Unreachable,
            Self::Idle if stats.healthy_endpoints == 0 => Self::NoEndpoints,
            state => state,
        }
    }

    pub(in crate::commands) fn tone(self) -> Tone {
        match self {
            Self::Unreachable | Self::FailingAndSlow | Self::Failing | Self::Overdue => Tone::Bad,
            Self::Shedding | Self::Slow | Self::ClientErrors | Self::NoEndpoints => Tone::Warning,
            Self::Ok | Self::Waiting | Self::Idle => Tone::Plain,
        }
    }
}

/// The share of successes among the calls that did not fail because of their caller.
fn success_without_client_errors(traffic: &TrafficSummary) -> f64 {
    let own = traffic.failures.iter().filter(|failure| is_client_error(failure));
    let own: f64 = own.map(|failure| failure.count as f64).sum();
    let all = traffic.requests as f64 + traffic.connections as f64;
    match traffic.success_ratio {
        Some(ratio) if own < all => (ratio * all).round() / (all - own),
        _ => 1.0,
    }
}

/// An unknown service, port or address does not count, because it may just have been removed.
fn is_client_error(failure: &FailureInfo) -> bool {
    let is_unknown = matches!(
        ReasonCode::from_text(&failure.reason),
        Some(ReasonCode::ServiceUnknown | ReasonCode::PortUnknown | ReasonCode::VipUnknown)
    );
    ResponsibleParty::from_text(&failure.party) == Some(ResponsibleParty::Client) && !is_unknown
}

/// The cells under [`FIGURES`].
pub(in crate::commands) fn figures(traffic: &TrafficSummary, state: TrafficState) -> [String; 6] {
    [
        optional(traffic.success_ratio.map(|_| rate(per_second(traffic)))),
        optional(traffic.success_ratio.map(percent)),
        optional(traffic.p50_ms.map(latency)),
        optional(traffic.p95_ms.map(latency)),
        optional(traffic.p99_ms.map(latency)),
        state.to_string(),
    ]
}

fn shed_ratio(traffic: &TrafficSummary) -> f64 {
    traffic.shed_requests as f64 / traffic.requests.max(1) as f64
}

/// The share of shed requests, or nothing without any.
pub(super) fn shed(traffic: &TrafficSummary) -> String {
    optional((traffic.shed_requests > 0).then(|| share(shed_ratio(traffic))))
}

/// Formats a share that is known to be above zero.
pub(super) fn share(ratio: f64) -> String {
    if ratio < 0.001 { "<0.1%".to_owned() } else { percent(ratio) }
}

/// Requests and connections per second.
pub(in crate::commands) fn per_second(traffic: &TrafficSummary) -> f64 {
    traffic.requests_per_second + traffic.connections_per_second
}

fn rate(per_second: f64) -> String {
    match per_second {
        ..0.1 => "<0.1/s".to_owned(),
        ..100.0 => format!("{per_second:.1}/s"),
        _ => format!("{per_second:.0}/s"),
    }
}

/// Never rounds up to 100%, which would hide rare failures.
fn percent(ratio: f64) -> String {
    if ratio >= 1.0 { "100%".to_owned() } else { format!("{:.1}%", (ratio * 100.0).min(99.9)) }
}

/// Formats milliseconds.
pub(in crate::commands) fn latency(ms: f64) -> String {
    match ms {
        ..10.0 => format!("{ms:.1}ms"),
        ..999.5 => format!("{ms:.0}ms"),
        _ => format!("{:.2}s", ms / 1000.0),
    }
}

/// Formats a number with a decimal prefix: `1.5MB` for the unit `B`.
pub(in crate::commands) fn scaled(value: f64, unit: &str) -> String {
    let prefixes = [(1e9, "G"), (1e6, "M"), (1e3, "k")];
    match prefixes.into_iter().find(|(size, _)| value >= *size) {
        Some((size, prefix)) => format!("{:.1}{prefix}{unit}", value / size),
        None => format!("{value:.0}{unit}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounding_hides_neither_failures_nor_traffic() {
        assert_eq!([1.0, 0.99999, 0.9, 0.0].map(percent), ["100%", "99.9%", "90.0%", "0.0%"]);
        assert_eq!([0.01, 1.26, 1234.4].map(rate), ["<0.1/s", "1.3/s", "1234/s"]);
        assert_eq!([0.42, 12.4, 999.7].map(latency), ["0.4ms", "12ms", "1.00s"]);
        assert_eq!([12.0, 1500.0].map(|bytes| scaled(bytes, "B")), ["12B", "1.5kB"]);
    }

    #[test]
    fn the_state_follows_the_thresholds() {
        let state = |ratio, slow_requests| {
            let traffic = TrafficSummary {
                requests: 1000,
                success_ratio: Some(ratio),
                slow_requests,
                ..Default::default()
            };
            TrafficState::of(&traffic).to_string()
        };
        assert_eq!([state(0.99, 1), state(0.989, 1)], ["ok", "failing"]);
        assert_eq!([state(1.0, 2), state(0.9, 10)], ["slow", "failing,slow"]);
        assert_eq!(TrafficState::of(&TrafficSummary::default()), TrafficState::Idle);
    }

    #[test]
    fn a_service_that_sheds_is_not_ok() {
        let cells = |shed_requests| {
            let traffic = TrafficSummary {
                requests: 10_000,
                shed_requests,
                success_ratio: Some(1.0),
                ..Default::default()
            };
            format!("{} {}", TrafficState::of(&traffic), shed(&traffic))
        };
        assert_eq!([0, 1, 100].map(cells), ["ok ", "ok <0.1%", "shedding 1.0%"]);
    }

    #[test]
    fn waiting_requests_are_not_idle_and_overdue_ones_stand_out() {
        let mut traffic = TrafficSummary { waiting_requests: 3, ..Default::default() };
        assert_eq!(TrafficState::of(&traffic), TrafficState::Waiting);
        traffic.requests = 10;
        traffic.success_ratio = Some(1.0);
        assert_eq!(TrafficState::of(&traffic), TrafficState::Ok);
        traffic.overdue_requests = 1;
        assert_eq!(TrafficState::of(&traffic), TrafficState::Overdue);
    }

    #[test]
    fn client_errors_neither_make_a_service_fail_nor_hide_that_it_does() {
        let state = |ratio, party: &str, count| {
            let reason = "cancelled".to_owned();
            let example = String::new();
            let traffic = TrafficSummary {
                requests: 1000,
                success_ratio: Some(ratio),
                failures: vec![FailureInfo { reason, party: party.to_owned(), count, example }],
                ..Default::default()
            };
            TrafficState::of(&traffic).to_string()
        };
        assert_eq!([state(0.5, "client", 500), state(0.0, "client", 1000)], ["client-errors"; 2]);
        assert_eq!([state(0.0, "client", 995), state(0.5, "", 500)], ["failing"; 2]);
    }
}
