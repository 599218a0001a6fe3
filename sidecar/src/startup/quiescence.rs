//! The last step of a drain: waiting until peers stop opening streams.
//!
//! A client that has missed the drain is refused and retries elsewhere. But a stream that has no
//! reply when the connection closes cannot be retried, because its data may have been delivered. So
//! connections close only after a quiet period.

use crate::metrics::{SidecarMetrics, TrafficDirection};
use prometheus_client::metrics::counter::Counter;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

/// Required time without new streams.
const QUIET_PERIOD: Duration = Duration::from_millis(100);
/// Checks per quiet period. A stalled thread may run one check before it sees the streams that
/// arrived meanwhile.
const CHECKS_PER_PERIOD: u32 = 2;
/// Maximum wait. Even distant clients have learned of the drain by then.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// Detects when inbound streams stop arriving.
#[derive(Clone, Debug)]
pub(super) struct InboundQuiescence {
    streams: Counter,
}

impl InboundQuiescence {
    /// Watches the inbound stream counter in `metrics`.
    pub(super) fn new(metrics: &SidecarMetrics) -> Self {
        Self { streams: metrics.direction(TrafficDirection::Inbound).connections.clone() }
    }

    /// Waits up to two seconds for a quiet period. Runs on `data`, where streams arrive, so that a
    /// stalled thread is not mistaken for a quiet one.
    pub(super) async fn wait(&self, data: &Handle) {
        let waiting = data.spawn(self.clone().poll_until_quiet());
        if timeout(MAX_WAIT, waiting).await.is_err() {
            tracing::debug!("clients are still opening streams, which may fail");
        }
    }

    async fn poll_until_quiet(self) {
        let mut before = self.streams.get();
        let mut quiet = 0;
        while quiet < CHECKS_PER_PERIOD {
            sleep(QUIET_PERIOD / CHECKS_PER_PERIOD).await;
            let now = self.streams.get();
            quiet = if now == before { quiet + 1 } else { 0 };
            before = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    async fn waits(callers: Duration) -> Duration {
        let quiet = InboundQuiescence::new(&SidecarMetrics::default());
        let streams = quiet.streams.clone();
        let began = Instant::now();
        tokio::spawn(async move {
            while began.elapsed() < callers {
                streams.inc();
                sleep(QUIET_PERIOD / 4).await;
            }
        });
        quiet.wait(&Handle::current()).await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn quiescence_follows_the_last_stream_and_has_a_timeout() {
        let short = waits(Duration::ZERO).await;
        assert!(short >= QUIET_PERIOD && short < 3 * QUIET_PERIOD, "{short:?}");
        let after = Duration::from_secs(1);
        let long = waits(after).await;
        assert!(long >= after && long < after + 3 * QUIET_PERIOD, "{long:?}");
        assert_eq!(waits(2 * MAX_WAIT).await, MAX_WAIT);
    }
}
