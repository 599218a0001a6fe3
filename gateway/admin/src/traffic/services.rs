//! The traffic of each service: the calls that this cluster saw, plus those that linked clusters
//! saw from everyone else.

use super::names::ClusterDirectory;
use super::offers::OfferIndex;
use super::summary::summarize;
use causeway_api::LinkState;
use causeway_api::stats::{ClusterStats, ServiceStats};
use causeway_api::text::join_limited;
use causeway_gateway_state::GatewayState;
use causeway_gateway_state::telemetry::link_queries::{LinkQueryError, LinkedStats, StatsAnswer};
use causeway_gateway_state::telemetry::{EdgeSums, TelemetryState};
use causeway_model::{ClusterFacts, ClusterId, ServiceName};
use causeway_stats::MAX_WINDOW;
use causeway_wire::telemetry::TrafficCounts;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

type PartsByService<'a> =
    BTreeMap<(&'a ServiceName, Option<ClusterId>), Vec<(&'a TrafficCounts, u32)>>;

type LinkedAnswers = BTreeMap<ClusterId, StatsAnswer>;

/// The counts of this cluster and the answers of the linked ones.
pub(crate) struct ServiceTotals {
    own: ClusterId,
    clusters: ClusterDirectory,
    local: Arc<EdgeSums>,
    /// The paused cluster that served each of these services in the last hour.
    withdrawn: BTreeMap<ServiceName, ClusterId>,
    linked: LinkedAnswers,
}

/// A pause removes the imported services, so only past calls show where they ran.
fn withdrawn_services(
    telemetry: &TelemetryState,
    linked: &LinkedAnswers,
) -> BTreeMap<ServiceName, ClusterId> {
    let is_paused = |cluster: &ClusterId| {
        matches!(linked.get(cluster), Some(Err(LinkQueryError::LinkNotUp(LinkState::Paused))))
    };
    if !linked.keys().any(is_paused) {
        return BTreeMap::new();
    }
    let last_hour = telemetry.edges(MAX_WINDOW);
    let served = last_hour.edges.iter().filter_map(|(key, ..)| {
        let cluster = key.cluster.filter(is_paused)?;
        Some((key.service.clone(), cluster))
    });
    served.collect()
}

impl ServiceTotals {
    /// Asks all linked clusters at once, and waits at most `patience`.
    pub(crate) async fn gather(state: &GatewayState, seconds: u32, patience: Duration) -> Self {
        let mut up = Vec::new();
        let mut linked = LinkedAnswers::new();
        for link in state.replica.catalog().links() {
            match causeway_gateway_links::link_state(state, link).0 {
                LinkState::Up => up.push(link.peer.id),
                other => drop(linked.insert(link.peer.id, Err(LinkQueryError::LinkNotUp(other)))),
            }
        }
        let (answers, (local, withdrawn, mut linked)) = tokio::join!(
            state.telemetry.links.linked_stats(up, seconds, patience),
            super::compute(state, move |state| {
                let withdrawn = withdrawn_services(&state.telemetry, &linked);
                (state.telemetry.edges(seconds), withdrawn, linked)
            })
        );
        linked.extend(answers);
        let own = state.replica.node.cluster().id;
        Self { own, clusters: ClusterDirectory::new(&state.replica), local, withdrawn, linked }
    }

    /// The calls from, to and within this cluster.
    pub(crate) fn edges(&self) -> &EdgeSums {
        &self.local
    }

    /// What is missing from the totals because of limits.
    pub(crate) fn gaps(&self, telemetry: &TelemetryState) -> Vec<String> {
        let partial = self.answers().filter(|(_, stats)| stats.is_partial);
        let names = join_limited(partial.map(|(id, _)| self.clusters.name(id)), 5, ", ");
        let linked = (!names.is_empty()).then(|| {
            format!(
                "the least busy services of {names} only count calls from this cluster, because \
                 there are too many for one answer: run `causeway stat` there"
            )
        });
        super::series_gaps(telemetry, self.seconds()).into_iter().chain(linked).collect()
    }

