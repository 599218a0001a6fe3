//! `causeway gateway`.

use super::process_config::{config_error, to_toml};
use crate::output;
use anyhow::Result;
use causeway_gateway::config::{
    AdvertiseScope, AdvertisedAddr, GatewayConfig, GatewayOptions, OtlpOptions, load,
};
use causeway_runtime::{ConfigDuration, ConfigErrors};
use std::path::PathBuf;
use std::process::ExitCode;
use toml::{Table, Value, toml};

const AFTER_HELP: &str = "Every flag is also a key in the configuration file, without the leading \
    dashes. Flags take precedence. All errors are reported together.\n\nThe first start of the \
    first gateway creates the cluster: its trust domain, root certificate, registry, and a CLI \
    context with an operator credential. Additional gateways join with a token. Later starts use \
    the data directory and need no token. SIGTERM or Ctrl-C drains the gateway: packets and \
    control connections move to other gateways, then the process exits. A second signal exits \
    immediately.\n\nOnly the UDP port of --listen must be open to sidecars and linked clusters. \
    The admin API uses TCP and is for operators only.\n\nExamples:\n  causeway gateway --config \
    /etc/causeway/gateway.toml --check\n\n  # the first gateway of a cluster\n  causeway gateway \
    --cluster iad --region us-ashburn-1 --zone AD-1 \\\n      --data-dir /var/lib/causeway \
    --listen 10.0.1.10:7443 \\\n      --admin 10.0.1.10:7444\n\n  # an additional gateway, reached \
    at addresses other than its own\n  causeway gateway --cluster iad --region us-ashburn-1 --zone \
    AD-2 \\\n      --data-dir /var/lib/causeway --listen [::]:7443 \\\n      --advertise \
    cluster=10.0.2.10:7443 --advertise link=gw2.example.org:7443 \\\n      --join-file \
    gateway.token\n\nTo create a token for an additional gateway: `causeway token create --role \
    gateway > gateway.token`";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// A TOML configuration file with the same keys as the flags
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Validate the file and flags, print the effective configuration with secrets masked, and exit
    #[arg(long)]
    check: bool,

    /// The cluster's name, a DNS label such as iad
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// The gateway's name in commands, as an alternative to its node id [default: the host name]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// The region the gateway runs in; nearer endpoints are preferred
    #[arg(long, value_name = "REGION")]
    region: Option<String>,
    /// The zone (availability domain) in that region
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,
    /// Directory for the registry, keys and certificates; created with mode 0700
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// The overlay's UDP address, usually port 7443; repeatable
    #[arg(long, value_name = "IP:PORT")]
    listen: Vec<String>,
    /// The address that others use to reach this gateway [default: the --listen address]. Prefix
    /// cluster= to limit it to this cluster's sidecars and gateways, or link= for linked clusters.
    /// Repeatable
    #[arg(long, value_name = "[cluster=|link=]HOST:PORT")]
    advertise: Vec<String>,
    /// The admin API's HTTPS address, usually port 7444 [default: not served]
    #[arg(long, value_name = "IP:PORT")]
    admin: Option<String>,
    /// A name or address that operators use to reach the admin API, added to its certificate; CLI
    /// contexts use the first [default: the --admin address, or the advertised host if that is
    /// 0.0.0.0 or [::]]. Repeatable
    #[arg(long, value_name = "HOST[:PORT]")]
    admin_name: Vec<String>,
    /// Address for /metrics, /live and /ready over plain HTTP, preferably on loopback [default: not
    /// served]
    #[arg(long, value_name = "IP:PORT")]
    telemetry: Option<String>,

    /// The SPIFFE trust domain; fixed at the first start [default: CLUSTER-<12 hex of the root
    /// key's hash>.mesh]
    #[arg(long, value_name = "TD", help_heading = "First start")]
    trust_domain: Option<String>,
    /// The cluster's id, 1 to 16777215; fixed at the first start [default: the first 24 bits of
    /// SHA-256 of the trust domain]
    #[arg(long, value_name = "N", help_heading = "First start")]
    cluster_id: Option<String>,
    /// The join token for an additional gateway, from `causeway token create --role gateway`
    #[arg(long, value_name = "TOKEN", help_heading = "First start")]
    join: Option<String>,
    /// A file with the join token, or - for standard input; keeps the token hidden from other users
    /// of this host
    #[arg(long, value_name = "FILE", help_heading = "First start", conflicts_with = "join")]
    join_file: Option<String>,
    /// The name of the CLI context to write [default: the cluster's name on its first gateway, none
    /// on others]
    #[arg(long, value_name = "NAME", help_heading = "First start")]
    context: Option<String>,

    /// gateway (stores the registry and signs certificates) or forwarder (only forwards packets)
    /// [default: gateway]
    #[arg(long, value_name = "ROLE", help_heading = "Settings")]
    role: Option<String>,
    /// A file with the key that seals the CA key: 64 hexadecimal digits, the same on every gateway
    /// [default: generated in the data directory]
    #[arg(long, value_name = "FILE", help_heading = "Settings")]
    seal_key_file: Option<String>,
    /// The registry's election timeout, up to 1s; raise it on busy hosts [default: 300ms]
    #[arg(long, value_name = "DURATION", help_heading = "Settings")]
    election_timeout: Option<String>,
    /// Number of forwarding threads and sockets [default: one per core]
    #[arg(long, value_name = "N", help_heading = "Settings")]
    threads: Option<String>,
    /// Maximum UDP payload of the gateway's own connections in bytes, 1200 to 8900; forwarded
    /// packets may have any size [default: 1452]
    #[arg(long, value_name = "BYTES", help_heading = "Settings")]
    datagram_size: Option<String>,
    /// Use TLS over TCP where UDP is blocked, on the port of --listen [default: true]
    #[arg(long, value_name = "BOOL", help_heading = "Settings")]
    tcp_fallback: Option<String>,
    /// A further address for the TCP fallback, usually on port 443, which others also try;
    /// repeatable
    #[arg(long, value_name = "IP:PORT", help_heading = "Settings")]
    tcp_listen: Vec<String>,
    /// A network, such as that of a private line, in which the addresses of linked gateways are
    /// used first; repeatable
    #[arg(long, value_name = "CIDR", help_heading = "Settings")]
    prefer_network: Vec<String>,
    /// Maximum time to drain on shutdown [default: 15s]
    #[arg(long, value_name = "DURATION", help_heading = "Settings")]
    drain: Option<String>,
    /// Log filter, such as info or warn,causeway_gateway=debug [default: $CAUSEWAY_LOG, else
    /// $RUST_LOG, else info]
    #[arg(long, value_name = "FILTER", help_heading = "Settings")]
    log: Option<String>,
    /// text or json [default: text]
    #[arg(long, value_name = "FORMAT", help_heading = "Settings")]
    log_format: Option<String>,

    /// Push the metrics to this OTLP receiver, such as http://collector:4318 [default: none]
    #[arg(long, value_name = "URL", help_heading = "OpenTelemetry")]
    otlp_endpoint: Option<String>,
    /// grpc or http/protobuf [default: $OTEL_EXPORTER_OTLP_PROTOCOL for port 4317, or
    /// http/protobuf]
    #[arg(long, value_name = "PROTOCOL", help_heading = "OpenTelemetry")]
    otlp_protocol: Option<String>,
    /// A header for the receiver; @FILE reads the value from a file, which hides it from other
    /// users of this host. Repeatable
    #[arg(long, value_name = "NAME=VALUE", help_heading = "OpenTelemetry")]
    otlp_header: Vec<String>,
    /// The root certificates for an https:// receiver, as PEM [default: those of the system]
    #[arg(long, value_name = "FILE", help_heading = "OpenTelemetry")]
    otlp_ca_file: Option<String>,
    /// Time between pushes, 1s to 1h, or 0s for none [default: 30s]
    #[arg(long, value_name = "DURATION", help_heading = "OpenTelemetry")]
    otlp_interval: Option<String>,
}

