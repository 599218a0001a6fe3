//! The roles that a gateway process can have.

use crate::ParseError;
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::str::FromStr;

/// The role of a gateway in its cluster.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
)]
#[serde(rename_all = "lowercase")]
pub enum GatewayRole {
    /// Forwards packets, keeps a replica of the registry, signs SVIDs, holds links.
    #[display("gateway")]
    Gateway,
    /// Forwards packets only and never holds signing keys.
    #[display("forwarder")]
    Forwarder,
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
