//! Link states and metrics for operators.
//!
//! A link is `one-way` if packets between some pair of gateways arrive in only one direction and no
//! pair works in both. This is more informative than `down`.

use causeway_catalog::LinkRecord;
use causeway_federation::path_health::PairConnectivity;
use causeway_gateway_state::link_health::PairStats;
use causeway_gateway_state::{GatewayState, LinkedCluster};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use std::fmt;
use std::time::{Duration, Instant};

/// The state of a link (`up`, `stale`, `down`, `one-way` or `paused`) and how long the peer has
/// been unresponsive.
pub fn link_state(state: &GatewayState, link: &LinkRecord) -> (&'static str, Option<Duration>) {
    if link.paused || link.peer_paused {
        let stale =
            state.with_peer(link.peer.id, |peer| peer.imports.stale_for(Instant::now())).flatten();
        return ("paused", stale);
    }
    let cluster = link.peer.id;
    let reached = state.forwarder.reaches(cluster) == Some(true)
        || state.transit.path_to(cluster).is_some()
        || state
            .forwarder
            .sibling_reachability()
            .get(&cluster)
            .is_some_and(|others| !others.is_empty());
    let now = Instant::now();
    let known = state.with_peer(link.peer.id, |peer| {
        (peer.sessions.len(), peer.imports.stale_for(now), peer.health.is_one_way(now))
    });
    let (sessions, stale, one_way) = known.unwrap_or_default();
    if one_way {
        return ("one-way", stale);
    }
    (classify(sessions, stale, reached), stale)
}

/// `down` if packets have no path to the peer. Otherwise `up` if the peer is responsive and `stale`
/// if not.
fn classify(sessions: usize, stale_for: Option<Duration>, reached: bool) -> &'static str {
    match (sessions > 0, stale_for.is_some(), reached) {
        (_, _, false) => "down",
        (true, false, true) => "up",
        _ => "stale",
    }
}

/// Collects link metrics at scrape time.
pub struct LinkCollector(GatewayState);

impl LinkCollector {
    /// Creates a collector for the links of `state`.
    pub fn new(state: GatewayState) -> Self {
        Self(state)
    }
}

impl fmt::Debug for LinkCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LinkCollector")
    }
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct LinkLabels {
    cluster: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct LinkPairLabels {
    cluster: String,
    gateway: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct DirectionLabels {
    cluster: String,
    gateway: String,
    /// `in` for packets from the linked gateway, `out` for packets to it.
    direction: &'static str,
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
        let catalog = self.0.catalog();
        let sample = |link: &LinkRecord| {
            let label = LinkLabels { cluster: link.peer.name.to_string() };
            let sample = self.0.with_peer(link.peer.id, LinkSample::of).unwrap_or_default();
            let choice = self.0.forwarder.path_choice(link.peer.id);
            let diverted = choice.chosen().is_some().into();
            (label, LinkSample { diverted, moves: choice.moves, ..sample })
        };
        let samples: Vec<(LinkLabels, LinkSample)> = catalog.links().map(sample).collect();
        for (name, help, read) in GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (label, sample) in &samples {
                let value = i64::try_from(read(sample)).unwrap_or(i64::MAX);
                ConstGauge::new(value).encode(family.encode_family(label)?)?;
            }
        }
        for (name, help, read) in COUNTERS {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (label, sample) in &samples {
                ConstCounter::new(read(sample)).encode(family.encode_family(label)?)?;
            }
        }
        let help = "How long a linked cluster has been unresponsive, 0 while it is responsive";
        let mut family =
            encoder.encode_descriptor("link_stale_seconds", help, None, MetricType::Gauge)?;
        for (label, sample) in &samples {
            ConstGauge::new(sample.stale).encode(family.encode_family(label)?)?;
        }
        let (via_transit, refused) = self.0.transit.counts();
        let help = "Clusters reached through other clusters";
        let via_transit = i64::try_from(via_transit).unwrap_or(i64::MAX);
        ConstGauge::new(via_transit).encode(encoder.encode_descriptor(
            "transit_clusters",
            help,
            None,
            MetricType::Gauge,
        )?)?;
        let help = "Transit paths from linked clusters that were refused as invalid";
        ConstCounter::new(refused).encode(encoder.encode_descriptor(
            "transit_paths_refused",
            help,
            None,
            MetricType::Counter,
        )?)?;
        let now = Instant::now();
        let pairs = |link: &LinkRecord| {
            let name = link.peer.name.to_string();
            let pairs =
                self.0.with_peer(link.peer.id, |peer| peer.health.pairs(now)).unwrap_or_default();
            pairs.into_iter().map(move |(node, pair)| {
                (LinkPairLabels { cluster: name.clone(), gateway: node.to_string() }, pair)
            })
        };
        encode_pairs(&mut encoder, &catalog.links().flat_map(pairs).collect::<Vec<_>>())
    }
}

fn encode_pairs(
    encoder: &mut DescriptorEncoder<'_>,
    pairs: &[(LinkPairLabels, PairStats)],
) -> Result<(), fmt::Error> {
    let help = "Whether heartbeats between this gateway and a linked gateway arrive in both \
        directions: 1 or 0";
    let mut family = encoder.encode_descriptor("link_pair_up", help, None, MetricType::Gauge)?;
    for (label, pair) in pairs {
        let up = i64::from(pair.verdict == Some(PairConnectivity::Up));
        ConstGauge::new(up).encode(family.encode_family(label)?)?;
    }
    let help = "Smoothed round-trip time of heartbeats between this gateway and a linked gateway";
    let mut family =
        encoder.encode_descriptor("link_pair_rtt_seconds", help, None, MetricType::Gauge)?;
    for (label, pair) in pairs {
        let Some(rtt) = pair.rtt else { continue };
        ConstGauge::new(rtt.as_secs_f64()).encode(family.encode_family(label)?)?;
    }
    let help = "Fraction of heartbeats lost between this gateway and a linked gateway in the last \
        20 s: 0 to 1";
    let mut family =
        encoder.encode_descriptor("link_pair_loss_ratio", help, None, MetricType::Gauge)?;
    for (label, pair) in pairs {
        for (direction, loss) in [("in", pair.loss_in), ("out", pair.loss_out)] {
            let Some(percent) = loss else { continue };
            let LinkPairLabels { cluster, gateway } = label.clone();
            let label = DirectionLabels { cluster, gateway, direction };
            ConstGauge::new(f64::from(percent) / 100.0).encode(family.encode_family(&label)?)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_up_only_while_the_peer_responds_and_packets_have_a_path() {
        assert_eq!(classify(1, None, false), "down", "a connection alone carries no traffic");
        assert_eq!(classify(2, None, true), "up");
        assert_eq!(classify(1, Some(Duration::ZERO), true), "stale");
        assert_eq!(classify(1, Some(Duration::ZERO), false), "down");
        assert_eq!(classify(0, Some(Duration::ZERO), true), "stale");
        assert_eq!(classify(0, None, true), "stale", "nothing was ever heard");
        assert_eq!(classify(0, Some(Duration::ZERO), false), "down");
        assert_eq!(classify(0, None, false), "down");
    }
}
