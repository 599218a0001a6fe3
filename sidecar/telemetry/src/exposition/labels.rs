//! The label values that describe the two ends of a pair.

use crate::pair_slots::LabeledPair;
use crate::pairs::{OTHER, UNKNOWN};
use crate::tables::ObservingWorkload;
use causeway_model::{Locality, SpiffeId, SpiffeRole};
use causeway_wire::telemetry::ObservedBy;

/// The source or the destination.
pub(super) struct PartyLabels {
    pub(super) identity: String,
    /// The service account.
    pub(super) workload: String,
    /// Empty if unknown. A peer could send any other placeholder, which would give two pairs the
    /// same labels.
    pub(super) owner: String,
    /// Empty if unknown, too.
    pub(super) version: String,
    pub(super) namespace: String,
    pub(super) cluster: String,
    pub(super) region: String,
    pub(super) zone: String,
}

impl PartyLabels {
    /// The source and the destination of `pair`.
    pub(super) fn of_pair(pair: &LabeledPair, local: &ObservingWorkload) -> [Self; 2] {
        let own = Self {
            owner: local.description.owner.clone(),
            version: local.description.version.clone(),
            ..Self::new(Some(&local.identity), Some(&local.locality), local, UNKNOWN)
        };
        let of_peer = |value: &str| if pair.is_overflow { OTHER } else { value }.to_owned();
        let peer = Self {
            owner: of_peer(&pair.peer_owner),
            version: of_peer(&pair.peer_version),
            ..Self::new(pair.peer.as_ref(), pair.peer_locality.as_ref(), local, missing(pair))
        };
        match pair.side {
            ObservedBy::Client => [own, peer],
            ObservedBy::Server => [peer, own],
        }
    }

    fn new(
        identity: Option<&SpiffeId>,
        locality: Option<&Locality>,
        local: &ObservingWorkload,
        missing: &str,
    ) -> Self {
        let (namespace, account) = match identity.map(SpiffeId::role) {
            Some(SpiffeRole::Workload { namespace, account }) => (Some(namespace), Some(account)),
            _ => (None, None),
        };
        let cluster = identity.and_then(|identity| (local.cluster_name)(identity.trust_domain()));
        Self {
            identity: text_or(identity, missing),
            workload: text_or(account, missing),
            owner: String::new(),
            version: String::new(),
            namespace: text_or(namespace, missing),
            cluster: text_or(cluster, missing),
            region: text_or(locality.map(|locality| &locality.region), missing),
            zone: text_or(locality.map(|locality| &locality.zone), missing),
        }
    }
}

/// The value of the labels that `pair` has no data for.
pub(super) fn missing(pair: &LabeledPair) -> &'static str {
    if pair.is_overflow { OTHER } else { UNKNOWN }
}

pub(super) fn text_or(value: Option<impl ToString>, missing: &str) -> String {
    value.map_or_else(|| missing.to_owned(), |value| value.to_string())
}

pub(super) fn direction(side: ObservedBy) -> (&'static str, String) {
    ("direction", if side == ObservedBy::Client { "outbound" } else { "inbound" }.to_owned())
}
