//! Forwards queries outside the mesh zones to the upstreams. Identical concurrent queries are
//! coalesced, and answers are cached for their TTL.

mod cache;
mod exchange;
mod loop_detection;
mod message;
mod upstream;

pub(crate) use message::UpstreamAnswer;

use crate::config::DnsLimits;
use crate::metrics::DnsMetrics;
use crate::question::DnsQuestion;
use crate::reply::{ExtendedDnsError, ExtendedErrorCode};
use crate::single_flight::SingleFlight;
use cache::{DnsCache, DnsCacheKey};
use exchange::DnsExchangeError;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use loop_detection::DnsLoopDetector;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;
use upstream::DnsUpstream;

/// How many times the list of upstreams is tried, since a datagram may be lost.
const ROUNDS: u32 = 2;

/// The result of a forwarded query.
pub(crate) type DnsForwardResult = Result<Arc<UpstreamAnswer>, ExtendedDnsError>;

/// Queries upstreams and caches their answers.
#[derive(Debug)]
pub(crate) struct DnsForwarder {
    upstreams: Vec<DnsUpstream>,
    cache: Mutex<DnsCache>,
    in_flight: SingleFlight<DnsCacheKey, DnsForwardResult>,
    probes: DnsLoopDetector,
    upstream_timeout: Duration,
    metrics: DnsMetrics,
}

impl DnsForwarder {
    /// Creates a forwarder; `None` if there are no upstreams.
    pub(crate) fn new(
        upstreams: &[SocketAddr],
        limits: &DnsLimits,
        metrics: DnsMetrics,
    ) -> Option<Self> {
        (!upstreams.is_empty()).then(|| Self {
            upstreams: upstreams.iter().map(|&address| DnsUpstream::new(address)).collect(),
            cache: Mutex::new(DnsCache::new(limits.cache_bytes)),
            in_flight: SingleFlight::default(),
            probes: DnsLoopDetector::default(),
            upstream_timeout: limits.upstream_timeout,
            metrics,
        })
    }

    /// The cached answer to `question` and its age in seconds.
    pub(crate) fn cached(&self, question: &DnsQuestion) -> Option<(Arc<UpstreamAnswer>, u32)> {
        let cached = self.cache.lock().get(&DnsCacheKey::of(question), Instant::now());
        match cached {
            Some(_) => self.metrics.cache_hits.inc(),
            None => self.metrics.cache_misses.inc(),
        };
        cached
    }

    /// Queries the upstreams. The caller applies the timeout.
    pub(crate) async fn query(&self, question: &DnsQuestion) -> DnsForwardResult {
        let key = DnsCacheKey::of(question);
        let pending = self.in_flight.join(key.clone(), async {
            let forwarded = self.query_upstreams(question).await;
            if let Ok(answer) = &forwarded {
                let mut cache = self.cache.lock();
                cache.insert(key, answer, Instant::now());
                self.metrics.cache_bytes.set(i64::try_from(cache.bytes()).unwrap_or(i64::MAX));
            }
            forwarded
        });
        pending.await.unwrap_or_else(|| Err(no_answer("an identical query timed out")))
    }

    async fn query_upstreams(&self, question: &DnsQuestion) -> DnsForwardResult {
        let mut error_response = None;
        let mut last = None;
        for _ in 0..ROUNDS {
            for upstream in upstream::by_preference(&self.upstreams, Instant::now()) {
                match self.query_one(upstream, question).await {
                    // Another upstream may do better.
                    Ok(answer) if is_server_failure(answer.code()) => error_response = Some(answer),
                    Ok(answer) => return Ok(answer),
                    Err(failure) => last = Some(format!("{}: {failure}", upstream.address)),
                }
            }
            if let Some(error_response) = error_response {
                return Ok(error_response);
            }
        }
        Err(no_answer(
            last.as_deref().unwrap_or("every upstream forwards queries back to this server"),
        ))
    }

    async fn query_one(
        &self,
        upstream: &DnsUpstream,
        question: &DnsQuestion,
    ) -> Result<Arc<UpstreamAnswer>, DnsExchangeError> {
        let pending = exchange::send_query(upstream.address, question);
        let pending = tokio::time::timeout(self.upstream_timeout, pending).await;
        let result = pending.unwrap_or(Err(DnsExchangeError::Timeout)).map(Arc::new);
        match &result {
            Ok(answer) => {
                tracing::debug!(upstream = %upstream.address, code = ?answer.code(), "forwarded");
                self.metrics.upstream_answered();
                upstream.record_success();
            }
            Err(failure) => {
                tracing::debug!(upstream = %upstream.address, %failure, "an upstream failed");
                self.metrics.upstream_failed(upstream.address, failure.reason());
                upstream.record_failure(Instant::now());
                if matches!(failure, DnsExchangeError::Timeout) {
                    self.probes.request_check();
                }
            }
        }
        result
    }

    /// Whether `question` is one of this server's loop detection probes.
    pub(crate) fn is_own_probe(&self, question: &DnsQuestion) -> bool {
        question.kind == RecordType::HINFO && self.probes.mark_returned(question.raw_name())
    }

    /// Probes the upstreams for loops, at startup and after a timeout, until `stop`.
    pub(crate) async fn watch_for_loops(&self, stop: &CancellationToken) {
        let watch = self.probes.watch(&self.upstreams, self.upstream_timeout, &self.metrics);
        stop.run_until_cancelled(watch).await;
    }
}

/// Whether the code only means that the upstream cannot or will not answer.
pub(crate) fn is_server_failure(code: ResponseCode) -> bool {
    matches!(code, ResponseCode::ServFail | ResponseCode::Refused | ResponseCode::NotImp)
}

fn no_answer(why: &str) -> ExtendedDnsError {
    ExtendedDnsError::new(
        ExtendedErrorCode::NoReachableAuthority,
        format!("no upstream resolver answered; {why}"),
    )
}
