//! What the gateways use during one phase, averaged over them.

use crate::process;
use crate::results::Figures;
use causeway_test_mesh::Cluster;
use std::time::{Duration, Instant};

pub(super) struct GatewayUsage {
    pids: Vec<u32>,
    begun: Instant,
    worked: Duration,
    simulator_worked: Duration,
    bytes: f64,
}

impl GatewayUsage {
    pub(super) fn start(cluster: &Cluster) -> Self {
        let pids: Vec<u32> = cluster.gateways.iter().map(|gateway| gateway.process.pid()).collect();
        Self {
            begun: Instant::now(),
            worked: pids.iter().copied().map(process::worked).sum(),
            simulator_worked: process::worked(std::process::id()),
            bytes: loopback_bytes(),
            pids,
        }
    }

    pub(super) fn record(&self, figures: &mut Figures, phase: &str) {
        let seconds = self.begun.elapsed().as_secs_f64();
        let gateways = self.pids.len() as f64;
        let worked: Duration = self.pids.iter().copied().map(process::worked).sum();
        let cores = (worked - self.worked).as_secs_f64() / seconds;
        let own = (process::worked(std::process::id()) - self.simulator_worked).as_secs_f64();
        let bits = (loopback_bytes() - self.bytes) * 8.0 / seconds;
        let pss: f64 = self.pids.iter().copied().map(process::pss).sum();
        figures.record(format!("{phase}: CPU per gateway"), cores / gateways, "cores");
        figures.record(format!("{phase}: PSS per gateway"), pss / gateways / 1e6, "MB");
        figures.record(format!("{phase}: bandwidth per gateway"), bits / gateways / 1e6, "Mbit/s");
        figures.record(format!("{phase}: CPU of the simulation"), own / seconds, "cores");
    }
}

/// Includes both directions and the IP headers.
fn loopback_bytes() -> f64 {
    let devices = std::fs::read_to_string("/proc/net/dev").expect("network statistics");
    let counters = devices.lines().find_map(|line| line.trim_start().strip_prefix("lo:"));
    counters
        .and_then(|line| line.split_whitespace().next()?.parse().ok())
        .expect("a loopback device")
}
