//! Detects forwarding loops by sending unique probe queries. If a probe returns to this server, the
//! upstream forwards to it.

use super::exchange;
use super::upstream::DnsUpstream;
use crate::metrics::DnsMetrics;
use crate::question::{DnsQuestion, DnsTransport};
use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use tokio::sync::Notify;

/// Minimum interval between probe rounds.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// The interval while an upstream is looping.
const LOOPING_PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// This many probes in a row must return before an upstream is disabled, because a single one may
/// be misrouted.
const CONFIRMATIONS: usize = 3;

/// The outstanding probes.
#[derive(Debug, Default)]
pub(super) struct DnsLoopDetector {
    /// Whether each probe has returned, by wire-format name.
    outstanding: Mutex<HashMap<Vec<u8>, bool>>,
    recheck: Notify,
}

impl DnsLoopDetector {
    /// Requests a probe round after an upstream timeout, which a loop would cause.
    pub(super) fn request_check(&self) {
        self.recheck.notify_one();
    }

    /// Marks the probe with this name as returned. Returns false if there is no such probe.
    pub(super) fn mark_returned(&self, raw_name: &[u8]) -> bool {
        let mut outstanding = self.outstanding.lock();
        outstanding
            .get_mut(&raw_name.to_ascii_lowercase())
            .map(|returned| *returned = true)
            .is_some()
    }

    /// Probes every upstream at startup and when requested.
    pub(super) async fn watch(
        &self,
        upstreams: &[DnsUpstream],
        timeout: Duration,
        metrics: &DnsMetrics,
    ) {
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
                    upstream = %address,
                    reason = "dns-loop",
                    "disabled this DNS upstream because it forwards queries back to this server: \
                     configure another upstream, or the resolver that it used before"
                );
            } else {
                tracing::info!(
                    upstream = %address,
                    "re-enabled this DNS upstream: it no longer forwards queries back"
                );
            }
        }
    }

    /// Sends one probe to `upstream` and reports whether it came back.
    async fn probe_once(&self, upstream: &DnsUpstream, timeout: Duration) -> bool {
        let Some(question) = question() else { return false };
        let name = question.raw_name().to_vec();
        self.outstanding.lock().insert(name.clone(), false);
        // The answer does not matter. In a loop, it arrives only after this server has seen the
        // probe.
        let _ =
            tokio::time::timeout(timeout, exchange::send_query(upstream.address, &question)).await;
        self.outstanding.lock().remove(&name).unwrap_or_default()
    }
}

/// A query of a rarely used type for a random name under the root. It avoids real zones, because a
/// resolver may legitimately forward one zone here.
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
    fn a_returning_probe_is_matched_case_insensitively() {
        let probes = DnsLoopDetector::default();
        let one = question().unwrap();
        let other = question().unwrap();
        assert_ne!(one.raw_name(), other.raw_name());
        probes.outstanding.lock().insert(one.raw_name().to_vec(), false);
        assert!(!probes.mark_returned(other.raw_name()));
        assert!(probes.mark_returned(&one.raw_name().to_ascii_uppercase()));
        assert_eq!(probes.outstanding.lock().remove(one.raw_name()), Some(true));
    }
}
