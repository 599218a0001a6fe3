//! `causeway sidecar`.

mod capture;
pub(super) mod node_agent;
mod settings;
mod wait;

use super::process_config::{config_error, to_toml};
use crate::output;
use crate::value_parsers::{socket_addr, with_hint};
use anyhow::Result;
use causeway_runtime::{ConfigDuration, LogFormat, Secret};
use causeway_sidecar::config::{InboundFlags, ProbeSource, ProbeSpec};
use causeway_sidecar::{
    CaptureFlags, CaptureMode, HealthSpec, JoinWith, ListenSpec, OutsidePolicy, ServeSpec,
    SidecarConfig, SidecarOptions,
};
use causeway_wire::join_token::ClusterPin;
use settings::SettingArgs;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;

const PORT_HINT: &str = "expected a port from 1 to 65535";
const WEIGHT_HINT: &str = "expected an integer from 1 to 1000";
const IP_HINT: &str = "expected an IP address without a port, for example 127.0.0.6 or ::1";

const AFTER_HELP: &str = "Every flag is also a key in the configuration file, without the leading \
    dashes, and vice versa. Flags take precedence. Keys in tables use a dot: \
    --limits.max-connections is max-connections in [limits]. Only [[health]] has more options than \
    its flag, --health. All errors are reported together, and --check prints every setting with \
    its value.\n\nThe token determines the workload's identity and which services it may serve. \
    With --state-dir, a restart needs no token while the certificate is valid (24 h, renewed well \
    before it expires). SIGTERM or Ctrl-C drains the sidecar: open connections may finish, new \
    ones are refused. For a hot restart, start the new process while the old one runs, with the \
    same state directory and user. It takes over the listeners, and once it is ready the old \
    process drains and exits.\n\nExamples:\n\
    \x20 causeway sidecar --token-file web.token --overlay 10.0.1.20:0 \\\n\
    \x20     --state-dir /var/lib/causeway-sidecar/web \\\n\
    \x20     --serve payments.shop:80=127.0.0.1:9000 \\\n\
    \x20     --listen 127.0.0.1:8080=orders.shop:80\n\
    \x20 causeway token create | causeway sidecar --token-file /dev/stdin \\\n\
    \x20     --listen 127.0.0.1:8080=orders.shop:80\n\
    \x20 causeway sidecar --join-with kubernetes --pin \"$PIN\" \\\n\
    \x20     --serve payments.shop:80=127.0.0.1:9000\n\
    \x20 causeway sidecar --config /etc/causeway/sidecar-web.toml --check";

