//! The cluster-wide switch for changes to documented behavior.

use crate::ParseError;
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::str::FromStr;

/// The release whose default behavior a cluster has chosen. Later ones include all earlier changes.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display,
)]
pub enum Defaults {
    /// The behavior of a cluster without the setting.
    #[default]
    #[display("0.2")]
    #[serde(rename = "0.2")]
    V0_2,
    /// The changes that `docs/defaults.md` lists.
    #[display("0.3")]
    #[serde(rename = "0.3")]
    V0_3,
}

impl FromStr for Defaults {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        match text {
            "0.2" => Ok(Self::V0_2),
            "0.3" => Ok(Self::V0_3),
            _ => Err(ParseError::new("defaults", text, "expected \"0.2\" or \"0.3\"")),
        }
    }
}
