//! Decides for each other gateway whether it needs a tunnel, and dials it.

use super::TcpFallback;
use crate::gateway_paths::ForwardTarget;
use crate::source::SourceClass;
use crate::tunnels::TunnelAliases;
use causeway_model::Backoff;
use causeway_runtime::clock::next_tick;
use causeway_transport::tunnel::{Tunnel, TunnelDialer, is_tunnel_addr};
use rustc_hash::FxHashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long UDP must have failed, after the probes have noticed it.
const FALLBACK_AFTER: Duration = Duration::from_millis(150);
/// The same for a new gateway, whose first probes need two round trips.
const FIRST_FALLBACK_AFTER: Duration = Duration::from_secs(1);
/// The same for a link without traffic, while this gateway is overloaded.
const OVERLOADED_FALLBACK_AFTER: Duration = Duration::from_secs(5);
/// How long UDP must work before the tunnel closes. Traffic returns to it at once.
const CLOSE_AFTER: Duration = Duration::from_secs(10);
/// The time without a probe after which the other gateway's packets count as blocked. It probes
/// twice a second, unless it has announced a longer interval.
const PROBE_TIMEOUT_MS: u64 = 1_200;
/// A control connection over UDP counts as working for this time after a packet. Its keep-alive
/// interval is 1 s.
const CONTROL_TIMEOUT_MS: u64 = 2_500;
/// How long only a tunnel must respond before that is logged. UDP is probed twice a second.
const REPORT_AFTER: Duration = Duration::from_secs(2);
/// The time between attempts.
const DIAL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));

/// The state of UDP to one gateway. Pure: no I/O or clock.
#[derive(Debug)]
struct UdpHistory {
    /// Whether it works in both directions, and since when that is so.
    works: bool,
    since: Instant,
    next_attempt: Instant,
    backoff: Backoff,
}

#[derive(Debug, PartialEq, Eq)]
enum TunnelDemand {
    Open,
    Unchanged,
    Close,
}

impl UdpHistory {
    fn new(now: Instant) -> Self {
        Self {
            works: false,
            since: now,
            next_attempt: now + FIRST_FALLBACK_AFTER,
            backoff: DIAL_BACKOFF,
        }
    }

    fn record(&mut self, now: Instant, works: bool) {
        if std::mem::replace(&mut self.works, works) != works {
            self.since = now;
            self.next_attempt = now + FALLBACK_AFTER;
            self.backoff.reset();
        }
    }

    fn demand(&mut self, now: Instant, has_tunnel: bool) -> TunnelDemand {
        if self.works && now.saturating_duration_since(self.since) >= CLOSE_AFTER {
            return TunnelDemand::Close;
        }
        if self.works || has_tunnel || now < self.next_attempt {
            return TunnelDemand::Unchanged;
        }
        self.next_attempt = now + self.backoff.next_exact_delay();
        TunnelDemand::Open
    }
}

struct FallbackState {
    udp: UdpHistory,
    /// Since when only a tunnel responds, and whether that was logged.
    tcp_only_since: Option<Instant>,
    is_reported: bool,
    /// When UDP last worked in both directions while `tunnel` existed.
    worked_at: Option<Instant>,
    /// The address at which it last responded over UDP.
    responded_at: Option<SocketAddr>,
    /// The tunnel that this side has opened or is opening.
    tunnel: Option<Arc<Tunnel>>,
}

impl FallbackState {
    /// Marks the target of this side's tunnel with whether UDP works too.
    fn record_udp_beside_tunnel(
        &mut self,
        now: Instant,
        works: bool,
        tunnel: Option<&Arc<ForwardTarget>>,
    ) {
        if self.tunnel.is_none() {
            self.worked_at = None;
        } else if works {
            self.worked_at = Some(now);
        }
        if let Some(tunnel) = tunnel {
            // a lossy path looks dead for moments
            tunnel.has_udp.store(self.worked_at.is_some_and(|at| now < at + REPORT_AFTER), Relaxed);
        }
    }

    fn new(now: Instant) -> Self {
        let udp = UdpHistory::new(now);
        Self {
            udp,
            tcp_only_since: None,
            is_reported: false,
            responded_at: None,
            worked_at: None,
            tunnel: None,
        }
    }

