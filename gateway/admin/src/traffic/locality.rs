//! The calls that left their zone or region, and the bytes between zones and regions.

use super::names::ClusterDirectory;
use crate::scope::NamespaceScope;
use causeway_api::locality::{NamespaceBytes, SpillStats, TransferParty, TransferStats};
use causeway_gateway_state::telemetry::{EdgeSums, TelemetryState};
use causeway_model::{ClusterId, Label, ServiceName};
use causeway_stats::{EdgeKey, TransferEnd, TransferKey};
use causeway_wire::telemetry::{LocalityBoundary, ObservedBy, Spill, TrafficCounts};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Where this cluster's calls to one service went.
#[derive(Default)]
pub(crate) struct ServiceSpills<'a> {
    /// All of them, also those that stayed in their zone.
    pub(crate) calls: u64,
    /// Those that left, by edge and reason.
    pub(crate) spills: Vec<(&'a EdgeKey, Spill, u64)>,
}

/// The services with calls that left their zone.
pub(crate) fn spills_by_service(
    sums: &EdgeSums,
) -> impl Iterator<Item = (&ServiceName, ServiceSpills<'_>)> {
    sums.edges.chunk_by(|a, b| a.0.service == b.0.service).filter_map(|edges| {
        let mut found = ServiceSpills::default();
        for (key, _, counts) in edges.iter().filter(|(_, side, _)| *side == ObservedBy::Client) {
            let calls = counts.requests.saturating_add(counts.connections);
            found.calls = found.calls.saturating_add(calls);
            let spills = counts.spills.entries().iter();
            found.spills.extend(spills.map(|&(spill, count)| (key, spill, count.min(calls))));
        }
        let &(key, ..) = found.spills.first()?;
        Some((&key.service, found))
    })
}

/// The calls to the services that `select` accepts, the most first.
pub(crate) fn spills(
    names: &ClusterDirectory,
    sums: &EdgeSums,
    select: impl Fn(&ServiceName) -> bool,
) -> Vec<SpillStats> {
    let mut all = Vec::new();
    for (service, found) in spills_by_service(sums).filter(|(service, _)| select(service)) {
        let mut totals: BTreeMap<(ClusterId, Spill), u64> = BTreeMap::new();
        for &(key, spill, calls) in &found.spills {
            let Some(cluster) = key.cluster else { continue };
            let total = totals.entry((cluster, spill)).or_default();
            *total = total.saturating_add(calls);
        }
        all.extend(totals.into_iter().map(|((cluster, spill), calls)| SpillStats {
            service: service.to_string(),
            cluster: names.name(cluster),
            boundary: spill.boundary.to_string(),
            reason: spill.reason.to_string(),
            calls,
            ratio: calls as f64 / found.calls.max(1) as f64,
        }));
    }
    all.sort_by_key(|spill| Reverse(spill.calls));
    all
}

/// The bytes between zones and regions in one window.
pub(crate) struct TransferSums(Vec<(TransferKey, TrafficCounts)>);

impl TransferSums {
    /// Those of the last `seconds`, and only from or to `namespace` if it is set.
    pub(crate) fn read(
        telemetry: &TelemetryState,
        seconds: u32,
        namespace: Option<&Label>,
    ) -> Self {
        let store = telemetry.store();
        let mut all = store.transfers(&store.span(seconds, telemetry.now()));
        drop(store);
        if namespace.is_some() {
            all.retain(|(key, _)| {
                key.caller.namespace.as_ref() == namespace
                    || key.server.namespace.as_ref() == namespace
            });
        }
        Self(all)
    }

    /// Keeps only the bytes from or to `scope`.
    pub(crate) fn limited_to(mut self, scope: &NamespaceScope) -> Self {
        let is_own =
            |end: &TransferEnd| scope.contains(end.namespace.as_ref().map_or("", Label::as_str));
        self.0.retain(|(key, _)| is_own(&key.caller) || is_own(&key.server));
        self
    }

    /// What each namespace sent, the most first.
    pub(crate) fn by_namespace(&self) -> Vec<NamespaceBytes> {
        let mut totals = BTreeMap::new();
        for (key, counts) in &self.0 {
            let senders =
                [(&key.caller, counts.bytes_to_server), (&key.server, counts.bytes_to_client)];
            for (sender, bytes) in senders {
                let sent = totals.entry(&sender.namespace).or_insert_with(|| NamespaceBytes {
                    namespace: sender.namespace.as_ref().map(Label::to_string),
                    ..NamespaceBytes::default()
                });
                let total = match key.boundary {
                    LocalityBoundary::Zone => &mut sent.cross_zone_bytes,
                    LocalityBoundary::Region => &mut sent.cross_region_bytes,
                };
                *total = total.saturating_add(bytes);
            }
        }
        let mut all: Vec<_> = totals.into_values().collect();
        all.sort_by_key(|sent| {
            Reverse(sent.cross_zone_bytes.saturating_add(sent.cross_region_bytes))
        });
        all
    }

    /// The bytes of each caller and server, the most first.
    pub(crate) fn into_rows(self) -> Vec<TransferStats> {
        let party = |end: TransferEnd| TransferParty {
            namespace: end.namespace.as_ref().map(Label::to_string),
            region: end.locality.region,
            zone: end.locality.zone,
        };
        let rows = self.0.into_iter().map(|(key, counts)| TransferStats {
            caller: party(key.caller),
            server: party(key.server),
            boundary: key.boundary.to_string(),
            bytes_to_server: counts.bytes_to_server,
            bytes_to_client: counts.bytes_to_client,
        });
        let mut rows: Vec<_> = rows.collect();
        rows.sort_by_key(|row| Reverse(row.bytes_to_server.saturating_add(row.bytes_to_client)));
        rows
    }
}
