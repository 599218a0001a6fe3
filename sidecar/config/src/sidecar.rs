//! The top-level settings of a sidecar.

use crate::access_log::AccessLogConfig;
use crate::balance::BalanceConfig;
use crate::capture::CaptureSpec;
use crate::description::{sanitize_description, workload_name};
use crate::health::{HealthCheck, read_checks};
use crate::inbound::InboundConfig;
use crate::join::JoinWith;
use crate::limits::SidecarLimits;
use crate::probe::ProbeSource;
use crate::spec::{ListenSpec, ServeSpec};
use crate::workers::WorkersConfig;
use causeway_control::METADATA_SERVICE;
use causeway_model::{Label, Locality, PortSet, ServiceName};
use causeway_otlp::{OtlpConfig, Sampler};
use causeway_runtime::config::PodUse::{Annotation, Reserved};
use causeway_runtime::config::setting::{
    duration, inline, list, optional, path, secret, secs, table, value,
};
use causeway_runtime::{ConfigDuration, LogFormat, Secret, settings};
use causeway_telemetry::MetricsNaming;
use causeway_transport::TransportSettings;
use causeway_wire::data::{EarlyDataPolicy, WorkloadDescription};
use causeway_wire::join_token::ClusterPin;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

settings! {
    /// The complete sidecar configuration. [`SidecarConfig::load`] validates it.
    pub struct SidecarConfig {
        /// The join token, from `causeway token create`. Other users can see command lines, so
        /// prefer --token-file.
        ///
        /// Required until the state directory holds a valid SVID.
        pub token: Option<Secret<String>> = secret("TOKEN")
            .basic()
            .env("CAUSEWAY_TOKEN")
            .conflicts_with("token-file")
            .in_pods(Reserved),
        /// A file with the join token, or /dev/stdin for standard input.
        pub token_file: Option<PathBuf> = path("FILE").basic().in_pods(Reserved),
        /// Join by platform attestation instead of a token. On Kubernetes: kubernetes, or
        /// kubernetes:PATH with the service account token file, which is read on each use [default
        /// path: /var/run/secrets/tokens/causeway]. On a cloud instance: oci, aws, gcp[:AUDIENCE]
        /// or azure[:AUDIENCE].
        pub join_with: Option<JoinWith> = optional("PLATFORM").basic().in_pods(Reserved),
        /// The cluster to join with --join-with, as printed by `causeway ca pin`.
        pub pin: Option<ClusterPin> = optional::<ClusterPin>("PIN")
            .basic()
            .env("CAUSEWAY_PIN")
            .in_pods(Reserved)
            .show_with(|pin| pin.as_ref().map(|pin| Ok(pin.to_string().into()))),
        /// Address of the instance metadata service, for --join-with oci, aws, gcp or azure.
        pub metadata_service: SocketAddr = value("IP:PORT", METADATA_SERVICE).basic(),
        /// Directory for the key, certificate and cached state; created with mode 0700 [default:
        /// nothing is stored].
        pub state_dir: Option<PathBuf> = path("DIR").basic().in_pods(Reserved),
        /// UDP address of the overlay socket; port 0 picks a free port [default: [::]:0, which also
        /// accepts IPv4].
        pub overlay: SocketAddr = value("IP:PORT", (Ipv6Addr::UNSPECIFIED, 0).into()).basic(),
        /// A service that the workload serves, and the address it listens on; repeatable. For a
        /// TCP server outside the mesh, IP may be a host name.
        pub serve: Vec<ServeSpec> = list("SERVICE.NAMESPACE:PORT=IP:PORT").basic(),
        /// A local address that proxies to a service; repeatable.
        pub listen: Vec<ListenSpec> = list("IP:PORT=SERVICE.NAMESPACE:PORT[/udp]").basic(),
        /// Address for /metrics, /live and /ready over plain HTTP, preferably on loopback [default:
        /// not served].
        pub telemetry: Option<SocketAddr> = optional("IP:PORT").basic().in_pods(Reserved),
        /// A health check for a served service: tcp opens a connection, http:/PATH sends a request;
        /// repeatable. [[health]] in the file has more options.
        pub health: Vec<HealthCheck> = list("SERVICE.NAMESPACE[:PORT]=tcp|http:/PATH")
            .basic()
            .read_with(|file, key| Some(read_checks(file, key))),
        /// Traffic capture and DNS settings.
        pub capture: CaptureSpec = inline().heading("Capture"),
        /// The platform's name for this workload, such as its pod UID; lets a controller assign
        /// services to it.
        pub instance: Option<String> =
            optional("NAME").heading("Settings").basic().in_pods(Reserved),
        /// What the workload's replicas are deployed as, such as orders-canary; a label of the
        /// traffic metrics.
        pub workload_owner: Option<String> = workload_name().env("CAUSEWAY_WORKLOAD_OWNER"),
        /// The version of the application; a label of the traffic metrics.
        pub workload_version: Option<String> = workload_name().env("CAUSEWAY_WORKLOAD_VERSION"),
        /// The region the workload runs in; requires --zone [default: its gateway's region].
        pub region: Option<String> = optional("REGION").basic(),
        /// The zone in that region; requires --region.
        pub zone: Option<String> = optional("ZONE").basic(),
        /// Load balancing weight among the service's endpoints, 1 to 1000.
        pub weight: u16 = value("N", 100).basic().range(1, 1000),
        /// This instance's own name in its services, such as db-0.
        ///
        /// Clients reach only this instance as NAME.CLUSTER.SERVICE.NAMESPACE.svc.clusterset.local.
        pub member: Option<Label> = optional("NAME").in_pods(Reserved),
        /// Time for connections to finish on shutdown, at most 1h.
        pub drain: ConfigDuration = duration(secs(15))
            .basic()
            .in_pods(Annotation)
            .rule("a duration of at most 1h", |time| *time <= secs(3600)),
        /// Source address of connections to the application; never 127.0.0.1, which applications
        /// often trust.
        ///
        /// It applies to loopback addresses of the same family. The other family uses 127.0.0.6 or
        /// ::1.
        pub delivery_source: IpAddr = value("IP", DEFAULT_DELIVERY_SOURCE_V4.into()).basic(),
        /// Log filter, such as info or warn,causeway_sidecar=debug [default: $CAUSEWAY_LOG, else
        /// $RUST_LOG, else info].
        pub log: Option<String> = optional("FILTER").basic().in_pods(Annotation),
        /// text or json.
        pub log_format: LogFormat = value("FORMAT", LogFormat::Text).basic(),
        /// Hand listeners over to the next process; false equals --no-handover.
        ///
        /// In such a hot restart, a new process with the same state directory takes over, and the
        /// old one drains and exits.
        pub handover: bool = value("BOOL", true),
        /// Mark a service without a health check unhealthy when nothing listens on its port.
        ///
        /// The application must refuse connections on all unchecked ports, and no check may pass on
        /// another port. Recovery is probed with an empty connection, first after 100 ms, backing
        /// off to once per second.
        pub passive_health: bool = value("BOOL", true),
        /// Connect in advance to services in other clusters that have a listener or were used
        /// before a restart.
        pub preconnect: bool = value("BOOL", true),
        /// What this sidecar serves from 0-RTT data: nothing, safe HTTP methods, or everything.
        pub early_data: EarlyDataPolicy = value("off|safe|all", EarlyDataPolicy::default()),
        /// A served service whose small packets are sent twice.
        ///
        /// The file also takes an array.
        pub redundancy: Vec<ServiceName> = list("SERVICE").repeatable(false),
        /// A served service whose traffic with other clusters is compressed; repeatable.
        ///
        /// The compressed sizes can reveal secrets to someone who also controls part of the data.
        pub compression: Vec<ServiceName> = list("SERVICE"),
        /// A served service whose traffic only uses the spare capacity of a link; repeatable.
        pub background: Vec<ServiceName> = list("SERVICE"),
        /// The DSCP of that traffic, such as 1 (LE) or 8 (CS1); at most 15.
        pub background_dscp: u8 = value("N", 0).range(0, causeway_wire::data::MAX_BACKGROUND_DSCP),
        /// Additional CAs (PEM) for fetching the keys of JWT issuers.
        pub issuer_ca_file: Option<PathBuf> = path("FILE"),
        /// istio adds Istio's standard metrics to /metrics.
        pub metrics_naming: MetricsNaming = value("causeway|istio", MetricsNaming::default())
            .heading("Observability")
            .in_pods(Annotation),
        /// Send HTTP methods, paths and failure details to this cluster's gateways, for tap and
        /// diagnose.
        pub report_paths: bool = value("BOOL", true).in_pods(Annotation),
        /// OTLP export.
        pub otlp: OtlpConfig = inline(),
        /// Trace sampling.
        pub sampler: Sampler = inline(),
        /// The format and sampling of the access log.
        pub access_log: AccessLogConfig = inline(),
        /// How traffic reaches the application.
        pub inbound: InboundConfig = table().heading("Inbound"),
        /// Who may request probes with --inbound.plaintext enforce or refuse; repeatable.
        ///
        /// gateway stands for the default gateways, and gateway+1 for the addresses after them.
        /// Flags and file both count, so that a file can add to the addresses that injection sets.
        pub probe_from: Vec<ProbeSource> = list::<ProbeSource>("IP|CIDR|gateway")
            .read_with(|file, key| Some([file.flags(key), file.list(key)].concat())),
        /// Load balancing settings.
        pub balance: BalanceConfig = table().heading("Load balancing"),
        /// Limits and timeouts.
        pub limits: SidecarLimits = table().heading("Limits"),
        /// The threads that proxy traffic.
        pub workers: WorkersConfig = table().heading("Workers"),
        /// QUIC settings.
        pub transport: TransportSettings = table().heading("QUIC"),
    }
}

/// Default IPv4 source of connections to the application. Not 127.0.0.1, so that an application's
/// trust in localhost does not extend to the mesh.
const DEFAULT_DELIVERY_SOURCE_V4: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 6);

impl SidecarConfig {
    /// The workload's locality, if configured.
    pub fn locality(&self) -> Option<Locality> {
        Some(Locality { region: self.region.clone()?, zone: self.zone.clone()? })
    }

    /// What this sidecar tells its peers about the workload.
    pub fn description(&self) -> WorkloadDescription {
        sanitize_description(WorkloadDescription {
            owner: self.workload_owner.clone().unwrap_or_default(),
            version: self.workload_version.clone().unwrap_or_default(),
            host: rustix::system::uname().nodename().to_string_lossy().into_owned(),
        })
    }

    /// The transport settings for other sidecars, with the stream limit that `limits` allows.
    pub fn peer_transport(&self) -> TransportSettings {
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
pub fn services(specs: &[ServeSpec]) -> BTreeMap<ServiceName, PortSet> {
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
