//! Merges flags and file into a configuration, and validates it.

use super::access_log::AccessLogConfig;
use super::balance::BalanceConfig;
use super::capture::{CaptureFlags, CaptureSpec};
use super::description::read_name;
use super::health::{HealthSpec, read_checks};
use super::inbound::{InboundConfig, InboundFlags};
use super::join::JoinWith;
use super::limits::SidecarLimits;
use super::spec::{ListenSpec, ServeSpec};
use super::{DEFAULT_DELIVERY_SOURCE_V4, SidecarConfig};
use causeway_control::METADATA_SERVICE;
use causeway_model::{Locality, PortSet};
use causeway_otlp::{OtlpConfig, OtlpOptions};
use causeway_runtime::all_addresses;
use causeway_runtime::config::{ConfigDuration, ConfigErrors, ConfigReader, ConfigSection, Secret};
use causeway_runtime::logs::LogFormat;
use causeway_transport::TransportSettings;
use causeway_wire::control::{MAX_INSTANCE, MAX_SERVED, MAX_SUBSCRIPTIONS};
use causeway_wire::join_token::{ClusterPin, JoinToken};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Values from flags. `None` and empty lists fall back to the file and the defaults. Each flag is
/// named after its field, with hyphens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SidecarOptions {
    /// The join token.
    pub token: Option<Secret<String>>,
    /// A file with the join token.
    pub token_file: Option<PathBuf>,
    /// The platform attestation to join with.
    pub join_with: Option<JoinWith>,
    /// The cluster to join by attestation.
    pub pin: Option<ClusterPin>,
    /// Address of the instance metadata service.
    pub metadata_service: Option<SocketAddr>,
    /// Directory for the key, SVID and last snapshot.
    pub state_dir: Option<PathBuf>,
    /// The UDP address of the overlay socket.
    pub overlay: Option<SocketAddr>,
    /// The services that the workload serves.
    pub serve: Vec<ServeSpec>,
    /// Local listeners that forward to services.
    pub listen: Vec<ListenSpec>,
    /// Traffic capture and DNS flags.
    pub capture: CaptureFlags,
    /// Flags for inbound traffic.
    pub inbound: InboundFlags,
    /// Address for metrics and health endpoints.
    pub telemetry: Option<SocketAddr>,
    /// The platform's name for this workload.
    pub instance: Option<String>,
    /// What the workload's replicas are deployed as.
    pub workload_owner: Option<String>,
    /// The version of the application.
    pub workload_version: Option<String>,
    /// The region that the workload runs in.
    pub region: Option<String>,
    /// The zone in that region.
    pub zone: Option<String>,
    /// The workload's load balancing weight.
    pub weight: Option<u16>,
    /// How long open connections may take to finish at shutdown.
    pub drain: Option<ConfigDuration>,
    /// Source address of connections to the application.
    pub delivery_source: Option<IpAddr>,
    /// Whether hot restart is enabled.
    pub handover: Option<bool>,
    /// Health checks of the served services.
    pub health: Vec<HealthSpec>,
    /// The log filter.
    pub log: Option<String>,
    /// The log format.
    pub log_format: Option<LogFormat>,
    /// Headers for the OTLP receiver.
    pub otlp_header: Vec<Secret<String>>,
    /// Overrides for other file keys. Keys in tables are written `TABLE.KEY`.
    pub settings: Vec<(String, String)>,
}

impl SidecarConfig {
    /// Loads `file`; `flags` override it.
    ///
    /// # Errors
    /// All errors in the file and the flags together.
    pub fn load(file: Option<&Path>, flags: SidecarOptions) -> Result<Self, ConfigErrors> {
        read(ConfigReader::open(file)?, flags)
    }

    /// Parses the TOML `text`; `flags` override it. `path` is used in messages.
    ///
    /// # Errors
    /// All errors in the text and the flags together.
    pub fn from_toml(path: &Path, text: &str, flags: SidecarOptions) -> Result<Self, ConfigErrors> {
        read(ConfigReader::parse(path, text)?, flags)
    }

    /// All valid keys except those of `[[health]]`. Keys in tables are written `TABLE.KEY`.
    pub fn keys() -> Vec<String> {
        // a table's keys are only recorded if the table is present
        let file = ConfigReader::parse("", "[balance]\n[inbound]\n[limits]\n[transport]");
        file.map(|file| {
            let _ = merge(&file, SidecarOptions::default());
            file.known_keys()
        })
        .unwrap_or_default()
    }
}

fn read(file: ConfigReader, flags: SidecarOptions) -> Result<SidecarConfig, ConfigErrors> {
    flags.settings.iter().for_each(|(key, value)| file.set(key, value));
    let config = merge(&file, flags);
    file.build(Some(config))
}