#[derive(Debug, clap::Args)]
#[command(
    after_help = AFTER_HELP, args_conflicts_with_subcommands = true,
    subcommand_precedence_over_arg = true
)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Command>,

    /// A TOML configuration file with the same keys as the flags
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The contents of such a file, for containers that have none
    #[arg(long, value_name = "TOML", conflicts_with = "config", hide_short_help = true)]
    config_text: Option<Secret<String>>,
    /// Validate the file and flags, print the effective configuration with secrets masked, and exit
    #[arg(long)]
    check: bool,

    /// The join token, from `causeway token create`. Other users can see command lines, so prefer
    /// --token-file
    #[arg(
        long,
        value_name = "TOKEN",
        env = "CAUSEWAY_TOKEN",
        hide_env_values = true,
        conflicts_with = "token_file"
    )]
    token: Option<Secret<String>>,
    /// A file with the join token, or /dev/stdin for standard input
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Join by platform attestation instead of a token. On Kubernetes: kubernetes, or
    /// kubernetes:PATH with the service account token file, which is read on each use [default
    /// path: /var/run/secrets/tokens/causeway]. On a cloud instance: oci, aws, gcp[:AUDIENCE] or
    /// azure[:AUDIENCE]
    #[arg(long, value_name = "PLATFORM")]
    join_with: Option<JoinWith>,
    /// The cluster to join with --join-with, as printed by `causeway ca pin`
    #[arg(long, value_name = "PIN", env = "CAUSEWAY_PIN")]
    pin: Option<ClusterPin>,
    /// Address of the instance metadata service, for --join-with oci, aws, gcp or azure [default:
    /// 169.254.169.254:80]
    #[arg(long, value_name = "IP:PORT", value_parser = socket_addr)]
    metadata_service: Option<SocketAddr>,
    /// Directory for the key, certificate and cached state; created with mode 0700 [default:
    /// nothing is stored]
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
    /// UDP address of the overlay socket; port 0 picks a free port [default: [::]:0, which also
    /// accepts IPv4]
    #[arg(long, value_name = "IP:PORT", value_parser = socket_addr)]
    overlay: Option<SocketAddr>,
    /// A service that the workload serves, and the address it listens on; repeatable
    #[arg(long, value_name = "SERVICE.NAMESPACE:PORT=IP:PORT")]
    serve: Vec<ServeSpec>,
    /// A local address that proxies to a service; repeatable
    #[arg(long, value_name = "IP:PORT=SERVICE.NAMESPACE:PORT[/udp]")]
    listen: Vec<ListenSpec>,
    /// How the application's other traffic is captured: redirect, vip or listen; `causeway sidecar
    /// init` sets up the first two [default: listen]
    #[arg(long, value_name = "MEANS", help_heading = "Capture")]
    capture: Option<CaptureMode>,
    /// The loopback port that --capture redirect sends traffic to [default: 15001]
    #[arg(
        long, value_name = "PORT", help_heading = "Capture",
        value_parser = with_hint::<u16>(PORT_HINT)
    )]
    outbound_port: Option<u16>,
    /// With --capture redirect, how to handle TCP connections to destinations outside the mesh:
    /// pass or refuse. UDP to those destinations is not captured [default: pass]
    #[arg(long, value_name = "POLICY", help_heading = "Capture")]
    outside: Option<OutsidePolicy>,
    /// Address of the sidecar's DNS server; repeatable [default: loopback, port 15053 for redirect
    /// and 53 for vip]
    #[arg(long, value_name = "IP:PORT", help_heading = "Capture", value_parser = socket_addr)]
    dns_listen: Vec<SocketAddr>,
    /// Upstream DNS server for names outside the mesh; repeatable [default: from /etc/resolv.conf]
    #[arg(long, value_name = "IP:PORT", help_heading = "Capture", value_parser = socket_addr)]
    dns_upstream: Vec<SocketAddr>,
    /// Address for /metrics, /live and /ready over plain HTTP, preferably on loopback [default: not
    /// served]
    #[arg(long, value_name = "IP:PORT", value_parser = socket_addr)]
    telemetry: Option<SocketAddr>,

    /// A health check for a served service: tcp opens a connection, http:/PATH sends a request;
    /// repeatable. [[health]] in the file has more options
    #[arg(long, value_name = "SERVICE.NAMESPACE[:PORT]=tcp|http:/PATH")]
    health: Vec<HealthSpec>,
    /// Disable hot restart: do not take over listeners from a process with the same state
    /// directory, or hand them over to the next
    #[arg(long, help_heading = "Settings")]
    no_handover: bool,

    /// The platform's name for this workload, such as its pod UID; lets a controller assign
    /// services to it
    #[arg(long, value_name = "NAME", help_heading = "Settings")]
    instance: Option<String>,
    /// What the workload's replicas are deployed as, such as orders-canary; a label of the traffic
    /// metrics
    #[arg(long, value_name = "NAME", env = "CAUSEWAY_WORKLOAD_OWNER", help_heading = "Settings")]
    workload_owner: Option<String>,
    /// The version of the application; a label of the traffic metrics
    #[arg(long, value_name = "NAME", env = "CAUSEWAY_WORKLOAD_VERSION", help_heading = "Settings")]
    workload_version: Option<String>,
    /// The region the workload runs in; requires --zone [default: its gateway's region]
    #[arg(long, value_name = "REGION", help_heading = "Settings")]
    region: Option<String>,
    /// The zone in that region; requires --region
    #[arg(long, value_name = "ZONE", help_heading = "Settings")]
    zone: Option<String>,
    /// Load balancing weight among the service's endpoints, 1 to 1000 [default: 100]
    #[arg(
        long, value_name = "N", help_heading = "Settings",
        value_parser = with_hint::<u16>(WEIGHT_HINT)
    )]
    weight: Option<u16>,
    /// Time for connections to finish on shutdown, at most 1h [default: 15s]
    #[arg(long, value_name = "DURATION", help_heading = "Settings")]
    drain: Option<ConfigDuration>,
    /// Source address of connections to the application; never 127.0.0.1, which applications often
    /// trust [default: 127.0.0.6]
    #[arg(
        long, value_name = "IP", help_heading = "Settings",
        value_parser = with_hint::<IpAddr>(IP_HINT)
    )]
    delivery_source: Option<IpAddr>,
    /// Log filter, such as info or warn,causeway_sidecar=debug [default: $CAUSEWAY_LOG, else
    /// $RUST_LOG, else info]
    #[arg(long, value_name = "FILTER", help_heading = "Settings")]
    log: Option<String>,
    /// text or json [default: text]
    #[arg(long, value_name = "FORMAT", help_heading = "Settings")]
    log_format: Option<LogFormat>,
    /// A header for the OTLP receiver; NAME=@FILE reads the value from a file; repeatable
    #[arg(long, value_name = "NAME=VALUE", help_heading = "Observability", hide_short_help = true)]
    otlp_header: Vec<Secret<String>>,

    /// An application port that is served on loopback even with --inbound.loopback hide; repeatable
    #[arg(
        long = "inbound.loopback-ports", value_name = "PORT", help_heading = "Inbound",
        hide_short_help = true, value_parser = with_hint::<u16>(PORT_HINT)
    )]
    loopback_ports: Vec<u16>,
    /// A probe that /probe/N on the telemetry port performs: http:PORT/PATH, https:PORT/PATH,
    /// tcp:PORT or grpc:PORT[/SERVICE]; repeatable, numbered from 0
    #[arg(
        long = "inbound.probes",
        value_name = "PROBE",
        help_heading = "Inbound",
        hide_short_help = true
    )]
    probes: Vec<ProbeSpec>,
    /// Who may request probes with --inbound.plaintext enforce or refuse; repeatable
    #[arg(long, value_name = "IP|gateway", help_heading = "Inbound", hide_short_help = true)]
    probe_from: Vec<ProbeSource>,

    #[command(flatten)]
    settings: SettingArgs,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Init(Box<capture::SidecarInitArgs>),
    Wait(wait::SidecarWaitArgs),
    Cleanup(capture::SidecarCleanupArgs),
}

