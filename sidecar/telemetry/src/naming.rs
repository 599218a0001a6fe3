//! The `metrics-naming` setting.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Which names the traffic metrics have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MetricsNaming {
    /// Only Causeway's.
    #[default]
    Causeway,
    /// Also Istio's standard metrics.
    Istio,
}

/// A text that names no [`MetricsNaming`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown metrics naming {0:?}: use causeway or istio")]
pub struct MetricsNamingError(String);

impl FromStr for MetricsNaming {
    type Err = MetricsNamingError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "causeway" => Ok(Self::Causeway),
            "istio" => Ok(Self::Istio),
            _ => Err(MetricsNamingError(text.to_owned())),
        }
    }
}

impl fmt::Display for MetricsNaming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Causeway => "causeway",
            Self::Istio => "istio",
        })
    }
}
