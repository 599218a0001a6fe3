//! Zones and clusters that traffic moves away from.

use crate::{BoundedVec, ClusterName};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A cluster, or one of its zones.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EvacuationScope {
    /// The cluster.
    pub cluster: ClusterName,
    /// The zone; `None` for all.
    pub zone: Option<String>,
}

impl EvacuationScope {
    /// Maximum number of evacuations of one cluster and its zones in one registry.
    pub const MAX_PER_CLUSTER: usize = 8;
}

impl fmt::Display for EvacuationScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.zone {
            Some(zone) => write!(f, "zone {zone} of cluster {}", self.cluster),
            None => write!(f, "cluster {}", self.cluster),
        }
    }
}

/// How far one evacuation has progressed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvacuatedShare {
    /// The zone; `None` for the whole cluster.
    pub zone: Option<String>,
    /// The percentage of new calls that go elsewhere if they can.
    pub percent: u8,
}

/// The evacuations of one cluster: its own, and those of the caller's cluster.
///
/// Each call has a *draw* from 0 to 99, and follows the evacuations whose percentage is higher.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct EvacuatedShares(BoundedVec<EvacuatedShare, 0, MAX_SHARES>);

const MAX_SHARES: usize = 2 * EvacuationScope::MAX_PER_CLUSTER;

impl EvacuatedShares {
    /// The draw that follows every evacuation that has begun.
    pub const FIRST_DRAW: u8 = 0;
    /// The draw that only follows complete evacuations.
    pub const LAST_DRAW: u8 = 99;

    /// A draw that is always the same for `key`.
    pub fn stable_draw(key: u64) -> u8 {
        u8::try_from(crate::splitmix64(key) % 100).unwrap_or_default()
    }

    /// Whether there is no evacuation.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All evacuations.
    pub fn iter(&self) -> impl Iterator<Item = &EvacuatedShare> {
        self.0.iter()
    }

    /// The evacuations that a call with `draw` follows.
    pub fn followed(&self, draw: u8) -> impl Iterator<Item = &EvacuatedShare> {
        self.iter().filter(move |share| share.percent > draw)
    }

    /// Whether a call with `draw` follows an evacuation of `zone` itself, or with `None`, of the
    /// whole cluster.
    pub fn avoids(&self, zone: Option<&str>, draw: u8) -> bool {
        self.followed(draw).any(|share| share.zone.as_deref() == zone)
    }

    /// How strongly a call with `draw` avoids an endpoint in `zone`; 0 if it does not. The call
    /// uses the working endpoints with the lowest value, so a service always keeps some.
    pub fn avoidance(&self, zone: &str, draw: u8) -> u8 {
        2 * u8::from(self.avoids(Some(zone), draw)) + u8::from(self.avoids(None, draw))
    }
}

impl FromIterator<EvacuatedShare> for EvacuatedShares {
    fn from_iter<I: IntoIterator<Item = EvacuatedShare>>(shares: I) -> Self {
        let shares: Vec<_> = shares.into_iter().take(MAX_SHARES).collect();
        Self(shares.try_into().unwrap_or_default())
    }
}