impl Args {
    pub(crate) fn run(mut self) -> Result<ExitCode> {
        match self.command.take() {
            Some(Command::Init(init)) => return init.run(),
            Some(Command::Wait(wait)) => return wait.run(),
            Some(Command::Cleanup(cleanup)) => return cleanup.run(),
            None => {}
        }
        let (file, check) = (self.config.clone(), self.check);
        let loaded = match self.config_text.take() {
            Some(text) => {
                SidecarConfig::from_toml("--config-text".as_ref(), text.expose(), self.options())
            }
            None => SidecarConfig::load(file.as_deref(), self.options()),
        };
        let config = loaded.map_err(|errors| config_error("sidecar", &errors))?;
        if check {
            causeway_sidecar::check_files(&config)
                .map_err(|errors| config_error("sidecar", &errors))?;
            output::print(&effective(&config)?)?;
        } else {
            causeway_sidecar::run(config)?;
        }
        Ok(ExitCode::SUCCESS)
    }

    fn options(self) -> SidecarOptions {
        SidecarOptions {
            token: self.token,
            token_file: self.token_file,
            join_with: self.join_with,
            pin: self.pin,
            metadata_service: self.metadata_service,
            state_dir: self.state_dir,
            overlay: self.overlay,
            serve: self.serve,
            listen: self.listen,
            capture: CaptureFlags {
                capture: self.capture,
                outbound_port: self.outbound_port,
                outside: self.outside,
                dns_listen: self.dns_listen,
                dns_upstream: self.dns_upstream,
            },
            inbound: InboundFlags {
                loopback_ports: self.loopback_ports,
                probes: self.probes,
                probe_from: self.probe_from,
            },
            telemetry: self.telemetry,
            instance: self.instance,
            workload_owner: self.workload_owner,
            workload_version: self.workload_version,
            region: self.region,
            zone: self.zone,
            weight: self.weight,
            drain: self.drain,
            delivery_source: self.delivery_source,
            handover: self.no_handover.then_some(false),
            health: self.health,
            log: self.log,
            log_format: self.log_format,
            otlp_header: self.otlp_header,
            settings: self.settings.0,
        }
    }
}

