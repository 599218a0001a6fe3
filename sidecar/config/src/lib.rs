//! Sidecar configuration: a TOML file and flags of the same names.
//!
//! Defines the keys, defaults, ranges and cross-checks, starting at [`SidecarConfig`]. Parsing and
//! error reporting are in `causeway-runtime`. Injection checks settings with this crate, so it must
//! also build on systems other than Linux.

mod access_log;
mod balance;
mod capture;
mod description;
mod health;
mod inbound;
mod ingress;
mod join;
mod limits;
mod loading;
mod probe;
mod scraper;
mod sidecar;
mod spec;
mod validation;
mod variant_names;
mod workers;

pub use access_log::{AccessLogConfig, AccessLogFormat, AccessLogRules, AccessLogRulesError};
pub use balance::BalanceConfig;
pub use capture::{
    AddressSource, CaptureSpec, DnsZoneError, DnsZoneName, IpFamilies, OutsidePolicy,
};
pub use description::sanitize_description;
pub use health::{HealthCheck, HealthCheckKind, HealthCheckSettings, StartHealth, StatusRange};
pub use inbound::{
    InboundConfig, LoopbackExposure, PlaintextMode, SharedPortsMode, SourceAddressMode,
};
pub use ingress::{
    CertificateSpec, IngressConfig, IngressListenSpec, IngressProtocol, IngressSettings,
};
pub use join::JoinWith;
pub use limits::SidecarLimits;
pub use loading::{check_text, flag_replaces_key};
pub use probe::{ProbeAction, ProbeSource, ProbeSpec, ProbeSyntaxError};
pub use scraper::{ScraperSource, ScraperSyntaxError};
pub use sidecar::{SidecarConfig, services};
pub use spec::{ListenSpec, ServeSpec};
pub use workers::WorkersConfig;

#[cfg(test)]
mod tests;
