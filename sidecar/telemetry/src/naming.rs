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

impl FromStr for MetricsNaming {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "causeway" => Ok(Self::Causeway),
            "istio" => Ok(Self::Istio),
            _ => Err(format!("unknown metrics naming {text:?}: use causeway or istio")),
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
