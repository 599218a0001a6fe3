//! The steady requests of `--traffic`.

use super::apps::DemoCall;
use super::http_client::DemoConnection;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

/// Requests of one call that may be in flight. Slow responses do not lower the rate up to here.
const MAX_IN_FLIGHT: usize = 16;

/// Sends the requests of `calls` until the result is dropped.
pub(super) fn start(calls: impl Iterator<Item = DemoCall>) -> JoinSet<()> {
    calls.map(repeat).collect()
}

async fn repeat(call: DemoCall) {
    let mut ticks = interval(Duration::from_secs(1) / call.per_second);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut in_flight = JoinSet::new();
    let mut idle = Vec::new();
    loop {
        ticks.tick().await;
        while let Some(finished) = in_flight.try_join_next() {
            idle.extend(finished.ok().flatten());
        }
        if in_flight.len() < MAX_IN_FLIGHT {
            in_flight.spawn(request(call, idle.pop()));
        }
    }
}

/// Returns the connection if it is still usable. The mesh reports failures.
async fn request(call: DemoCall, idle: Option<DemoConnection>) -> Option<DemoConnection> {
    let mut connection = match idle {
        Some(connection) => connection,
        None => DemoConnection::open(call.listen_addr()).await.ok()?,
    };
    connection.get(call.path).await.ok().map(|_| connection)
}