fn merge(file: &ConfigReader, flags: SidecarOptions) -> SidecarConfig {
    let written = file.secret("token");
    let serve = file.merged_list("serve", flags.serve);
    let header = flags.otlp_header.iter().map(|header| header.expose().clone()).collect();
    let config = SidecarConfig {
        token: flags.token.or(written),
        token_file: file.merged("token-file", flags.token_file),
        join_with: file.merged("join-with", flags.join_with),
        pin: file.merged("pin", flags.pin),
        metadata_service: file
            .merged("metadata-service", flags.metadata_service)
            .unwrap_or(METADATA_SERVICE),
        state_dir: file.merged("state-dir", flags.state_dir),
        overlay: match file.merged("overlay", flags.overlay) {
            // `[::]` also works on a kernel without IPv6
            Some(SocketAddr::V6(addr)) if addr.ip().is_unspecified() => all_addresses(addr.port()),
            given => given.unwrap_or_else(|| all_addresses(0)),
        },
        health: read_checks(file, flags.health, &serve),
        serve,
        listen: file.merged_list("listen", flags.listen),
        capture: CaptureSpec::read(file, flags.capture),
        telemetry: file.merged("telemetry", flags.telemetry),
        instance: file.merged("instance", flags.instance),
        workload_owner: read_name(file, "workload-owner", flags.workload_owner),
        workload_version: read_name(file, "workload-version", flags.workload_version),
        region: file.merged("region", flags.region),
        zone: file.merged("zone", flags.zone),
        weight: file.merged("weight", flags.weight).unwrap_or(100),
        drain: file.merged("drain", flags.drain).unwrap_or(ConfigDuration::from_secs(15)),
        delivery_source: file
            .merged("delivery-source", flags.delivery_source)
            .unwrap_or(DEFAULT_DELIVERY_SOURCE_V4.into()),
        handover: file.merged("handover", flags.handover).unwrap_or(true),
        passive_health: file.or("passive-health", true),
        preconnect: file.or("preconnect", true),
        early_data: file.optional("early-data").unwrap_or_default(),
        redundancy: file.list("redundancy"),
        issuer_ca_file: file.optional("issuer-ca-file"),
        inbound: InboundConfig::read(&file.table("inbound"), &flags.inbound),
        // both count, so that a file can add to the addresses that injection sets
        probe_from: [flags.inbound.probe_from, file.list("probe-from")].concat(),
        balance: BalanceConfig::read(&file.table("balance")),
        limits: SidecarLimits::read(&file.table("limits")),
        transport: transport(&file.table("transport")),
        log: file.merged("log", flags.log),
        log_format: file.merged("log-format", flags.log_format).unwrap_or_default(),
        access_log: AccessLogConfig::read(file),
        metrics_naming: file.optional("metrics-naming").unwrap_or_default(),
        report_paths: file.or("report-paths", true),
        otlp: OtlpConfig::read(file, &OtlpOptions { header, ..OtlpOptions::default() }),
    };
    check_token(file, &config);
    check_serve(file, &config.serve);
    check_listen(file, &config);
    check_redundancy(file, &config);
    check_locality(file, &config);
    check_values(file, &config);
    config
}

/// With an instance name, a controller may assign further services later.
fn check_redundancy(file: &ConfigReader, config: &SidecarConfig) {
    let is_served = |name: &&_| config.serve.iter().any(|spec| spec.service == **name);
    let unserved = config.redundancy.iter().find(|name| !is_served(name));
    if let Some(name) = unserved.filter(|_| config.instance.is_none()) {
        file.reject(
            "redundancy",
            format!("this sidecar does not serve {name}; set it where the service is served"),
        );
    }
}

fn transport(section: &ConfigSection) -> TransportSettings {
    let defaults = TransportSettings::default();
    let duration = |key, defaults: Duration| section.or(key, ConfigDuration(defaults)).get();
    let settings = TransportSettings {
        datagram_size: section.or("datagram-size", defaults.datagram_size),
        stream_receive_window: section.or("stream-receive-window", defaults.stream_receive_window),
        connection_receive_window: section
            .or("connection-receive-window", defaults.connection_receive_window),
        stalled_receive_window: section
            .or("stalled-receive-window", defaults.stalled_receive_window),
        send_window: section.or("send-window", defaults.send_window),
        bulk_window: section.or("bulk-window", defaults.bulk_window),
        idle_timeout: duration("idle-timeout", defaults.idle_timeout),
        keep_alive: duration("keep-alive", defaults.keep_alive),
        initial_rtt: duration("initial-rtt", defaults.initial_rtt),
        max_streams: section.or("max-streams", defaults.max_streams),
        datagram_receive_buffer: section
            .or("datagram-receive-buffer", defaults.datagram_receive_buffer),
        datagram_send_buffer: section.or("datagram-send-buffer", defaults.datagram_send_buffer),
        redundancy_budget: section.or("redundancy-budget", defaults.redundancy_budget),
        tcp_fallback: section.or("tcp-fallback", defaults.tcp_fallback),
    };
    for mistake in settings.check() {
        let (key, problem) = mistake.split_once(": ").unwrap_or(("", &mistake));
        section.reject(&key.replace('_', "-"), problem);
    }
    settings
}