    /// Logs lasting changes of the transport to the gateway with these `udp` addresses.
    fn report(&mut self, now: Instant, is_tcp_only: bool, udp: &[Arc<ForwardTarget>]) {
        let addrs = || udp.iter().map(|target| target.addr).collect::<Vec<_>>();
        self.tcp_only_since = is_tcp_only.then(|| self.tcp_only_since.unwrap_or(now));
        let has_lasted = self.tcp_only_since.is_some_and(|since| now >= since + REPORT_AFTER);
        if has_lasted && !std::mem::replace(&mut self.is_reported, true) {
            tracing::warn!(
                addrs = ?addrs(),
                "UDP does not reach a gateway, so traffic uses TCP: allow UDP to it and its replies"
            );
        } else if !is_tcp_only && self.udp.works && std::mem::take(&mut self.is_reported) {
            tracing::info!(addrs = ?addrs(), "traffic to a gateway uses UDP again");
        }
    }
}

impl Drop for FallbackState {
    fn drop(&mut self) {
        self.tunnel.take().inspect(|tunnel| tunnel.close());
    }
}

pub(super) async fn run(fallback: Arc<TcpFallback>, sources: Vec<IpAddr>) -> ! {
    let shared = &fallback.shared;
    let dialer = TunnelDialer { sources, metrics: shared.tunnels.metrics.clone() };
    let mut gateways: FxHashMap<SourceClass, FallbackState> = FxHashMap::default();
    loop {
        let tables = shared.tables.load_full();
        let now = Instant::now();
        let mut before = std::mem::take(&mut gateways);
        let mut aliases = TunnelAliases::default();
        for targets in tables.targets.chunk_by(|a, b| a.class == b.class) {
            let class = targets[0].class;
            let new = || FallbackState::new(now);
            let gateway =
                gateways.entry(class).or_insert(before.remove(&class).unwrap_or_else(new));
            fallback.review(gateway, targets, &dialer, &mut aliases, now);
        }
        drop((before, tables));
        shared.tunnels.set_aliases(aliases);
        let has_fault = gateways.values().any(|gateway| !gateway.udp.works);
        tokio::select! {
            () = next_tick(CHECK_INTERVAL), if has_fault => {}
            () = shared.next_path_check(CHECK_INTERVAL) => {}
            () = shared.tunnels_changed.notified() => {}
        }
    }
}

impl TcpFallback {
    /// Opens or closes the tunnel to the gateway with these `targets`, and adds its aliases.
    fn review(
        self: &Arc<Self>,
        gateway: &mut FallbackState,
        targets: &[Arc<ForwardTarget>],
        dialer: &TunnelDialer,
        aliases: &mut TunnelAliases,
        now: Instant,
    ) {
        let class = targets[0].class;
        let (udp, tunnels) =
            targets.split_at(targets.partition_point(|target| !is_tunnel_addr(target.addr)));
        let responds = |target: &&Arc<ForwardTarget>| target.responds();
        let responding = udp.iter().find(responds);
        // a return path leads to a source port, which accepts no tunnel
        let udp = &udp[..udp.partition_point(|target| target.is_listener())];
        let listener = responding.filter(|target| target.is_listener());
        gateway.responded_at = listener.map(|target| target.addr).or(gateway.responded_at);
        gateway.tunnel.take_if(|tunnel| tunnel.is_closed());
        let tables = self.shared.tables.load();
        let works = self.udp_works(&targets[0], responding.is_some(), now);
        // a load balancer may have passed the tunnel to another gateway
        let own_addr = gateway.tunnel.as_ref().map(|own| own.addr());
        let own =
            own_addr.and_then(|addr| tables.targets.iter().find(|target| target.addr == addr));
        gateway.record_udp_beside_tunnel(now, works, own);
        let is_wanted = own.into_iter().chain([&targets[0]]).any(|to| self.wants_tunnel(to, now));
        let has_tunnel = gateway.tunnel.is_some() || tunnels.iter().any(|target| responds(&target));
        gateway.udp.record(now, works && !is_wanted);
        let is_deferred = now < gateway.udp.since + OVERLOADED_FALLBACK_AFTER
            && targets[0].cluster().is_some_and(|to| self.shared.defers_link(to));
        match gateway.udp.demand(now, has_tunnel || is_deferred) {
            TunnelDemand::Open if !udp.is_empty() => {
                let mut addrs: Vec<_> = udp.iter().map(|target| target.addr).collect();
                addrs.dedup();
                gateway.tunnel = Some(self.open(class, addrs, dialer));
            }
            TunnelDemand::Close => _ = gateway.tunnel.take().inspect(|tunnel| tunnel.close()),
            TunnelDemand::Open | TunnelDemand::Unchanged => {}
        }
        let alias = udp
            .iter()
            .map(|target| target.addr)
            .max_by_key(|addr| (Some(*addr) == gateway.responded_at, *addr == targets[0].addr));
        aliases.sources.extend(tunnels.iter().filter_map(|tunnel| Some((tunnel.addr, alias?))));
        let working = tunnels.iter().find(responds);
        let is_needed = working.is_some_and(|tunnel| !tables.is_optional_tunnel(tunnel));
        gateway.report(now, is_needed && responding.is_none(), udp);
        // A gateway that is joining answers no probes until Raft has brought it the keys. Its
        // control connection shows which transport works.
        let untested = || {
            let tunnel = tunnels.last()?;
            if self.has_udp_control(udp, now) { None } else { Some(tunnel) }
        };
        let exit = if responding.is_none() { working.or_else(untested) } else { None };
        aliases.exits.extend(exit.map(|tunnel| (class, tunnel.addr)));
    }

