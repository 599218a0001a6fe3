//! Descriptions of changes to imports.

use crate::offer_validation::RefusedOffer;
use causeway_model::{ServiceHandle, ServiceName};
use std::collections::BTreeSet;

/// Maximum number of refused offers reported at once. The rest are only counted.
const MAX_REPORTED: usize = 1024;

/// How an event changed a peer's imports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportChange {
    /// Services whose offer was added, changed or removed in [`PeerImports`](crate::PeerImports).
    pub changed: BTreeSet<ServiceName>,
    /// The first 1024 refused offers.
    pub refused: Vec<RefusedOffer>,
    /// The number of refused offers.
    pub refused_count: u64,
    /// The number of offers dropped because of the cap.
    pub over_cap: u64,
    /// Set when the peer's imports became stale (`true`) or fresh (`false`).
    pub staleness: Option<bool>,
    /// Whether [`PeerImports::is_unreachable`](crate::PeerImports::is_unreachable) has changed.
    pub has_reachability: bool,
}

impl ImportChange {
    /// Adds refused and over-cap offers.
    pub(crate) fn add_refusals(&mut self, refusals: OfferRefusals) {
        self.refused_count += refusals.count;
        self.over_cap += refusals.over_cap;
        let room = MAX_REPORTED.saturating_sub(self.refused.len());
        self.refused.extend(refusals.reported.into_iter().take(room));
    }

    /// Whether nothing changed.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Offers that were refused or over the cap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OfferRefusals {
    pub(crate) reported: Vec<RefusedOffer>,
    pub(crate) count: u64,
    pub(crate) over_cap: u64,
}

impl OfferRefusals {
    pub(crate) fn refuse(&mut self, refused: RefusedOffer) {
        self.count += 1;
        if self.reported.len() < MAX_REPORTED {
            self.reported.push(refused);
        }
    }
}

/// How an event changed the copy of one gateway's exports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ImportTableChange {
    /// Handles whose accepted offer was added, changed or removed.
    pub(crate) handles: BTreeSet<ServiceHandle>,
    pub(crate) refusals: OfferRefusals,
}
