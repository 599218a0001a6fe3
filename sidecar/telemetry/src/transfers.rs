//! Bytes exchanged with other zones and regions.
//!
//! Only the client counts them, so a sum over all sidecars counts each byte once. The table is
//! separate from that of the pairs, so that neither its limit nor its expiry affects these totals.

use crate::open::LiveCounts;
use crate::pairs::{OTHER, label_locality};
use crate::record::TrafficParties;
use causeway_model::Locality;
use causeway_wire::telemetry::ObservedBy;
use rustc_hash::FxHashMap;
use std::sync::Arc;

/// Maximum number of other zones with their own labels.
pub(crate) const MAX_ZONES: usize = 64;

/// Byte counts by the locality of the server.
#[derive(Clone, Debug, Default)]
pub(crate) struct TransferTable(FxHashMap<Locality, Arc<LiveCounts>>);

impl TransferTable {
    /// Calls `count` with the counters for `parties` if their traffic leaves the zone `here`.
    pub(crate) fn with<R>(
        &mut self,
        here: &Locality,
        parties: &TrafficParties<'_>,
        count: impl FnOnce(&Arc<LiveCounts>) -> R,
    ) -> Option<R> {
        let is_counted = |there: &&Locality| parties.side == ObservedBy::Client && *there != here;
        let there = label_locality(parties).filter(is_counted)?;
        if let Some(counts) = self.0.get(there) {
            return Some(count(counts));
        }
        let key = if self.0.len() < MAX_ZONES {
            there.clone()
        } else {
            let region = if there.region == here.region { &here.region } else { OTHER };
            Locality { region: region.to_owned(), zone: OTHER.to_owned() }
        };
        Some(count(self.0.entry(key).or_default()))
    }

    /// Each locality with the bytes sent to it and received from it.
    pub(crate) fn totals(&self) -> impl Iterator<Item = (&Locality, [u64; 2])> {
        self.0.iter().map(|(there, counts)| (there, counts.bytes()))
    }
}