impl Args {
    pub(crate) fn run(self) -> Result<ExitCode> {
        let (file, check) = (self.config.clone(), self.check);
        let config = load(file.as_deref(), self.options())
            .map_err(|errors| config_error("gateway", &errors))?;
        if check {
            config.otlp.check_ca_file().map_err(|error| {
                let path = file.unwrap_or_default();
                config_error("gateway", &ConfigErrors { path, errors: vec![error] })
            })?;
            output::print(&to_toml(effective_config(&config)?)?)?;
        } else {
            causeway_gateway::run(config)?;
        }
        Ok(ExitCode::SUCCESS)
    }

    fn options(self) -> GatewayOptions {
        GatewayOptions {
            cluster: self.cluster,
            name: self.name,
            region: self.region,
            zone: self.zone,
            data_dir: self.data_dir,
            listen: self.listen,
            admin: self.admin,
            admin_name: self.admin_name,
            telemetry: self.telemetry,
            advertise: self.advertise,
            trust_domain: self.trust_domain,
            cluster_id: self.cluster_id,
            join: self.join,
            join_file: self.join_file,
            role: self.role,
            seal_key_file: self.seal_key_file,
            election_timeout: self.election_timeout,
            context: self.context,
            threads: self.threads,
            datagram_size: self.datagram_size,
            tcp_fallback: self.tcp_fallback,
            tcp_listen: self.tcp_listen,
            prefer_network: self.prefer_network,
            drain: self.drain,
            log: self.log,
            log_format: self.log_format,
            otlp: OtlpOptions {
                endpoint: self.otlp_endpoint,
                protocol: self.otlp_protocol,
                header: self.otlp_header,
                ca_file: self.otlp_ca_file,
                interval: self.otlp_interval,
                ..OtlpOptions::default()
            },
        }
    }
}

