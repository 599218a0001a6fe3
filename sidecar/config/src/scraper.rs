//! Who may read the sidecar's metrics although access policies close its port.

use causeway_model::{HostPort, IpNetwork};
use causeway_runtime::serialize_as_text;
use std::str::FromStr;

/// The addresses of a monitoring system.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub enum ScraperSource {
    /// Those in a network.
    Network(IpNetwork),
    /// Those that a name resolves to, such as the name of a headless Service.
    Host(String),
}

/// A text that is no [`ScraperSource`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a network such as 10.20.0.0/16, or a DNS name")]
pub struct ScraperSyntaxError;

impl FromStr for ScraperSource {
    type Err = ScraperSyntaxError;

    fn from_str(text: &str) -> Result<Self, ScraperSyntaxError> {
        if let Ok(network) = text.parse() {
            return Ok(Self::Network(network));
        }
        let host: HostPort = format!("{text}:1").parse().map_err(|_| ScraperSyntaxError)?;
        Ok(Self::Host(host.host().to_owned()))
    }
}

serialize_as_text!(ScraperSource);
