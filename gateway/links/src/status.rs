//! Link states and metrics for operators.
//!
//! The probes that steer traffic decide whether a link works. They measure round trips, so once
//! they fail, heartbeats tell whether only one direction is lost.

use causeway_api::LinkState;
use causeway_catalog::LinkRecord;
use causeway_gateway_state::link_health::PairStats;
use causeway_gateway_state::{GatewayState, LinkedCluster};
use causeway_links::path_health::PairConnectivity;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use std::fmt;
use std::time::{Duration, Instant};

/// The state of a link, and how long the peer has been unresponsive.
pub fn link_state(state: &GatewayState, link: &LinkRecord) -> (LinkState, Option<Duration>) {
    if link.paused || link.peer_paused {
        let stale = state
            .links
            .with_peer(link.peer.id, |peer| peer.imports.stale_for(Instant::now()))
            .flatten();
        return (LinkState::Paused, stale);
    }
    let cluster = link.peer.id;
    let probes_return = state.forwarder.reaches(cluster) == Some(true);
    let reached = probes_return
        || state.transit.path_to(cluster).is_some()
        || state
            .forwarder
            .sibling_reachability()
            .get(&cluster)
            .is_some_and(|others| !others.is_empty());
    let now = Instant::now();
    let known = state.links.with_peer(link.peer.id, |peer| {
        (peer.sessions.len(), peer.imports.stale_for(now), peer.health.is_one_way(now))
    });
    let (sessions, stale, one_way) = known.unwrap_or_default();
    if one_way && !probes_return {
        return (LinkState::OneWay, stale);
    }
    (classify(sessions, stale, reached), stale)
}

/// `down` if packets have no path to the peer. Otherwise `up` if the peer is responsive and `stale`
/// if not.
fn classify(sessions: usize, stale_for: Option<Duration>, reached: bool) -> LinkState {
    match (sessions > 0, stale_for.is_some(), reached) {
        (_, _, false) => LinkState::Down,
        (true, false, true) => LinkState::Up,
        _ => LinkState::Stale,
    }
}

/// Collects link metrics at scrape time.
pub struct LinkCollector(pub GatewayState);

impl fmt::Debug for LinkCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LinkCollector")
    }
}

/// Metric values of one link.
#[derive(Clone, Copy, Debug, Default)]
struct LinkSample {
    up: u64,
    sessions: u64,
    imports: u64,
    exports: u64,
    stale: f64,
    refused: u64,
    over_cap: u64,
    diverted: u64,
    moves: u64,
}

impl LinkSample {
    fn of(peer: &LinkedCluster) -> Self {
        let stale = peer.imports.stale_for(Instant::now());
        Self {
            up: u64::from(!peer.sessions.is_empty() && stale.is_none()),
            sessions: peer.sessions.values().sum::<usize>() as u64,
            imports: peer.imports.len() as u64,
            exports: peer.exporter.len() as u64,
            stale: stale.unwrap_or_default().as_secs_f64(),
            refused: peer.refused.count,
            over_cap: peer.refused.over_cap,
            ..Self::default()
        }
    }
}

type LinkSampleGetter = fn(&LinkSample) -> u64;

const GAUGES: [(&str, &str, LinkSampleGetter); 5] = [
    ("link_diverted", "Whether traffic has left a degraded path: 1 or 0", |sample| sample.diverted),
    ("link_up", "Whether a linked cluster is connected and responsive: 1 or 0", |sample| sample.up),
    ("link_connections", "Connections with gateways of a linked cluster", |sample| sample.sessions),
    ("link_imports", "Services that a linked cluster offers", |sample| sample.imports),
    ("link_exports", "Services that are offered to a linked cluster", |sample| sample.exports),
];

const COUNTERS: [(&str, &str, LinkSampleGetter); 3] = [
    ("link_path_moves", "Moves of traffic to a better path, and back", |sample| sample.moves),
    ("link_offers_refused", "Offers from a linked cluster that were refused", |sample| {
        sample.refused
    }),
    (
        "link_offers_over_cap",
        "Offers from a linked cluster that exceeded the import limit",
        |sample| sample.over_cap,
    ),
];

