//! Turns counts into rates, ratios and percentiles.

use causeway_api::stats::{FailureInfo, TrafficPoint, TrafficSummary};
use causeway_wire::telemetry::{LatencyHistogram, ResponsibleParty, TrafficCounts};
use std::cmp::Reverse;
use std::time::Duration;

/// A slow request takes at least this long, and [`SLOW_FACTOR`] times the median.
const SLOW_MINIMUM: Duration = Duration::from_millis(500);
const SLOW_FACTOR: u32 = 5;

/// The sum of `parts`, each of which covers its own number of seconds.
pub(super) fn summarize<'a>(
    parts: impl IntoIterator<Item = (&'a TrafficCounts, u32)>,
) -> TrafficSummary {
    let mut all = TrafficCounts::default();
    let mut rates = TrafficSummary::default();
    for (counts, seconds) in parts {
        let rate = |count: u64| count as f64 / f64::from(seconds.max(1));
        rates.requests_per_second += rate(counts.requests);
        rates.connections_per_second += rate(counts.connections);
        rates.bytes_per_second += rate(counts.bytes_to_server) + rate(counts.bytes_to_client);
        all.add(counts);
    }
    // a connection may have begun before the window in which it fails
    all.connections = all.connections.max(all.failed_connections);
    all.failures.sort_by_key(|failure| Reverse(failure.count));
    let failures = all.failures.iter().map(|failure| FailureInfo {
        reason: failure.reason.clone(),
        party: ResponsibleParty::of(&failure.reason).as_str().to_owned(),
        count: failure.count,
        example: failure.example.clone(),
    });
    TrafficSummary {
        requests: all.requests,
        failed_requests: all.failed_requests,
        shed_requests: all.shed_requests.min(all.requests),
        connections: all.connections,
        failed_connections: all.failed_connections,
        retries: all.retries,
        success_ratio: success_ratio(&all),
        p50_ms: millis(&all.latency, 50),
        p95_ms: millis(&all.latency, 95),
        p99_ms: millis(&all.latency, 99),
        max_ms: millis(&all.latency, 100),
        slow_requests: slow_requests(&all.latency),
        requests_over_500ms: count_from(&all.latency, SLOW_MINIMUM),
        waiting_requests: all.waiting.count.into(),
        overdue_requests: all.waiting.overdue.into(),
        oldest_waiting_ms: (all.waiting.count > 0).then_some(all.waiting.oldest_ms.into()),
        failures: failures.collect(),
        ..rates
    }
}

/// The interval of `seconds` that starts `at`.
pub(super) fn point(at: u64, seconds: u64, counts: &TrafficCounts) -> TrafficPoint {
    TrafficPoint {
        at,
        per_second: (counts.requests as f64 + counts.connections as f64) / seconds as f64,
        success_ratio: success_ratio(counts),
        p50_ms: millis(&counts.latency, 50),
        p99_ms: millis(&counts.latency, 99),
        slow_requests: slow_requests(&counts.latency),
    }
}

fn success_ratio(counts: &TrafficCounts) -> Option<f64> {
    let all = counts.requests as f64 + counts.connections as f64;
    let failed = counts.failed_requests as f64 + counts.failed_connections as f64;
    (all > 0.0).then(|| ((all - failed) / all).max(0.0))
}

fn millis(latency: &LatencyHistogram, percent: u8) -> Option<f64> {
    latency.percentile(percent).map(|time| time.as_micros() as f64 / 1000.0)
}

fn slow_requests(latency: &LatencyHistogram) -> u64 {
    let limit = (latency.percentile(50).unwrap_or_default() * SLOW_FACTOR).max(SLOW_MINIMUM);
    count_from(latency, limit)
}

fn count_from(latency: &LatencyHistogram, limit: Duration) -> u64 {
    latency.buckets().filter(|(time, _)| *time >= limit).map(|(_, count)| count).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failure_in_ten_and_one_slow_request_in_a_hundred_show() {
        let mut counts = TrafficCounts { requests: 100, failed_requests: 10, ..Default::default() };
        (0..99).for_each(|_| counts.latency.record(Duration::from_millis(2)));
        counts.latency.record(Duration::from_secs(1));
        counts.add_failure("timeout", 1, "");
        counts.add_failure("http-500", 9, "GET /");
        let summary = summarize([(&counts, 10), (&counts, 50)]);
        assert_eq!((summary.requests_per_second, summary.success_ratio), (12.0, Some(0.9)));
        assert!((1.85..2.15).contains(&summary.p95_ms.unwrap()), "{summary:?}");
        assert!((930.0..1070.0).contains(&summary.p99_ms.unwrap()), "{summary:?}");
        assert_eq!((summary.slow_requests, summary.failures[0].count), (2, 18));
        assert_eq!(summarize([]), TrafficSummary::default());
    }
}