/// The configuration as TOML, with secrets masked.
fn effective(config: &SidecarConfig) -> Result<String> {
    let mut table = toml::Table::try_from(config)?;
    table.extend(config.otlp.to_table());
    Ok(to_toml(table)?)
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

    fn args(line: &str) -> Result<Args, clap::Error> {
        TestCli::try_parse_from(std::iter::once("x").chain(line.split_whitespace()))
            .map(|only| only.args)
    }

    #[test]
    fn flags_become_a_configuration_that_can_be_read_back() {
        let line = "--state-dir /s --overlay 10.0.0.1:0 --serve payments.shop:80=127.0.0.1:9000 \
            --listen 127.0.0.1:8080=orders.shop:80 --health payments.shop=http:/up --no-handover \
            --workload-owner payments-canary --workload-version 1.10 \
            --region r --zone z --drain 1m --log-format json --metrics-naming istio \
            --otlp-endpoint http://c:4318 --trace-sampling 0.5 --access-log-format combined \
            --access-log-sampling failed=1,all=0.1 --access-log-rate 50 --probe-from gateway \
            --telemetry 127.0.0.1:1 --inbound.probes http:80/up --inbound.plaintext dry-run";
        let config = SidecarConfig::load(None, args(line).unwrap().options()).unwrap();
        let shown = effective(&config).unwrap();
        let read =
            SidecarConfig::from_toml("shown".as_ref(), &shown, SidecarOptions::default()).unwrap();
        assert_eq!(read, config, "{shown}");
    }

    #[test]
    fn every_key_of_the_file_has_a_flag() {
        use clap::CommandFactory;
        let command = TestCli::command();
        let flags: Vec<&str> = command.get_arguments().filter_map(clap::Arg::get_long).collect();
        let missing: Vec<String> = SidecarConfig::keys()
            .into_iter()
            .filter(|key| !flags.contains(&key.as_str()))
            .collect();
        assert!(
            missing.is_empty(),
            "{missing:?} are keys of the file, and no flags: add them to SETTINGS"
        );
        let config =
            "--state-dir /s --limits.max-connections 7 --capture-udp false --balance.attempts 2";
        let config = SidecarConfig::load(None, args(config).unwrap().options()).unwrap();
        assert_eq!((config.limits.max_connections, config.capture.capture_udp), (7, false));
        let wrong = args("--state-dir /s --limits.max-connections many --dns-ttl 5").unwrap();
        let errors = SidecarConfig::load(None, wrong.options()).unwrap_err().to_string();
        assert!(
            errors.contains("limits.max-connections") && errors.contains("dns-ttl"),
            "{errors}"
        );
    }

    #[test]
    fn wrong_flags_are_named_and_a_token_is_not_shown() {
        for (line, part) in [
            ("--serve payments.shop=127.0.0.1:9000", "--serve"),
            ("--listen 8080=orders.shop:80", "--listen"),
            ("--drain 15", "unit"),
        ] {
            let error = args(line).unwrap_err().to_string();
            assert!(error.contains(part), "{line}: {error}");
        }
        let given = args("--token cwj1_s3cret --state-dir /s").unwrap();
        assert!(!format!("{given:?}").contains("s3cret"));
        let errors = SidecarConfig::load(None, given.options()).unwrap_err().to_string();
        assert!(!errors.contains("s3cret"), "{errors}");
    }
}
