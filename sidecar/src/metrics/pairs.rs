//! Metrics by source identity and destination service.
//!
//! At most [`MAX_PAIRS`] pairs get their own labels; the rest count as `other`. A connection looks
//! up its pair once.

use super::direction::TrafficDirection;
use causeway_model::{ServiceName, SpiffeId};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use rustc_hash::FxHashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Maximum number of distinct source and destination pairs.
pub(crate) const MAX_PAIRS: usize = 512;
/// The label value for all other pairs.
const OTHER: &str = "other";

type ServicePairLabels = [(&'static str, String); 3];
type PairOutcomeLabels = [(&'static str, String); 4];

/// The metrics of one source and destination.
#[derive(Debug)]
pub(crate) struct PairMetrics {
    labels: ServicePairLabels,
    connections: Counter,
    pub(crate) to_mesh: Counter,
    pub(crate) from_mesh: Counter,
    duration: Histogram,
    connect: Histogram,
    all_outcomes: Family<PairOutcomeLabels, Counter>,
    /// Counters for the few outcomes seen so far.
    outcomes: Mutex<Vec<(&'static str, Counter)>>,
}

/// The metric families labeled by source and destination.
#[derive(Debug)]
pub(crate) struct PairFamilies {
    connections: Family<ServicePairLabels, Counter>,
    to_mesh: Family<ServicePairLabels, Counter>,
    from_mesh: Family<ServicePairLabels, Counter>,
    duration: Family<ServicePairLabels, Histogram>,
    connect: Family<ServicePairLabels, Histogram>,
    outcomes: Family<PairOutcomeLabels, Counter>,
    index: Mutex<PairIndex>,
}

/// The tracked pairs, by direction.
#[derive(Debug, Default)]
struct PairIndex {
    outbound: PairsBySource,
    inbound: PairsBySource,
    count: usize,
}

type PairsBySource = FxHashMap<SpiffeId, FxHashMap<ServiceName, Arc<PairMetrics>>>;

impl Default for PairFamilies {
    fn default() -> Self {
        Self {
            connections: Family::default(),
            to_mesh: Family::default(),
            from_mesh: Family::default(),
            // from 1 ms to 70 min
            duration: Family::new_with_constructor(|| {
                Histogram::new(exponential_buckets(0.001, 4.0, 12))
            }),
            // from 250 us (a peer in the same rack) to 4 s (about the default timeout)
            connect: Family::new_with_constructor(|| {
                Histogram::new(exponential_buckets(0.00025, 2.0, 15))
            }),
            outcomes: Family::default(),
            index: Mutex::default(),
        }
    }
}

impl PairFamilies {
    /// Registers the families under `prefix`. `what` names the counted unit in help texts.
    pub(super) fn register(&self, r: &mut Registry, prefix: &str, what: &str) {
        let by_pair = "by source and destination service";
        let name = |name: &str| format!("{prefix}_{name}");
        let begun = if prefix == "service" { "connections" } else { "begun" };
        r.register(name(begun), format!("{what} {by_pair}"), self.connections.clone());
        r.register(
            name("to_mesh_bytes"),
            format!("Bytes sent to the mesh {by_pair}"),
            self.to_mesh.clone(),
        );
        r.register(
            name("from_mesh_bytes"),
            format!("Bytes received from the mesh {by_pair}"),
            self.from_mesh.clone(),
        );
        r.register(
            name("duration_seconds"),
            format!("{what}: duration {by_pair}"),
            self.duration.clone(),
        );
        r.register(
            name("connect_seconds"),
            format!("{what}: time until an endpoint accepted, {by_pair}"),
            self.connect.clone(),
        );
        r.register(
            name("outcomes"),
            format!("{what} {by_pair} and outcome"),
            self.outcomes.clone(),
        );
    }

    /// The metrics for `source` and `destination`. Returns the `other` pair if either is missing or
    /// [`MAX_PAIRS`] is reached.
    pub(crate) fn get(
        &self,
        direction: TrafficDirection,
        source: Option<&SpiffeId>,
        destination: Option<&ServiceName>,
    ) -> Arc<PairMetrics> {
        let (Some(source), Some(destination)) = (source, destination) else {
            return Arc::new(self.pair(direction, OTHER, OTHER));
        };
        let mut index = self.index();
        if let Some(pair) = index
            .for_direction(direction)
            .get(source)
            .and_then(|of_source| of_source.get(destination))
        {
            return Arc::clone(pair);
        }
        if index.count >= MAX_PAIRS {
            return Arc::new(self.pair(direction, OTHER, OTHER));
        }
        let pair = Arc::new(self.pair(direction, &source.to_string(), &destination.to_string()));
        index.count += 1;
        let of_source = index.for_direction(direction).entry(source.clone()).or_default();
        of_source.insert(destination.clone(), Arc::clone(&pair));
        pair
    }

    fn pair(&self, direction: TrafficDirection, source: &str, destination: &str) -> PairMetrics {
        let labels = [
            ("direction", direction.as_str().to_owned()),
            ("source", source.to_owned()),
            ("destination", destination.to_owned()),
        ];
        PairMetrics {
            connections: self.connections.get_or_create_owned(&labels),
            to_mesh: self.to_mesh.get_or_create_owned(&labels),
            from_mesh: self.from_mesh.get_or_create_owned(&labels),
            duration: self.duration.get_or_create_owned(&labels),
            connect: self.connect.get_or_create_owned(&labels),
            all_outcomes: self.outcomes.clone(),
            outcomes: Mutex::default(),
            labels,
        }
    }

    fn index(&self) -> MutexGuard<'_, PairIndex> {
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PairIndex {
    fn for_direction(&mut self, direction: TrafficDirection) -> &mut PairsBySource {
        match direction {
            TrafficDirection::Outbound => &mut self.outbound,
            TrafficDirection::Inbound => &mut self.inbound,
        }
    }
}

impl PairMetrics {
    /// Counts a new connection, with its bytes so far and its connect time if it was accepted.
    pub(crate) fn record_start(&self, (to_mesh, from_mesh): (u64, u64), connect: Option<Duration>) {
        self.connections.inc();
        self.to_mesh.inc_by(to_mesh);
        self.from_mesh.inc_by(from_mesh);
        if let Some(connect) = connect {
            self.connect.observe(connect.as_secs_f64());
        }
    }

    /// Records the end of a connection.
    pub(crate) fn record_end(&self, reason: &'static str, duration: Duration) {
        self.duration.observe(duration.as_secs_f64());
        let mut outcomes = self.outcomes.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, count)) = outcomes.iter().find(|(known, _)| *known == reason) {
            count.inc();
            return;
        }
        let [direction, source, destination] = self.labels.clone();
        let count = self.all_outcomes.get_or_create_owned(&[
            direction,
            source,
            destination,
            ("reason", reason.to_owned()),
        ]);
        count.inc();
        outcomes.push((reason, count));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_runtime::Metrics;

    fn id(account: &str) -> SpiffeId {
        format!("spiffe://iad.mesh/ns/shop/sa/{account}").parse().unwrap()
    }

    #[test]
    fn a_pair_is_resolved_once_and_counted_with_its_outcomes() {
        let (pairs, all) = (PairFamilies::default(), Metrics::new());
        all.registry(|registry| pairs.register(registry, "service", "Connections"));
        let pay = "pay.shop".parse().unwrap();
        let pair = || pairs.get(TrafficDirection::Inbound, Some(&id("web")), Some(&pay));
        assert!(Arc::ptr_eq(&pair(), &pair()));
        for reason in ["done", "tcp-reset", "done"] {
            pair().record_start((3, 4), Some(Duration::from_millis(2)));
            pair().record_end(reason, Duration::from_secs(1));
        }
        let of = "direction=\"inbound\",source=\"spiffe://iad.mesh/ns/shop/sa/web\",\
            destination=\"pay.shop\"";
        let text = all.encode();
        for (name, value) in [
            ("connections_total{OF}", 3),
            ("to_mesh_bytes_total{OF}", 9),
            ("from_mesh_bytes_total{OF}", 12),
            ("outcomes_total{OF,reason=\"done\"}", 2),
            ("outcomes_total{OF,reason=\"tcp-reset\"}", 1),
            ("duration_seconds_count{OF}", 3),
            ("connect_seconds_count{OF}", 3),
        ] {
            let line = format!("causeway_service_{} {value}\n", name.replace("OF", of));
            assert!(text.contains(&line), "no {line} in {text}");
        }
    }

    #[test]
    fn the_number_of_pairs_is_bounded() {
        let (pairs, all) = (PairFamilies::default(), Metrics::new());
        all.registry(|registry| pairs.register(registry, "service", "Connections"));
        let pay = "pay.shop".parse().unwrap();
        for caller in 0..MAX_PAIRS + 100 {
            let source = id(&format!("web{caller}"));
            pairs
                .get(TrafficDirection::Inbound, Some(&source), Some(&pay))
                .record_start((0, 0), None);
        }
        pairs.get(TrafficDirection::Outbound, None, Some(&pay)).record_start((0, 0), None);
        let text = all.encode();
        let lines: Vec<&str> = text
            .lines()
            .filter(|line| line.starts_with("causeway_service_connections_total"))
            .collect();
        assert_eq!(lines.len(), MAX_PAIRS + 2);
        let other = |direction| {
            format!(
                "causeway_service_connections_total{{direction=\"{direction}\",\
                source=\"other\",destination=\"other\"}}"
            )
        };
        assert!(lines.contains(&format!("{} 100", other("inbound")).as_str()), "{lines:?}");
        assert!(lines.contains(&format!("{} 1", other("outbound")).as_str()), "{lines:?}");
    }
}
