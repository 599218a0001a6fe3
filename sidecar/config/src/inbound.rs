//! The `[inbound]` table: how traffic reaches the application.

use crate::probe::ProbeSpec;
use crate::scraper::ScraperSource;
use crate::variant_names::from_variant_name;
use causeway_runtime::config::PodUse::Reserved;
use causeway_runtime::config::setting::{list, value};
use causeway_runtime::settings;
use serde::{Deserialize, Serialize};

settings! {
    /// How traffic reaches the application.
    #[derive(Eq)]
    pub struct InboundConfig {
        /// How to handle captured callers without a sidecar: ignore, dry-run, enforce or refuse.
        ///
        /// `causeway sidecar init --inbound redirect` captures them.
        pub plaintext: PlaintextMode = value("MODE", PlaintextMode::default()),
        /// Apply the policies of all services with the same application port.
        pub shared_ports: SharedPortsMode = value("dry-run|enforce", SharedPortsMode::default()),
        /// The source address that the application sees.
        pub source_address: SourceAddressMode =
            value("loopback|client", SourceAddressMode::default()),
        /// Serve assigned ports that are bound only to loopback.
        pub loopback: LoopbackExposure = value("expose|hide", LoopbackExposure::default()),
        /// An application port that is served on loopback even with --inbound.loopback hide;
        /// repeatable.
        pub loopback_ports: Vec<u16> =
            list("PORT").rule("ports from 1 to 65535", |ports| !ports.contains(&0)),
        /// Who may read /metrics although access policies for the whole namespace deny it: a
        /// network, or the addresses of a DNS name; repeatable.
        pub metrics_from: Vec<ScraperSource> = list("CIDR|NAME"),
        /// A probe that /probe/N on the telemetry port performs: http:PORT/PATH, https:PORT/PATH,
        /// tcp:PORT or grpc:PORT[/SERVICE]; repeatable, numbered from 0.
        pub probes: Vec<ProbeSpec> = list("PROBE").in_pods(Reserved),
    }
}

/// How to handle callers without a sidecar.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PlaintextMode {
    /// The sidecar does not listen for them.
    #[default]
    Ignore,
    /// All are served. Those that policies would deny are reported.
    DryRun,
    /// Access policies apply to them.
    Enforce,
    /// None is served.
    Refuse,
}

/// How the policies of other services with the same application port apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SharedPortsMode {
    /// Their denials are only reported.
    #[default]
    DryRun,
    /// They are enforced.
    Enforce,
}

/// The source address of connections to the application.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SourceAddressMode {
    /// The address in `delivery-source`.
    #[default]
    Loopback,
    /// The client's address, if it is in the same cluster.
    Client,
}

/// Whether the mesh reaches an application that listens only on loopback.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LoopbackExposure {
    /// It does.
    #[default]
    Expose,
    /// Only on `loopback-ports` and the ports in `serve`.
    Hide,
}

from_variant_name!(PlaintextMode);
from_variant_name!(SharedPortsMode);
from_variant_name!(SourceAddressMode);
from_variant_name!(LoopbackExposure);