impl Collector for LinkCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let catalog = self.0.replica.catalog();
        let sample = |link: &LinkRecord| {
            let label = [("cluster", link.peer.name.to_string())];
            let sample = self.0.links.with_peer(link.peer.id, LinkSample::of).unwrap_or_default();
            let choice = self.0.forwarder.path_choice(link.peer.id);
            let diverted = choice.chosen().is_some().into();
            (label, LinkSample { diverted, moves: choice.moves, ..sample })
        };
        let samples: Vec<_> = catalog.links().map(sample).collect();
        for (name, help, read) in GAUGES {
            let gauge = |sample: &_| i64::try_from(read(sample)).ok().map(ConstGauge::new);
            encode_family(&mut encoder, name, help, MetricType::Gauge, &samples, gauge)?;
        }
        for (name, help, read) in COUNTERS {
            let counter = |sample: &_| Some(ConstCounter::new(read(sample)));
            encode_family(&mut encoder, name, help, MetricType::Counter, &samples, counter)?;
        }
        let help = "How long a linked cluster has been unresponsive, 0 while it is responsive";
        let stale = |sample: &LinkSample| Some(ConstGauge::new(sample.stale));
        encode_family(
            &mut encoder,
            "link_stale_seconds",
            help,
            MetricType::Gauge,
            &samples,
            stale,
        )?;
        let (via_transit, refused) = self.0.transit.counts();
        let help = "Clusters reached through other clusters";
        let via_transit = i64::try_from(via_transit).unwrap_or(i64::MAX);
        let family = encoder.encode_descriptor("transit_clusters", help, None, MetricType::Gauge);
        ConstGauge::new(via_transit).encode(family?)?;
        let help = "Transit paths from linked clusters that were refused as invalid";
        let family =
            encoder.encode_descriptor("transit_paths_refused", help, None, MetricType::Counter);
        ConstCounter::new(refused).encode(family?)?;
        let now = Instant::now();
        let pairs = |link: &LinkRecord| {
            let name = link.peer.name.to_string();
            let pairs = self
                .0
                .links
                .with_peer(link.peer.id, |peer| peer.health.pairs(now))
                .unwrap_or_default();
            pairs.into_iter().map(move |(node, pair)| {
                ([("cluster", name.clone()), ("gateway", node.to_string())], pair)
            })
        };
        encode_pairs(&mut encoder, &catalog.links().flat_map(pairs).collect::<Vec<_>>())
    }
}

/// Values with their `N` labels.
type LabeledSamples<T, const N: usize> = [([(&'static str, String); N], T)];

fn encode_family<T, M: EncodeMetric, const N: usize>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    kind: MetricType,
    samples: &LabeledSamples<T, N>,
    read: impl Fn(&T) -> Option<M>,
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(name, help, None, kind)?;
    let mut known = samples.iter().filter_map(|(labels, sample)| Some((labels, read(sample)?)));
    known.try_for_each(|(labels, metric)| metric.encode(family.encode_family(labels)?))
}

fn encode_pairs(
    encoder: &mut DescriptorEncoder<'_>,
    pairs: &LabeledSamples<PairStats, 2>,
) -> fmt::Result {
    let help = "Whether heartbeats between this gateway and a linked gateway arrive in both \
        directions: 1 or 0";
    encode_family(encoder, "link_pair_up", help, MetricType::Gauge, pairs, |pair| {
        Some(ConstGauge::new(i64::from(pair.verdict == Some(PairConnectivity::Up))))
    })?;
    let help = "Smoothed round-trip time of heartbeats between this gateway and a linked gateway";
    let rtt = |pair: &PairStats| Some(ConstGauge::new(pair.rtt?.as_secs_f64()));
    encode_family(encoder, "link_pair_rtt_seconds", help, MetricType::Gauge, pairs, rtt)?;
    let help = "Fraction of heartbeats lost between this gateway and a linked gateway in the last \
        20 s: 0 to 1";
    let mut losses = Vec::new();
    for ([cluster, gateway], pair) in pairs {
        // `in` for packets from the linked gateway, `out` for packets to it
        for (way, loss) in [("in", pair.loss_in), ("out", pair.loss_out)] {
            losses.push(([cluster.clone(), gateway.clone(), ("direction", way.to_owned())], loss));
        }
    }
    let ratio = |loss: &Option<u8>| loss.map(|percent| ConstGauge::new(f64::from(percent) / 100.0));
    encode_family(encoder, "link_pair_loss_ratio", help, MetricType::Gauge, &losses, ratio)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_up_only_while_the_peer_responds_and_packets_have_a_path() {
        assert_eq!(
            classify(1, None, false),
            LinkState::Down,
            "a connection alone carries no traffic"
        );
        assert_eq!(classify(2, None, true), LinkState::Up);
        assert_eq!(classify(1, Some(Duration::ZERO), true), LinkState::Stale);
        assert_eq!(classify(1, Some(Duration::ZERO), false), LinkState::Down);
        assert_eq!(classify(0, Some(Duration::ZERO), true), LinkState::Stale);
        assert_eq!(classify(0, None, true), LinkState::Stale, "nothing was ever heard");
        assert_eq!(classify(0, Some(Duration::ZERO), false), LinkState::Down);
        assert_eq!(classify(0, None, false), LinkState::Down);
    }
}
