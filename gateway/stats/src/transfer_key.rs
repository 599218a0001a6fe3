//! What the bytes between zones and regions are grouped by.

use causeway_model::{Label, Locality, SpiffeId, SpiffeRole};
use causeway_wire::telemetry::details::TransferRow;
use causeway_wire::telemetry::{LocalityBoundary, ObservedBy, TrafficCounts, bounded_text};

/// The sidecars of one namespace in one zone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransferEnd {
    /// `None` for those beyond a sidecar's limit.
    pub namespace: Option<Label>,
    /// Where they run.
    pub locality: Locality,
}

impl TransferEnd {
    fn new(namespace: Option<Label>, locality: &Locality) -> Self {
        let region = bounded_text(&locality.region);
        let zone = bounded_text(&locality.zone);
        Self { namespace, locality: Locality { region, zone } }
    }
}

/// The connections from the sidecars of one namespace and zone to those of another zone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransferKey {
    /// The side that made the calls.
    pub caller: TransferEnd,
    /// The side that served them.
    pub server: TransferEnd,
    /// What lies between them.
    pub boundary: LocalityBoundary,
}

impl TransferKey {
    /// The key and the bytes of a row from `reporter`, which runs `here`. `None` within a zone.
    pub(crate) fn of_row(
        reporter: &SpiffeId,
        here: &Locality,
        row: &TransferRow,
    ) -> Option<(Self, TrafficCounts)> {
        let SpiffeRole::Workload { namespace, .. } = reporter.role() else { return None };
        let mut key = Self {
            caller: TransferEnd::new(Some(namespace), here),
            server: TransferEnd::new(row.peer_namespace.clone(), &row.peer_locality),
            boundary: LocalityBoundary::between(here, &row.peer_locality)?,
        };
        let mut counts = TrafficCounts {
            bytes_to_server: row.sent,
            bytes_to_client: row.received,
            ..TrafficCounts::default()
        };
        if row.side == ObservedBy::Server {
            std::mem::swap(&mut key.caller, &mut key.server);
            std::mem::swap(&mut counts.bytes_to_server, &mut counts.bytes_to_client);
        }
        Some((key, counts))
    }
}
