//! The capture modes and ports, on which a sidecar and its capture rules must agree.

use derive_more::Display;
use serde::Serialize;
use std::str::FromStr;

/// The default loopback port for captured TCP and UDP.
pub const OUTBOUND_PORT: u16 = 15001;
/// The port for TCP from other hosts, with `--inbound redirect`.
pub const INBOUND_PORT: u16 = 15006;
/// The default loopback port for captured DNS queries.
pub const DNS_PORT: u16 = 15053;

/// How an application's traffic reaches the sidecar.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Display)]
#[serde(rename_all = "lowercase")]
pub enum CaptureMode {
    /// Through nftables rules, transparently.
    #[display("redirect")]
    Redirect,
    /// Through local routes for the virtual addresses that DNS returns.
    #[display("vip")]
    Vip,
    /// Through local addresses configured in the application; nothing is installed.
    #[display("listen")]
    Listen,
}

/// A text that names no [`CaptureMode`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown capture mode {0:?}: use redirect, vip or listen")]
pub struct CaptureModeError(String);

impl FromStr for CaptureMode {
    type Err = CaptureModeError;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        let found = [Self::Redirect, Self::Vip, Self::Listen]
            .into_iter()
            .find(|mode| mode.to_string() == s);
        found.ok_or_else(|| CaptureModeError(s.to_owned()))
    }
}
