//! Long-lived streams of the load. They verify received data and record when it arrived.

use super::super::http_client::DemoConnection;
use super::super::payload;
use super::super::stall::ReadTimeline;
use super::{DOWNLOAD_BYTES, DOWNLOAD_RATE};
use anyhow::{Context, Result, bail, ensure};
use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::task::yield_now;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Number of ticks requested: enough to outlast any load.
const TICK_COUNT: u64 = 10_000_000;
/// A stream that delivers nothing for this long counts as broken.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the download and verifies every byte.
pub(super) async fn download(from: SocketAddr, started_at: Instant) -> Result<ReadTimeline> {
    let mut body = open(from, &format!("/bytes/{DOWNLOAD_BYTES}?rate={DOWNLOAD_RATE}")).await?;
    let mut reads = ReadTimeline::default();
    let mut received = 0;
    while received < DOWNLOAD_BYTES {
        let chunk = next_chunk(&mut body).await;
        let chunk = chunk.with_context(|| format!("after {received} of {DOWNLOAD_BYTES} bytes"))?;
        if let Some(wrong) = payload::first_mismatch(received, &chunk) {
            bail!("byte {wrong} is corrupt");
        }
        received += chunk.len() as u64;
        reads.record(started_at.elapsed());
        // Verification is CPU-bound. Yield so that it does not delay the tick streams.
        yield_now().await;
    }
    Ok(reads)
}

/// Receives ticks until canceled and checks that none is missing.
pub(super) async fn ticks(
    from: SocketAddr,
    started_at: Instant,
    stop: CancellationToken,
) -> Result<ReadTimeline> {
    let mut body = open(from, &format!("/ticks/{TICK_COUNT}")).await?;
    let mut reads = ReadTimeline::default();
    let mut checker = TickChecker::default();
    while let Some(chunk) = stop.run_until_cancelled(next_chunk(&mut body)).await {
        checker.feed(&chunk.with_context(|| format!("after {} ticks", checker.count))?)?;
        reads.record(started_at.elapsed());
    }
    Ok(reads)
}

/// Requests `path` on a new connection and returns the response body.
async fn open(from: SocketAddr, path: &str) -> Result<Incoming> {
    let mut connection = DemoConnection::open(from).await?;
    let response = timeout(READ_TIMEOUT, connection.start_get(path)).await??;
    ensure!(response.status() == 200, "HTTP {}", response.status());
    Ok(response.into_body())
}

/// The next chunk of a body that must not end yet.
async fn next_chunk(body: &mut Incoming) -> Result<Bytes> {
    let frame = timeout(READ_TIMEOUT, body.frame()).await;
    let frame = frame.with_context(|| format!("no data for {READ_TIMEOUT:?}"))?;
    Ok(frame.context("the body ended")??.into_data().unwrap_or_default())
}

/// Reassembles ticks from arbitrary chunks and checks their sequence.
#[derive(Debug, Default)]
struct TickChecker {
    count: u64,
    partial: Vec<u8>,
}

impl TickChecker {
    fn feed(&mut self, bytes: &[u8]) -> Result<()> {
        for byte in bytes {
            self.partial.push(*byte);
            let Ok(tick) = <[u8; 8]>::try_from(self.partial.as_slice()) else { continue };
            let tick = u64::from_be_bytes(tick);
            if tick != self.count {
                bail!("received tick {tick}, expected {}", self.count);
            }
            self.count += 1;
            self.partial.clear();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_checked_across_chunk_boundaries() {
        let bytes: Vec<u8> = (0u64..20).flat_map(u64::to_be_bytes).collect();
        for cut in 1..30 {
            let mut ticks = TickChecker::default();
            for chunk in bytes.chunks(cut) {
                ticks.feed(chunk).unwrap();
            }
            assert_eq!(ticks.count, 20, "{cut}");
        }
        let mut ticks = TickChecker::default();
        let error = ticks.feed(&[bytes[..16].to_vec(), bytes[24..].to_vec()].concat()).unwrap_err();
        assert_eq!(error.to_string(), "received tick 3, expected 2");
    }
}
