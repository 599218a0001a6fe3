//! Regions and zones.

use derive_more::Display;
use serde::{Deserialize, Serialize};

/// A region (`us-ashburn-1`) and a zone in it (an availability domain, `AD-1`). Both are the
/// cloud's own names, compared as strings.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[display("{region}/{zone}")]
pub struct Locality {
    /// The region.
    pub region: String,
    /// The zone in the region.
    pub zone: String,
}

impl Locality {
    /// Maximum length of a region or zone received from a peer, in bytes.
    pub const MAX_LEN: usize = 128;

    /// The distance to `other`: 0 for the same zone, 1 for the same region, 2 otherwise.
    pub fn distance(&self, other: &Self) -> u8 {
        match (self.region == other.region, self.zone == other.zone) {
            (true, true) => 0,
            (true, false) => 1,
            (false, _) => 2,
        }
    }
}