fn check_token(file: &ConfigSection, config: &SidecarConfig) {
    if config.token.is_some() && config.token_file.is_some() {
        file.reject("token-file", "give either token or token-file, not both");
    }
    // an unparsable token is reported separately
    check_platform(file, config);
    let platform = config.join_with.is_some() || file.has("join-with");
    if config.token.is_none()
        && config.token_file.is_none()
        && config.state_dir.is_none()
        && !file.has("token")
        && !platform
    {
        file.reject(
            "token",
            "no way to join the cluster: give token, token-file, or a state-dir with an SVID; for \
             platform attestation, give join-with and pin",
        );
    }
    if let Some(Err(error)) = config.token.as_ref().map(|token| token.expose().parse::<JoinToken>())
    {
        // not reported under the real key, which would print the secret value
        file.reject("join token", error.to_string());
    }
}

fn check_platform(file: &ConfigSection, config: &SidecarConfig) {
    if config.join_with.is_none() {
        return;
    }
    if config.token.is_some() || config.token_file.is_some() {
        file.reject("join-with", "give either a token or join-with, not both");
    }
    // an unparsable pin is reported separately
    if config.pin.is_none() && !file.has("pin") {
        file.reject("pin", "required with join-with: `causeway ca pin` prints it");
    }
}

fn check_serve(file: &ConfigSection, serve: &[ServeSpec]) {
    let mut ports: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let mut seen = BTreeSet::new();
    for spec in serve {
        if !seen.insert((&spec.service, spec.port.key())) {
            file.reject("serve", format!("{}:{} is served twice", spec.service, spec.port.key()));
            continue;
        }
        ports.entry(&spec.service).or_default().push(spec.port);
    }
    if ports.len() > MAX_SERVED {
        file.reject(
            "serve",
            format!("{} services, a workload serves at most {MAX_SERVED}", ports.len()),
        );
    }
    for (service, list) in ports.iter().filter(|(_, list)| list.len() > PortSet::MAX) {
        file.reject(
            "serve",
            format!("{service} has {} ports, at most {} are allowed", list.len(), PortSet::MAX),
        );
    }
}

fn check_listen(file: &ConfigSection, config: &SidecarConfig) {
    let mut seen = BTreeSet::new();
    for spec in config.listen.iter().filter(|spec| spec.addr.port() != 0) {
        if !seen.insert((spec.addr, spec.udp)) {
            file.reject("listen", format!("{} is used by more than one listener", spec.addr));
        }
        if config.telemetry == Some(spec.addr) && !spec.udp {
            file.reject(
                "telemetry",
                format!("{} is already the listener for {}", spec.addr, spec.service),
            );
        }
    }
    let services: BTreeSet<_> = config.listen.iter().map(|spec| &spec.service).collect();
    if services.len() > MAX_SUBSCRIPTIONS {
        file.reject(
            "listen",
            format!("{} services, at most {MAX_SUBSCRIPTIONS} are allowed", services.len()),
        );
    }
}

fn check_locality(file: &ConfigSection, config: &SidecarConfig) {
    match (&config.region, &config.zone) {
        (Some(_), None) => file.reject("zone", "required with region"),
        (None, Some(_)) => file.reject("region", "required with zone"),
        _ => {}
    }
    for (key, value) in [("region", &config.region), ("zone", &config.zone)] {
        if value.as_ref().is_some_and(|value| value.is_empty() || value.len() > Locality::MAX_LEN) {
            file.reject(key, format!("expected 1 to {} bytes", Locality::MAX_LEN));
        }
    }
}

fn check_values(file: &ConfigSection, config: &SidecarConfig) {
    if config.capture.addresses == super::AddressSource::Registry && config.instance.is_none() {
        file.reject(
            "addresses",
            "registry requires instance, the platform's name for the workload",
        );
    }
    if config.instance.as_ref().is_some_and(|name| name.is_empty() || name.len() > MAX_INSTANCE) {
        file.reject(
            "instance",
            format!("expected a name of 1 to {MAX_INSTANCE} bytes, such as the UID of a pod"),
        );
    }
    if !config.inbound.probes.is_empty() && config.telemetry.is_none() {
        file.reject("telemetry", "required with inbound.probes, which are requested on its port");
    }
    if !(1..=1000).contains(&config.weight) {
        file.reject("weight", "expected an integer from 1 to 1000");
    }
    if *config.drain > Duration::from_secs(3600) {
        file.reject("drain", "expected a duration of at most 1h");
    }
    let source = config.delivery_source;
    if source.is_unspecified()
        || source.is_multicast()
        || source == IpAddr::from(Ipv4Addr::LOCALHOST)
    {
        file.reject(
            "delivery-source",
            "expected an address of this host other than 127.0.0.1, such as 127.0.0.6",
        );
    }
}
