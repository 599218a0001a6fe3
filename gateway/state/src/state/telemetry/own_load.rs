//! Measures this gateway's packet rate, and how long it waits for a CPU.

use crate::state::telemetry::TelemetryState;
use causeway_forwarder::Forwarder;
use causeway_runtime::cpu_wait::CpuWaitMeter;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// The time over which the load is averaged.
const INTERVAL: Duration = Duration::from_secs(3);

/// The load in the latest interval.
#[derive(Clone, Copy, Debug, Default)]
pub struct OwnLoad {
    /// The share of the time in which a thread of this process waited for a CPU.
    pub cpu_wait_percent: u8,
    /// Forwarded packets; `None` before the first interval has ended.
    pub packets_per_second: Option<u64>,
}

/// Updates the load until the gateway shuts down.
pub(crate) async fn run(
    telemetry: Arc<TelemetryState>,
    forwarder: Forwarder,
    stop: CancellationToken,
) {
    let mut meter = CpuWaitMeter::new();
    let read = || (Instant::now(), forwarder.totals().packets_out);
    let (mut since, mut before) = read();
    while stop.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
        let (now, packets) = read();
        let rate = (u128::from(packets.saturating_sub(before)) * 1000)
            .checked_div(now.duration_since(since).as_millis());
        let packets_per_second = rate.and_then(|rate| u64::try_from(rate).ok());
        let load = OwnLoad { cpu_wait_percent: meter.percent(), packets_per_second };
        *telemetry.load.lock() = load;
        forwarder.record_cpu_wait(load.cpu_wait_percent);
        since = now;
        before = packets;
    }
}
