//! `causeway-controller`: the command line of the controller.

#![forbid(unsafe_code)]

use causeway_controller::{
    ControllerConfig, ControllerError, GrantPolicy, Installation, PrepareConfig, cluster_domain,
};
use causeway_inject::{GatewayPlatform, InjectionSettings, LayeredConfig, MeshProfile};
use causeway_model::AccessMode;
use causeway_runtime::LogFormat;
use clap::{Parser, Subcommand};
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// Runs next to a gateway on Kubernetes. Started by the Helm chart, not by hand.
#[derive(Parser)]
#[command(name = "causeway-controller", version = env!("CAUSEWAY_RELEASE"))]
struct ControllerCli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Assigns services to pods, injects sidecars, and syncs Kubernetes objects to the registry
    Run(Box<ControllerRunArgs>),
    /// Writes the configuration of this pod's gateway, which joins, resumes or creates the cluster
    Prepare(Box<PrepareConfig>),
    /// Installs capture rules for the unprivileged pods of this node
    Agent(AgentArgs),
    /// Checks the chart's sidecar settings
    Check(MeshSettingArgs),
    /// Sleeps, so that clients can move away before a pod stops
    Pause {
        /// Time to sleep, in seconds
        #[arg(long)]
        seconds: u64,
    },
}

#[derive(clap::Args)]
struct AgentArgs {
    /// The address of the node
    #[arg(long, env = "HOST_IP")]
    ip: IpAddr,
    /// Raise the node's limits for socket buffers to 16 MiB
    #[arg(long)]
    raise_socket_buffers: bool,
    /// The log filter
    #[arg(long)]
    log: Option<String>,
    /// The log format: text or json
    #[arg(long, default_value = "text")]
    log_format: LogFormat,
}

#[derive(clap::Args)]
struct ControllerRunArgs {
    #[command(flatten)]
    common: Installation,
    /// The context file that the gateway writes
    #[arg(long)]
    context: PathBuf,
    /// The file with the service-account token for join requests
    #[arg(long)]
    token_file: Option<PathBuf>,
    /// The sidecar image
    #[arg(long)]
    sidecar_image: String,
    /// The pull policy of the sidecar image
    #[arg(long)]
    sidecar_pull_policy: Option<String>,
    /// A pull Secret for the sidecar image; can be repeated
    #[arg(long)]
    sidecar_pull_secret: Vec<String>,
    /// The CPU request of sidecars
    #[arg(long, default_value = "10m")]
    sidecar_cpu: String,
    /// The memory request of sidecars
    #[arg(long, default_value = "32Mi")]
    sidecar_memory: String,
    /// The CPU limit of sidecars [default: no limit]
    #[arg(long)]
    sidecar_cpu_limit: Option<String>,
    /// The memory limit of sidecars [default: no limit]
    #[arg(long)]
    sidecar_memory_limit: Option<String>,
    #[command(flatten)]
    settings: MeshSettingArgs,
    /// The domain of the Kubernetes cluster [default: from this pod's resolv.conf]
    #[arg(long)]
    cluster_domain: Option<String>,
    /// Gateways keep their data when their pods are replaced
    #[arg(long)]
    persistent: bool,
    /// Nodes run an agent that installs capture rules for unprivileged pods
    #[arg(long)]
    agents: bool,
    /// The same setting as that of the gateways: 0.2 or 0.3
    #[arg(long, default_value_t)]
    defaults: causeway_model::Defaults,
    /// Whether backends of routes in other namespaces need a ReferenceGrant
    #[arg(long, value_enum, default_value = "ignore")]
    reference_grants: GrantPolicy,
    /// Give teams credentials for their own namespaces, and relay their connections
    #[arg(long)]
    team_access: bool,
    /// How NetworkPolicies apply to calls through the mesh: dry-run or enforce
    #[arg(long, default_value = "dry-run", value_parser = access_mode)]
    network_policies: AccessMode,
    /// The TCP port for the webhooks and for join requests
    #[arg(long, default_value_t = 7450)]
    webhook_port: u16,
    /// The replicas, pod and Service of each Gateway [default: Gateways are ignored]
    #[arg(long, value_name = "JSON")]
    ingress_template: Option<causeway_controller::IngressTemplate>,
}

#[derive(clap::Args)]
struct MeshSettingArgs {
    /// The defaults of sidecars: default or production
    #[arg(long, default_value = "default")]
    profile: MeshProfile,
    /// Settings of sidecars, as in their configuration file
    #[arg(long, value_name = "TOML", default_value = "")]
    sidecar_config: String,
    /// The log filter of sidecars [default: info]
    #[arg(long)]
    sidecar_log: Option<String>,
    /// A setting of sidecars for metrics, traces or the access log. Repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    sidecar_telemetry: Vec<String>,
}

impl MeshSettingArgs {
    fn config(&self) -> Result<LayeredConfig, ControllerError> {
        let telemetry = self.sidecar_telemetry.iter().map(String::as_str);
        let log = self.sidecar_log.as_deref();
        Ok(LayeredConfig::for_mesh(self.profile, &self.sidecar_config, log, telemetry)?)
    }
}

fn access_mode(text: &str) -> serde_json::Result<AccessMode> {
    serde_json::from_value(text.into())
}

fn main() -> ExitCode {
    causeway_runtime::release::set(env!("CAUSEWAY_RELEASE"));
    let done = match ControllerCli::parse().command {
        Command::Run(args) => run(*args),
        Command::Prepare(args) => causeway_controller::prepare(&args),
        Command::Check(settings) => settings.config().map(drop),
        Command::Pause { seconds } => {
            std::thread::sleep(Duration::from_secs(seconds));
            Ok(())
        }
        Command::Agent(args) => {
            if args.raise_socket_buffers
                && let Err(error) = causeway_controller::raise_socket_buffers()
            {
                eprintln!("warning: {error}: raise it in the configuration of the node");
            }
            causeway_controller::agent(args.ip, args.log.as_deref(), args.log_format)
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {:#}", anyhow::Error::new(error));
            ExitCode::FAILURE
        }
    }
}

fn run(args: ControllerRunArgs) -> Result<(), ControllerError> {
    let sidecar = InjectionSettings {
        image: args.sidecar_image,
        pull_policy: args.sidecar_pull_policy,
        pull_secrets: args.sidecar_pull_secret,
        cpu: args.sidecar_cpu,
        memory: args.sidecar_memory,
        cpu_limit: args.sidecar_cpu_limit,
        memory_limit: args.sidecar_memory_limit,
        domain: args.cluster_domain.unwrap_or_else(cluster_domain),
        platform: GatewayPlatform::Chart,
        config: args.settings.config()?,
        ..InjectionSettings::default()
    };
    let config = ControllerConfig {
        context: args.context,
        token_file: args.token_file,
        defaults: args.defaults,
        reference_grants: args.reference_grants,
        team_access: args.team_access,
        ips: args.common.pod_ips.clone(),
        sidecar,
        persistent: args.persistent,
        agents: args.agents,
        network_policies: args.network_policies,
        webhook_port: args.webhook_port,
    };
    causeway_controller::run(&args.common, config, args.ingress_template)
}