/// The configuration as file keys, with secrets masked.
fn effective_config(config: &GatewayConfig) -> Result<Table> {
    let mut table = config.otlp.to_table();
    let mut put = |key: &str, value: Option<String>| {
        if let Some(value) = value {
            table.insert(key.to_owned(), Value::String(value));
        }
    };
    put("cluster", Some(config.cluster.to_string()));
    put("name", config.name.as_ref().map(ToString::to_string));
    put("region", Some(config.locality.region.clone()));
    put("zone", Some(config.locality.zone.clone()));
    put("data-dir", Some(config.data_dir.display().to_string()));
    put("admin", config.admin.map(|addr| addr.to_string()));
    put("telemetry", config.telemetry.map(|addr| addr.to_string()));
    put("trust-domain", config.trust_domain.as_ref().map(ToString::to_string));
    match &config.join_file {
        Some(path) => put("join-file", Some(path.display().to_string())),
        None => put("join", config.join.as_ref().map(|_| "***".to_owned())),
    }
    put("role", Some(config.role.to_string()));
    put("seal-key-file", config.seal_key_file.as_ref().map(|path| path.display().to_string()));
    put("context", config.context.clone());
    put("drain", Some(ConfigDuration(config.drain).to_string()));
    put("election-timeout", config.election_timeout.map(|time| ConfigDuration(time).to_string()));
    put("log", config.log.clone());
    put("log-format", Some(config.log_format.to_string()));
    table.insert("listen".into(), strings(&config.listen));
    table.insert("tcp-listen".into(), strings(&config.tcp_listen));
    table.insert("prefer-network".into(), strings(&config.prefer_network));
    table.insert("advertise".into(), strings(config.advertise.iter().map(format_advertise)));
    table.insert("admin-name".into(), strings(&config.admin_names));
    if let Some(id) = config.cluster_id {
        table.insert("cluster-id".into(), id.get().into());
    }
    let (threads, size) =
        (i64::try_from(config.threads)?, i64::from(config.transport.datagram_size));
    table.insert("forwarder".into(), toml! { threads = threads }.into());
    let mut transport = toml! { datagram-size = size };
    transport.insert("tcp-fallback".into(), config.transport.tcp_fallback.into());
    table.insert("transport".into(), transport.into());
    Ok(table)
}

fn format_advertise(advertise: &AdvertisedAddr) -> String {
    match advertise.scope {
        AdvertiseScope::All => advertise.addr.to_string(),
        AdvertiseScope::Cluster => format!("cluster={}", advertise.addr),
        AdvertiseScope::Link => format!("link={}", advertise.addr),
    }
}

fn strings(values: impl IntoIterator<Item: ToString>) -> Value {
    Value::Array(values.into_iter().map(|value| value.to_string().into()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        args: Args,
    }

    fn args(line: &str) -> Args {
        TestCli::parse_from(std::iter::once("x").chain(line.split_whitespace())).args
    }

    const FLAGS: &str = "--cluster iad --name iad-1 --region us-ashburn-1 --zone AD-1 --data-dir \
        /d --listen [::]:7443 --admin 127.0.0.1:7444 --admin-name gw1.example.org --admin-name \
        10.0.0.1:443 --advertise cluster=10.0.0.1:7443 --advertise gw.example.org:7443 \
        --cluster-id 7 --drain 1m --threads 2 --datagram-size 8900 --trust-domain iad.mesh --role \
        gateway --log warn --log-format json --context prod --otlp-endpoint http://127.0.0.1:4318 \
        --otlp-header key=hunter2 --otlp-interval 5s --otlp-protocol grpc";

    #[test]
    fn flags_become_a_configuration_that_can_be_read_back() {
        let config = load(None, args(FLAGS).options()).unwrap();
        let shown = to_toml(effective_config(&config).unwrap()).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("gateway.toml");
        std::fs::write(&path, &shown).unwrap();
        let again = load(Some(&path), GatewayOptions::default()).unwrap();
        assert_eq!(to_toml(effective_config(&again).unwrap()).unwrap(), shown);
        for line in [
            "advertise = [\"cluster=10.0.0.1:7443\", \"gw.example.org:7443\"]",
            "admin-name = [\"gw1.example.org\", \"10.0.0.1:443\"]",
            "drain = \"1m\"",
            "threads = 2",
            "otlp-protocol = \"grpc\"",
            "otlp-header = [\"key=***\"]",
        ] {
            assert!(shown.contains(line), "{line} is not in\n{shown}");
        }
    }

    #[test]
    fn all_invalid_flags_are_reported_together() {
        let errors =
            load(None, args("--cluster IAD --listen here --drain soon").options()).unwrap_err();
        let failure = config_error("gateway", &errors);
        for part in ["IAD", "here", "soon", "region", "zone", "data-dir"] {
            assert!(failure.causes.iter().any(|cause| cause.contains(part)), "{part}: {failure:?}");
        }
    }
}