    /// The time that this cluster's counts cover.
    pub(crate) fn seconds(&self) -> u32 {
        self.local.seconds
    }

    /// This cluster and the linked ones.
    pub(crate) fn clusters(&self) -> Vec<ClusterStats> {
        let mut bytes: BTreeMap<ClusterId, f64> = BTreeMap::new();
        for (key, _, counts) in &self.local.edges {
            if let Some(other) = super::other_cluster(key, self.own) {
                let both = counts.bytes_to_server as f64 + counts.bytes_to_client as f64;
                *bytes.entry(other).or_default() += both / f64::from(self.local.seconds);
            }
        }
        let to_api = |cluster: &ClusterFacts| ClusterStats {
            cluster: cluster.name.to_string(),
            region: cluster.locality.region.clone(),
            local: cluster.id == self.own,
            incomplete: (self.linked.get(&cluster.id))
                .and_then(|answer| Some(answer.as_ref().err()?.to_string())),
            link_bytes_per_second: bytes.get(&cluster.id).copied().unwrap_or_default(),
        };
        self.clusters.all().map(to_api).collect()
    }

    /// The selected services that have traffic or are in `offers`, which gains the former.
    pub(crate) fn services(
        &self,
        state: &GatewayState,
        offers: &mut OfferIndex,
        select: impl Fn(&ServiceName) -> bool,
    ) -> Vec<ServiceStats> {
        let local = self.local.edges.iter().map(|(key, ..)| &key.service);
        let names = local.chain(self.answers().flat_map(|(_, s)| s.services.iter().map(|s| &s.0)));
        offers.load(&state.services, names.filter(|name| select(name)));
        let parts = self.parts(offers).into_iter().filter(|((name, _), _)| select(name));
        let to_api = parts.map(|((name, cluster), parts)| {
            let offer = offers.of(name).iter().find(|offer| Some(offer.cluster) == cluster);
            ServiceStats {
                service: name.to_string(),
                cluster: cluster.map(|id| self.clusters.name(id)),
                healthy_endpoints: offer.map_or(0, |offer| offer.healthy),
                endpoints: offer.map_or(0, |offer| offer.total),
                unreachable: cluster.is_some_and(|id| self.is_unreachable(id)),
                traffic: summarize(parts),
            }
        });
        let mut services: Vec<_> = to_api.collect();
        services.sort_by(|a, b| (&a.service, &a.cluster).cmp(&(&b.service, &b.cluster)));
        services
    }

    fn is_unreachable(&self, cluster: ClusterId) -> bool {
        matches!(
            self.linked.get(&cluster),
            Some(Err(LinkQueryError::LinkNotUp(LinkState::Down | LinkState::Paused)))
        )
    }

    fn answers(&self) -> impl Iterator<Item = (ClusterId, &LinkedStats)> {
        self.linked.iter().filter_map(|(id, answer)| Some((*id, &**answer.as_ref().ok()?)))
    }

    fn parts<'a>(&'a self, offers: &'a OfferIndex) -> PartsByService<'a> {
        let mut parts = PartsByService::new();
        for (name, offers) in &offers.by_service {
            parts.extend(offers.iter().map(|offer| ((name, Some(offer.cluster)), Vec::new())));
        }
        for (cluster, stats) in self.answers() {
            // a cluster can only speak about services that it offers
            for (name, counts) in &stats.services {
                if let Some(parts) = parts.get_mut(&(name, Some(cluster))) {
                    parts.push((counts, stats.seconds));
                }
            }
        }
        for (key, _, counts) in &self.local.edges {
            let cluster = key.cluster.or_else(|| match offers.of(&key.service) {
                [] => self.withdrawn.get(&key.service).copied(),
                _ => offers.only_cluster(&key.service),
            });
            parts.entry((&key.service, cluster)).or_default().push((counts, self.local.seconds));
        }
        parts
    }
}
