//! `causeway-controller`: the command line of the controller.

#![forbid(unsafe_code)]

use causeway_controller::{
    ControllerConfig, GatewayExposure, GrantPolicy, Installation, NodeAddressType, PrepareConfig,
    cluster_domain,
};
use causeway_inject::InjectionSettings;
use causeway_runtime::LogFormat;
use clap::{Parser, Subcommand};
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// Runs beside a gateway on Kubernetes. The Helm chart starts it; people need not.
#[derive(Parser)]
#[command(name = "causeway-controller", version)]
struct ControllerCli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Says what pods serve, adds sidecars to new ones, and keeps the registry as the Kubernetes
    /// cluster says
    Run(Box<ControllerRunArgs>),
    /// Writes the configuration of this pod's gateway: whether it joins, resumes or makes the
    /// cluster
    Prepare(Box<PrepareArgs>),
    /// Installs the capture rules of this node's pods that may not do so themselves
    Agent(AgentArgs),
    /// Waits: a pod calls it before it stops, so that callers have heard of that
    Pause {
        /// For how long
        #[arg(long)]
        seconds: u64,
    },
}

#[derive(clap::Args)]
struct AgentArgs {
    /// The address of the node
    #[arg(long, env = "HOST_IP")]
    ip: IpAddr,
    /// What is logged
    #[arg(long)]
    log: Option<String>,
    /// text or json
    #[arg(long, default_value = "text")]
    log_format: LogFormat,
}

#[derive(clap::Args)]
struct InstallationArgs {
    /// The namespace of the gateways
    #[arg(long, env = "POD_NAMESPACE")]
    namespace: String,
    /// This pod
    #[arg(long, env = "POD_NAME")]
    pod: String,
    /// The node that it runs on
    #[arg(long, env = "NODE_NAME")]
    node: String,
    /// The addresses of this pod, set apart by commas
    #[arg(long, env = "POD_IPS", value_delimiter = ',', required = true)]
    pod_ips: Vec<IpAddr>,
    /// What the names of all objects begin with
    #[arg(long, default_value = "causeway")]
    prefix: String,
    /// How gateways are reached from outside of the Kubernetes cluster
    #[arg(long, value_enum, default_value = "node-port")]
    exposure: GatewayExposure,
    /// The overlay's port on nodes, for --exposure host-port
    #[arg(long, default_value_t = 7443)]
    host_port: u16,
    /// Which addresses of the node other clusters are told [default: the external ones, or else the internal ones]
    #[arg(long, value_enum)]
    node_address: Option<NodeAddressType>,
    /// What is logged
    #[arg(long)]
    log: Option<String>,
    /// text or json
    #[arg(long, default_value = "text")]
    log_format: LogFormat,
}

#[derive(clap::Args)]
struct ControllerRunArgs {
    #[command(flatten)]
    common: InstallationArgs,
    /// The context that the gateway writes
    #[arg(long)]
    context: PathBuf,
    /// The image of sidecars
    #[arg(long)]
    sidecar_image: String,
    /// When the kubelet pulls it
    #[arg(long)]
    sidecar_pull_policy: Option<String>,
    /// A Secret with which the kubelet pulls it; may be given many times
    #[arg(long)]
    sidecar_pull_secret: Vec<String>,
    /// The processor time that sidecars request
    #[arg(long, default_value = "10m")]
    sidecar_cpu: String,
    /// The memory that sidecars request
    #[arg(long, default_value = "32Mi")]
    sidecar_memory: String,
    /// The most processor time that sidecars get [default: no limit]
    #[arg(long)]
    sidecar_cpu_limit: Option<String>,
    /// The most memory that sidecars get [default: no limit]
    #[arg(long)]
    sidecar_memory_limit: Option<String>,
    /// What sidecars log
    #[arg(long, default_value = "info")]
    sidecar_log: String,
    /// The domain of the Kubernetes cluster [default: that of this pod's resolv.conf]
    #[arg(long)]
    cluster_domain: Option<String>,
    /// Gateways keep their data when their pods are replaced
    #[arg(long)]
    persistent: bool,
    /// Nodes have an agent, which installs capture rules where pods may not
    #[arg(long)]
    agents: bool,
    /// Whether backends of routes in other namespaces need a ReferenceGrant
    #[arg(long, value_enum, default_value = "ignore")]
    reference_grants: GrantPolicy,
}

#[derive(clap::Args)]
struct PrepareArgs {
    #[command(flatten)]
    common: InstallationArgs,
    /// The gateway's data directory
    #[arg(long)]
    data_dir: PathBuf,
    /// Where its configuration is written
    #[arg(long)]
    run_dir: PathBuf,
    /// The region [default: that of the node's label topology.kubernetes.io/region]
    #[arg(long)]
    region: Option<String>,
    /// The service-account token with which the gateway asks to join
    #[arg(long)]
    token_file: PathBuf,
    /// Gateways keep their data when their pods are replaced
    #[arg(long)]
    persistent: bool,
}

impl InstallationArgs {
    fn installation(self) -> Installation {
        Installation {
            namespace: self.namespace,
            prefix: self.prefix,
            pod: self.pod,
            node: self.node,
            exposure: self.exposure,
            host_port: self.host_port,
            node_address: self.node_address,
            log: self.log,
            log_format: self.log_format,
        }
    }
}

fn main() -> ExitCode {
    let done = match ControllerCli::parse().command {
        Command::Run(args) => run(*args),
        Command::Prepare(args) => prepare(*args),
        Command::Pause { seconds } => {
            std::thread::sleep(Duration::from_secs(seconds));
            Ok(())
        }
        Command::Agent(args) => causeway_controller::agent(args.ip, args.log.as_deref(), args.log_format),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: ControllerRunArgs) -> anyhow::Result<()> {
    let sidecar = InjectionSettings {
        image: args.sidecar_image,
        pull_policy: args.sidecar_pull_policy,
        pull_secrets: args.sidecar_pull_secret,
        cpu: args.sidecar_cpu,
        memory: args.sidecar_memory,
        cpu_limit: args.sidecar_cpu_limit,
        memory_limit: args.sidecar_memory_limit,
        domain: args.cluster_domain.unwrap_or_else(cluster_domain),
        log: args.sidecar_log,
        ..InjectionSettings::default()
    };
    let config = ControllerConfig {
        context: args.context,
        reference_grants: args.reference_grants,
        ips: args.common.pod_ips.clone(),
        sidecar,
        persistent: args.persistent,
        agents: args.agents,
    };
    causeway_controller::run(&args.common.installation(), config)
}

fn prepare(args: PrepareArgs) -> anyhow::Result<()> {
    let prepare = PrepareConfig {
        data_dir: args.data_dir,
        run_dir: args.run_dir,
        region: args.region.filter(|region| !region.is_empty()),
        token_file: args.token_file,
        pod_ips: args.common.pod_ips.clone(),
        persistent: args.persistent,
    };
    causeway_controller::prepare(&args.common.installation(), &prepare)
}