    /// Whether UDP works in both directions.
    fn udp_works(&self, first: &ForwardTarget, responds: bool, now: Instant) -> bool {
        let since_ms = self.shared.millis(now).saturating_sub(PROBE_TIMEOUT_MS);
        let tables = self.shared.tables.load();
        let inputs = self.shared.inputs();
        let mut balanced = tables.balanced_with(first).into_iter();
        responds && inputs.sources.has_udp_probe(first.class, since_ms)
            || balanced.any(|other| other.is_listener() && other.responds())
    }

    /// Whether either side's path selection wants a tunnel.
    fn wants_tunnel(&self, to: &ForwardTarget, now: Instant) -> bool {
        let since_ms = self.shared.millis(now).saturating_sub(PROBE_TIMEOUT_MS);
        to.wants_tunnel.load(Relaxed)
            || self.shared.inputs().sources.wants_tunnel(to.class, since_ms)
    }

    /// Whether a control connection with one of these addresses works over UDP.
    fn has_udp_control(&self, udp: &[Arc<ForwardTarget>], now: Instant) -> bool {
        let tables = self.shared.tables.load();
        let since_ms = self.shared.millis(now).saturating_sub(CONTROL_TIMEOUT_MS);
        let mut sources = udp.iter().filter_map(|target| tables.sources.get(&target.addr));
        sources.any(|source| source.last_seen_ms.load(Relaxed) > since_ms)
    }

    fn open(
        self: &Arc<Self>,
        class: SourceClass,
        addrs: Vec<SocketAddr>,
        dialer: &TunnelDialer,
    ) -> Arc<Tunnel> {
        let tunnel = Tunnel::new(&dialer.metrics);
        let this = Arc::clone(self);
        let running = Arc::clone(&tunnel);
        let dialer = dialer.clone();
        self.runtime().spawn(async move {
            match running.unless_closed(dialer.connect(&addrs)).await {
                Ok(stream) => {
                    this.shared.tunnels.insert(&running);
                    this.shared.inputs().add_tunnel(running.addr(), class);
                    this.shared.dirty.notify_one();
                    let cause = this.carry(&running, stream).await;
                    this.remove(running.addr());
                    tracing::debug!(?addrs, %cause, "the TCP fallback to a gateway ended");
                }
                Err(error) => tracing::debug!(%error, "no TCP fallback to a gateway"),
            }
            running.close();
        });
        tunnel
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_back_off_and_the_tunnel_closes_only_after_udp_is_stable() {
        let start = Instant::now();
        let mut udp = UdpHistory::new(start);
        let mut times = |range: std::ops::Range<u64>, works, wanted: TunnelDemand| -> Vec<u64> {
            let at = |millis: &u64| start + Duration::from_millis(*millis);
            range
                .step_by(50)
                .filter(|millis| {
                    udp.record(at(millis), works);
                    udp.demand(at(millis), false) == wanted
                })
                .collect()
        };
        assert_eq!(times(0..3_000, false, TunnelDemand::Open), [1_000, 1_250, 1_750, 2_750]);
        assert_eq!(times(3_000..12_000, true, TunnelDemand::Close), [0; 0]);
        assert_eq!(times(12_000..12_200, false, TunnelDemand::Open), [12_150]);
        assert_eq!(times(13_000..23_050, true, TunnelDemand::Close), [23_000]);
    }
}
