//! Questions that nobody else asks, sent to see whether they come back: then an upstream forwards to us, and every question would
//! go round in circles.

use super::exchange;
use super::upstream::DnsUpstream;
use crate::metrics::DnsMetrics;
use crate::question::{DnsQuestion, DnsTransport};
use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};
use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

const LOG_TARGET: &str = "causeway_dns::forward::probe";

/// How long to wait between two looks at upstreams that do not answer.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// The same while one of them is known to send questions back.
const LOOPING_PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// So many questions in a row have to come back before an upstream is not asked any more: one may be led here by mistake.
const CONFIRMATIONS: usize = 3;

/// The questions that are out.
#[derive(Debug, Default)]
pub(super) struct DnsLoopDetector {
    /// By name as it is in a message; whether it came back.
    outstanding: Mutex<HashMap<Vec<u8>, bool>>,
    recheck: Notify,
}

impl DnsLoopDetector {
    fn outstanding(&self) -> std::sync::MutexGuard<'_, HashMap<Vec<u8>, bool>> {
        self.outstanding.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that an upstream did not answer, which it cannot if it waits for us.
    pub(super) fn request_check(&self) {
        self.recheck.notify_one();
    }

    /// Whether the name of a question is one of ours that came back.
    pub(super) fn mark_returned(&self, raw_name: &[u8]) -> bool {
        let mut outstanding = self.outstanding();
        match outstanding.get_mut(&raw_name.to_ascii_lowercase()) {
            Some(mark_returned) => {
                *mark_returned = true;
                true
            }
            None => false,
        }
    }

    /// Looks at every upstream, at once and when there is reason to.
    pub(super) async fn watch(&self, upstreams: &[DnsUpstream], timeout: Duration, metrics: &DnsMetrics) {
        loop {
            for upstream in upstreams {
                self.check_upstream(upstream, timeout).await;
            }
            let looping = upstreams.iter().filter(|upstream| upstream.is_looping()).count();
            metrics.loops.set(i64::try_from(looping).unwrap_or(i64::MAX));
            if looping > 0 {
                tokio::time::sleep(LOOPING_PROBE_INTERVAL).await;
            } else {
                tokio::time::sleep(PROBE_INTERVAL).await;
                self.recheck.notified().await;
            }
        }
    }

    async fn check_upstream(&self, upstream: &DnsUpstream, timeout: Duration) {
        let mut looping = false;
        for _ in 0..CONFIRMATIONS {
            looping = self.probe_once(upstream, timeout).await;
            if !looping {
                break;
            }
        }
        if upstream.set_looping(looping) {
            let address = upstream.address;
            if looping {
                tracing::error!(
                    target: LOG_TARGET,
                    upstream = %address,
                    reason = "dns-loop",
                    "this DNS upstream sends questions back to this server, so it is not asked any more: \
                     name another upstream, or the one that it used before"
                );
            } else {
                tracing::info!(target: LOG_TARGET, upstream = %address, "this DNS upstream no longer sends questions back, and is asked again");
            }
        }
    }

    /// Whether `upstream` sends a question back.
    async fn probe_once(&self, upstream: &DnsUpstream, timeout: Duration) -> bool {
        let Some(question) = question() else { return false };
        let name = question.raw_name().to_vec();
        self.outstanding().insert(name.clone(), false);
        // what it answers is of no interest, and it need not: in a circle it answers when we have
        let _ = tokio::time::timeout(timeout, exchange::send_query(upstream.address, &question)).await;
        self.outstanding().remove(&name).unwrap_or_default()
    }
}

/// A question for a random name at the root, of a type that hardly anybody asks for. No zone would do: a resolver may forward
/// one zone to us and be right.
fn question() -> Option<DnsQuestion> {
    let label = || getrandom::u64().ok().map(|random| format!("{random:016x}"));
    let name = Name::from_ascii(format!("{}.{}.", label()?, label()?)).ok()?;
    let mut message = Message::new(0, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(name, RecordType::HINFO));
    DnsQuestion::read(&message.to_vec().ok()?, DnsTransport::Udp).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_is_known_when_it_comes_back_in_any_case() {
        let probes = DnsLoopDetector::default();
        let (one, other) = (question().unwrap(), question().unwrap());
        assert_ne!(one.raw_name(), other.raw_name());
        probes.outstanding().insert(one.raw_name().to_vec(), false);
        assert!(!probes.mark_returned(other.raw_name()));
        assert!(probes.mark_returned(&one.raw_name().to_ascii_uppercase()));
        assert_eq!(probes.outstanding().remove(one.raw_name()), Some(true));
    }
}
