//! Sidecar configuration: a TOML file and flags of the same names.
//!
//! Defines the keys, defaults, ranges and cross-checks. Parsing and error reporting are in
//! `causeway-runtime`. Opens no sockets, and no files except the configuration.

mod access_log;
mod balance;
mod capture;
mod description;
mod health;
mod inbound;
mod join;
mod limits;
mod options;
mod probe;
mod spec;
mod table;

pub use access_log::{AccessLogConfig, AccessLogFormat, AccessLogRules};
pub use balance::BalanceConfig;
pub(crate) use capture::IpFamilies;
pub use capture::{AddressSource, CaptureFlags, CaptureSpec, DnsZoneName, OutsidePolicy};
pub(crate) use description::sanitize_description;
pub use health::{HealthCheck, HealthCheckKind, HealthSpec, StartHealth, StatusRange};
pub use inbound::{
    InboundConfig, InboundFlags, LoopbackExposure, PlaintextMode, SharedPortsMode,
    SourceAddressMode,
};
pub use join::JoinWith;
pub use limits::SidecarLimits;
pub use options::SidecarOptions;
pub(crate) use probe::ProbeAction;
pub use probe::{ProbeSource, ProbeSpec, ProbeSyntaxError};
pub use spec::{ListenSpec, ServeSpec};

use causeway_model::{Locality, PortSet, ServiceName};
use causeway_otlp::OtlpConfig;
use causeway_runtime::config::{ConfigDuration, Secret};
use causeway_runtime::logs::LogFormat;
use causeway_telemetry::MetricsNaming;
use causeway_transport::TransportSettings;
use causeway_wire::data::EarlyDataPolicy;
use causeway_wire::join_token::ClusterPin;
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

/// The complete, validated sidecar configuration. Serializes as the effective configuration, with
/// secrets masked.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct SidecarConfig {
    /// The join token. Required until the state directory holds a valid SVID.
    pub token: Option<Secret<String>>,
    /// A file with the join token; read when the sidecar starts.
    pub token_file: Option<PathBuf>,
    /// The platform attestation to join with instead of a token.
    pub join_with: Option<JoinWith>,
    /// Identifies the cluster and its gateways when joining by attestation.
    #[serde(serialize_with = "join::as_text")]
    pub pin: Option<ClusterPin>,
    /// Address of the instance metadata service, for cloud attestation.
    pub metadata_service: SocketAddr,
    /// Directory for the key, SVID and last snapshot, so that a restart needs no token.
    pub state_dir: Option<PathBuf>,
    /// The UDP address of the overlay socket.
    pub overlay: SocketAddr,
    /// The services that the workload serves.
    pub serve: Vec<ServeSpec>,
    /// Local listeners that forward to services.
    pub listen: Vec<ListenSpec>,
    /// Traffic capture and DNS settings.
    #[serde(flatten)]
    pub capture: CaptureSpec,
    /// Address for `/metrics`, `/live` and `/ready`; `None` disables them.
    pub telemetry: Option<SocketAddr>,
    /// The platform's name for this workload, such as its pod UID. A controller uses it to assign
    /// services in addition to `serve`.
    pub instance: Option<String>,
    /// What the workload's replicas are deployed as, such as the name of a Deployment.
    pub workload_owner: Option<String>,
    /// The version of the application.
    pub workload_version: Option<String>,
    /// The workload's region. Without a region and zone, the gateway's locality applies.
    pub region: Option<String>,
    /// The zone in that region.
    pub zone: Option<String>,
    /// The workload's load balancing weight, 1 to 1000.
    pub weight: u16,
    /// How long open connections may take to finish at shutdown.
    pub drain: ConfigDuration,
    /// Source address of connections to the application on a loopback address of the same family.
    /// The other family uses 127.0.0.6 or ::1.
    pub delivery_source: IpAddr,
    /// Enables hot restart: a new process with the same state directory takes over the listeners,
    /// and the old one drains and exits.
    pub handover: bool,
    /// Marks a service unhealthy while the application refuses connections on all its unchecked
    /// ports, unless a check passes on another port. Recovery is probed with an empty connection,
    /// first after 100 ms, backing off to once per second.
    pub passive_health: bool,
    /// Keeps a connection open to each service in another cluster that has a listener.
    pub preconnect: bool,
    /// Which streams of a resumed connection are served from 0-RTT data.
    pub early_data: EarlyDataPolicy,
    /// The served services whose small packets are sent twice.
    pub redundancy: Vec<ServiceName>,
    /// Health checks of the served services.
    pub health: Vec<HealthCheck>,
    /// Extra CA certificates (PEM), trusted in addition to the system's when fetching the keys of
    /// end-user token issuers.
    pub issuer_ca_file: Option<PathBuf>,
    /// Who may request `inbound.probes` while plaintext is restricted.
    pub probe_from: Vec<ProbeSource>,
    /// How traffic reaches the application.
    pub inbound: InboundConfig,
    /// Load balancing settings.
    pub balance: BalanceConfig,
    /// Limits and timeouts.
    pub limits: SidecarLimits,
    /// QUIC settings.
    pub transport: TransportSettings,
    /// The log filter; `None` takes it from the environment.
    pub log: Option<String>,
    /// The log format.
    pub log_format: LogFormat,
    /// The format and sampling of the access log.
    #[serde(flatten)]
    pub access_log: AccessLogConfig,
    /// Whether Istio's standard metrics are exposed as well.
    pub metrics_naming: MetricsNaming,
    /// Whether reports to gateways include HTTP methods, paths and failure details.
    pub report_paths: bool,
    /// OTLP export and trace sampling. [`OtlpConfig::to_table`] has its keys.
    #[serde(skip)]
    pub otlp: OtlpConfig,
}

