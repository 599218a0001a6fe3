//! Numeric identifiers.

use crate::ParseError;
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

macro_rules! hex_id {
    ($(#[$doc:meta])* $name:ident, $what:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(Serialize, Deserialize, Display)]
        #[serde(transparent)]
        #[display("{_0:016x}")]
        pub struct $name(pub u64);

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({:016x})"), self.0)
            }
        }

        impl FromStr for $name {
            type Err = ParseError;

            fn from_str(s: &str) -> Result<Self, ParseError> {
                let digits = s.len() <= 16 && s.bytes().all(|b| b.is_ascii_hexdigit());
                match u64::from_str_radix(s, 16) {
                    Ok(id) if digits => Ok(Self(id)),
                    _ => Err(ParseError::new($what, s, "expected 1 to 16 hexadecimal digits")),
                }
            }
        }
    };
}

hex_id!(
    /// Identifies a gateway in its cluster. Written in hexadecimal. In connection IDs, 0 means any
    /// gateway.
    NodeId,
    "node id"
);
hex_id!(
    /// Identifies one running instance of an application and its sidecar. Changes at every start.
    WorkloadId,
    "workload id"
);
hex_id!(
    /// The opaque ID that a cluster assigns to an exported service, used in connection IDs.
    ServiceHandle,
    "service handle"
);
hex_id!(
    /// Identifies one history of a cluster's registry. Creating, restoring or recovering a cluster
    /// starts a new one. The numbers say nothing about which came first.
    Incarnation,
    "incarnation"
);

impl NodeId {
    /// Any gateway of the cluster.
    pub const ANY: Self = Self(0);
}

/// A cluster's 24-bit ID, used in connection IDs.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
)]
#[serde(try_from = "u32", into = "u32")]
pub struct ClusterId(u32);

impl ClusterId {
    /// The largest cluster id.
    pub const MAX: u32 = 0x00ff_ffff;

    /// Returns `None` unless `id` fits in 24 bits and is not 0, which is reserved for "no cluster".
    pub const fn new(id: u32) -> Option<Self> {
        if id > 0 && id <= Self::MAX { Some(Self(id)) } else { None }
    }

    /// Derives an ID from the low 24 bits of a hash. The reserved value 0 maps to 1.
    pub const fn from_hash(bits: u32) -> Self {
        let id = bits & Self::MAX;
        Self(if id == 0 { 1 } else { id })
    }

    /// The number.
    pub const fn get(self) -> u32 {
        self.0
    }
}

impl TryFrom<u32> for ClusterId {
    type Error = ParseError;

    fn try_from(id: u32) -> Result<Self, ParseError> {
        Self::new(id).ok_or_else(|| {
            ParseError::new("cluster id", &id.to_string(), "expected a number from 1 to 16777215")
        })
    }
}

impl From<ClusterId> for u32 {
    fn from(id: ClusterId) -> u32 {
        id.0
    }
}

impl FromStr for ClusterId {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        s.parse::<u32>()
            .ok()
            .and_then(Self::new)
            .ok_or_else(|| ParseError::new("cluster id", s, "expected a number from 1 to 16777215"))
    }
}

/// The registry's monotonically increasing revision (the Raft log index).
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    Display,
)]
#[serde(transparent)]
pub struct Revision(pub u64);

/// The generation of a key, a delta stream or an owner. A newer epoch fences older ones. Connection
/// IDs carry its low 4 bits.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    Display,
)]
#[serde(transparent)]
pub struct Epoch(pub u64);

impl Epoch {
    /// The part of the epoch that a connection ID carries.
    pub const fn low_bits(self) -> u8 {
        (self.0 & 0x0f) as u8
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_round_trip() {
        let id = WorkloadId(0xdead_beef);
        assert_eq!(id.to_string().parse::<WorkloadId>().unwrap(), id);
        assert!("".parse::<WorkloadId>().is_err());
        assert!("+1".parse::<WorkloadId>().is_err());
        assert!("11112222333344445".parse::<WorkloadId>().is_err());
    }

    #[test]
    fn a_cluster_id_has_24_bits_and_is_not_zero() {
        assert!(ClusterId::new(0).is_none());
        assert!(ClusterId::new(1 << 24).is_none());
        assert_eq!("16777215".parse::<ClusterId>().unwrap().get(), ClusterId::MAX);
        assert!(serde_json::from_str::<ClusterId>("16777216").is_err());
    }
}
