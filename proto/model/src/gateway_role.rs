//! The roles that a gateway process can have.

use crate::ParseError;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The role of a gateway in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GatewayRole {
    /// Forwards packets, keeps a replica of the registry, signs SVIDs, holds links.
    Gateway,
    /// Forwards packets only and never holds signing keys.
    Forwarder,
}

impl fmt::Display for GatewayRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Gateway => "gateway",
            Self::Forwarder => "forwarder",
        })
    }
}

impl FromStr for GatewayRole {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        match s {
            "gateway" => Ok(Self::Gateway),
            "forwarder" => Ok(Self::Forwarder),
            _ => Err(ParseError::new("gateway role", s, "expected gateway or forwarder")),
        }
    }
}
