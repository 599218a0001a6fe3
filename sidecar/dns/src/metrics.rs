//! DNS server metrics.

use crate::failure_streak::FailureStreak;
use causeway_runtime::metric_set;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};

type OneLabelFamily<M> = Family<[(&'static str, &'static str); 1], M>;

/// The query types with their own label value; the last covers all others.
const TYPES: [(RecordType, &str); 9] = [
    (RecordType::A, "A"),
    (RecordType::AAAA, "AAAA"),
    (RecordType::SRV, "SRV"),
    (RecordType::HTTPS, "HTTPS"),
    (RecordType::PTR, "PTR"),
    (RecordType::TXT, "TXT"),
    (RecordType::SOA, "SOA"),
    (RecordType::ANY, "ANY"),
    (RecordType::ZERO, "other"),
];

/// The response codes with their own label value, in numeric order; the last covers all others.
const CODES: [&str; 7] =
    ["NOERROR", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED", "other"];

/// The source of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AnswerSource {
    /// The mesh zones.
    Mesh,
    /// An upstream or the cache.
    Forwarded,
}

const SOURCES: [&str; 2] = ["mesh", "forwarded"];

/// The metrics of a DNS server. Clones share their values.
#[derive(Clone, Debug)]
pub struct DnsMetrics(Arc<DnsSeries>);

metric_set! {
    /// The metric handles behind [`DnsMetrics`].
    pub struct DnsMetricHandles in "dns" {
        /// Queries by zone and type.
        questions: Family<[(&'static str, &'static str); 2], Counter>,
        /// Answers by response code.
        answers: OneLabelFamily<Counter>,
        // from 4 us (a known name) to about 4 s
        /// Time from a query to its answer.
        seconds: OneLabelFamily<Histogram> =
            Family::new_with_constructor(|| Histogram::new(exponential_buckets(4e-6, 4.0, 11))),
        /// Failed upstream queries, by upstream and reason.
        upstream_failures: Family<[(&'static str, String); 2], Counter>,
        /// Forwarded queries answered from the cache.
        pub cache_hits: Counter,
        /// Forwarded queries not found in the cache.
        pub cache_misses: Counter,
        /// Size of the answer cache in bytes.
        pub cache_bytes: Gauge,
        /// Queries and connections refused, by the limit that was reached.
        refused: OneLabelFamily<Counter>,
        /// Queries waiting for an answer.
        pub pending: Gauge,
        /// Open TCP connections.
        pub tcp_open: Gauge,
        /// Upstreams that forward queries back to this server.
        pub loops: Gauge,
    }
}

/// The metrics, and the series that every query counts in.
#[derive(Debug)]
struct DnsSeries {
    all: DnsMetricHandles,
    by_type: [[Counter; TYPES.len()]; SOURCES.len()],
    by_code: [Counter; CODES.len()],
    by_source: [Histogram; SOURCES.len()],
    failures: FailureStreak,
}

impl Deref for DnsMetrics {
    type Target = DnsMetricHandles;

    fn deref(&self) -> &DnsMetricHandles {
        &self.0.all
    }
}

impl Default for DnsMetrics {
    fn default() -> Self {
        Self::new()
    }
}

impl DnsMetrics {
    /// Creates zeroed metrics.
    pub fn new() -> Self {
        let all = DnsMetricHandles::default();
        let DnsMetricHandles { questions, answers, seconds, .. } = &all;
        let by_type = SOURCES.map(|source| {
            TYPES
                .map(|(_, kind)| questions.get_or_create_owned(&[("zone", source), ("type", kind)]))
        });
        let by_code = CODES.map(|code| answers.get_or_create_owned(&[("rcode", code)]));
        let by_source = SOURCES.map(|source| seconds.get_or_create_owned(&[("zone", source)]));
        let failures = FailureStreak::default();
        Self(Arc::new(DnsSeries { all, by_type, by_code, by_source, failures }))
    }

    /// What was observed, if the upstreams have stopped answering.
    pub fn upstream_outage(&self) -> Option<String> {
        self.0.failures.describe(Instant::now())
    }

    pub(crate) fn upstream_answered(&self) {
        self.0.failures.reset();
    }

    pub(crate) fn count_question(&self, source: AnswerSource, kind: RecordType) {
        let at = TYPES.iter().position(|&(known, _)| known == kind).unwrap_or(TYPES.len() - 1);
        self.0.by_type[source as usize][at].inc();
    }

    pub(crate) fn count_answer(&self, code: ResponseCode) {
        let at = usize::from(u16::from(code)).min(CODES.len() - 1);
        self.0.by_code[at].inc();
    }

    pub(crate) fn observe_latency(&self, source: AnswerSource, time: Duration) {
        self.0.by_source[source as usize].observe(time.as_secs_f64());
    }

    pub(crate) fn upstream_failed(&self, upstream: SocketAddr, reason: &'static str) {
        let labels = [("upstream", upstream.to_string()), ("reason", reason.to_owned())];
        self.upstream_failures.get_or_create(&labels).inc();
        self.0.failures.record(upstream, reason, Instant::now());
    }

    pub(crate) fn count_refused(&self, bound: &'static str) {
        self.refused.get_or_create(&[("bound", bound)]).inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::encoding::text::encode;
    use prometheus_client::registry::Registry;

    #[test]
    fn metrics_are_labeled_by_type_code_and_limit() {
        let metrics = DnsMetrics::new();
        let mut registry = Registry::default();
        metrics.register(&mut registry);
        metrics.count_question(AnswerSource::Mesh, RecordType::A);
        metrics.count_question(AnswerSource::Forwarded, RecordType::CAA);
        metrics.count_answer(ResponseCode::NXDomain);
        metrics.count_answer(ResponseCode::BADVERS);
        metrics.observe_latency(AnswerSource::Mesh, Duration::from_micros(9));
        metrics.upstream_failed("192.0.2.1:53".parse().unwrap(), "timeout");
        metrics.count_refused("pending");
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        for line in [
            r#"dns_questions_total{zone="mesh",type="A"} 1"#,
            r#"dns_questions_total{zone="forwarded",type="other"} 1"#,
            r#"dns_answers_total{rcode="NXDOMAIN"} 1"#,
            r#"dns_answers_total{rcode="other"} 1"#,
            r#"dns_seconds_count{zone="mesh"} 1"#,
            r#"dns_upstream_failures_total{upstream="192.0.2.1:53",reason="timeout"} 1"#,
            r#"dns_refused_total{bound="pending"} 1"#,
        ] {
            assert!(text.contains(line), "{line} is not in\n{text}");
        }
    }
}