/// Default IPv4 source of connections to the application. Not 127.0.0.1, so that an application's
/// trust in localhost does not extend to the mesh.
const DEFAULT_DELIVERY_SOURCE_V4: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 6);

impl SidecarConfig {
    /// The workload's locality, if configured.
    pub fn locality(&self) -> Option<Locality> {
        Some(Locality { region: self.region.clone()?, zone: self.zone.clone()? })
    }

    /// The transport settings for other sidecars, with the stream limit that `limits` allows.
    pub(crate) fn peer_transport(&self) -> TransportSettings {
        let max_streams = self.transport.max_streams.min(self.limits.max_streams_per_peer);
        TransportSettings { max_streams, ..self.transport.clone() }
    }

    /// The served services and their ports.
    pub fn services(&self) -> BTreeMap<ServiceName, PortSet> {
        services(&self.serve)
    }

    /// The source address for connections to `upstream`; `None` lets the system choose.
    ///
    /// Only traffic to a loopback address could be mistaken for local, and a source in 127.0.0.0/8
    /// cannot reach anything else.
    pub fn delivery_source_for(&self, upstream: SocketAddr) -> Option<IpAddr> {
        let of_family = if self.delivery_source.is_ipv4() == upstream.is_ipv4() {
            self.delivery_source
        } else if upstream.is_ipv4() {
            DEFAULT_DELIVERY_SOURCE_V4.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        };
        (upstream.ip().is_loopback() || !of_family.is_loopback()).then_some(of_family)
    }
}

/// Groups the ports of `specs` by service.
pub(crate) fn services(specs: &[ServeSpec]) -> BTreeMap<ServiceName, PortSet> {
    let mut ports: BTreeMap<ServiceName, Vec<_>> = BTreeMap::new();
    for serve in specs {
        ports.entry(serve.service.clone()).or_default().push(serve.port);
    }
    // validation has ruled out duplicate ports and too many ports
    ports
        .into_iter()
        .filter_map(|(name, list)| Some((name, PortSet::try_from(list).ok()?)))
        .collect()
}

#[cfg(test)]
mod tests;
