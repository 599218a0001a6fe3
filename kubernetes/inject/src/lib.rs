//! Adds a sidecar to the pods in Kubernetes manifests.
//!
//! This crate does no I/O: it transforms JSON. `workloads` finds the pod in a manifest, `pod`
//! builds the containers, `annotations` parses per-pod options, `config` merges and checks the
//! sidecar's settings, `services` maps Service ports to pod ports, and `capture` chooses the rules.

mod annotations;
mod capture;
mod config;
mod namespace;
mod pod;
mod pod_manifest;
mod probes;
mod profile;
mod services;
mod sidecar_keys;
mod unset_fields;
mod workloads;

pub use config::LayeredConfig;
pub use namespace::NamespaceSettings;
pub use pod::{SIDECAR_CONTAINER, inject_pod};
pub use probes::PROBE_HANDLERS;
pub use profile::MeshProfile;
pub use services::{ServiceManifest, port_protocol};
pub use unset_fields::namespace_of;
pub use workloads::{InjectionResult, inject, pod_pointer};

use std::collections::BTreeMap;
use std::net::IpAddr;

/// Label or annotation that controls injection for a pod or namespace: `enabled` or `disabled`.
pub const INJECT: &str = "causeway.mesh/inject";

/// Annotation of a pod or namespace: sidecar settings in TOML.
pub const CONFIG: &str = "causeway.mesh/config";

/// Label on pods that have a sidecar.
pub const SIDECAR: &str = "causeway.mesh/sidecar";

/// Annotation on the webhook configuration: the time since which all new pods are injected.
pub const INJECTS_SINCE: &str = "causeway.mesh/injects-since";

/// The TCP port of the node agent.
pub const AGENT_PORT: u16 = 7449;
/// The reason with which a sidecar exits if it cannot reach the node agent.
pub const AGENT_UNREACHABLE: &str = "agent-unreachable";

/// The sidecar's telemetry port.
const TELEMETRY_PORT: u16 = 7446;

/// What runs the gateways that a sidecar joins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GatewayPlatform {
    /// Hosts, which know nothing about the addresses of Kubernetes.
    Hosts,
    /// The Helm chart.
    Chart,
    /// A chart without profiles, whose image cannot capture inbound traffic.
    EarlierChart,
}

/// Where a sidecar gets the pin that identifies its mesh cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PinSource {
    /// From the `pin` key of this ConfigMap in the pod's namespace.
    ConfigMap(String),
    /// From this literal value.
    Text(String),
}

/// What installs the rules that redirect the application's traffic to the sidecar.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CaptureInstaller {
    /// An init container, which needs `NET_ADMIN`.
    Privileged,
    /// The node agent on this port, at the request of the unprivileged sidecar container.
    Agent(u16),
}

/// Settings shared by all injected sidecars.
#[derive(Clone, Debug, PartialEq)]
pub struct InjectionSettings {
    /// What runs the gateways.
    pub platform: GatewayPlatform,
    /// The image, which must contain `causeway`, `nft` and `ip`.
    pub image: String,
    /// The image pull policy. `None` uses the Kubernetes default for the tag.
    pub pull_policy: Option<String>,
    /// Image pull Secrets in the pod's namespace.
    pub pull_secrets: Vec<String>,
    /// What installs the capture rules.
    pub capture: CaptureInstaller,
    /// The source of the cluster pin.
    pub pin: PinSource,
    /// The Kubernetes cluster domain.
    pub domain: String,
    /// The audience of the service account token. Must match the attestor.
    pub audience: String,
    /// The CPU request.
    pub cpu: String,
    /// The memory request.
    pub memory: String,
    /// The CPU limit, if any.
    pub cpu_limit: Option<String>,
    /// The memory limit, if any.
    pub memory_limit: Option<String>,
    /// TCP ports whose inbound traffic is not captured.
    pub open_ports: Vec<u16>,
    /// Service addresses, one for each IP family that the Kubernetes cluster uses for Services.
    pub service_ips: Vec<IpAddr>,
    /// The sidecar settings of the mesh.
    pub config: LayeredConfig,
    /// The settings of namespaces, by name.
    pub namespaces: BTreeMap<String, NamespaceSettings>,
}

impl Default for InjectionSettings {
    fn default() -> Self {
        Self {
            platform: GatewayPlatform::Hosts,
            image: String::new(),
            pull_policy: None,
            pull_secrets: Vec::new(),
            capture: CaptureInstaller::Privileged,
            pin: PinSource::ConfigMap("causeway".to_owned()),
            domain: "cluster.local".to_owned(),
            audience: "causeway".to_owned(),
            cpu: "10m".to_owned(),
            memory: "32Mi".to_owned(),
            cpu_limit: None,
            memory_limit: None,
            open_ports: Vec::new(),
            service_ips: Vec::new(),
            config: LayeredConfig::from(MeshProfile::Default),
            namespaces: BTreeMap::new(),
        }
    }
}

/// Why a pod gets no sidecar.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SkipReason {
    /// Injection is disabled by a label or annotation.
    #[error("its label or annotation {INJECT} is \"disabled\"")]
    Disabled,
    /// The pod already has a sidecar.
    #[error("the pod already has a container named causeway")]
    Present,
    /// Rules in the node's network namespace would capture all of the node's traffic.
    #[error(
        "it uses the node's network (hostNetwork), where capture rules would affect the whole node"
    )]
    HostNetwork,
}

/// Why a sidecar cannot be added to a pod.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An annotation has an invalid value.
    #[error("invalid value {value:?} for annotation {name}: {rule}")]
    Annotation {
        /// The annotation name.
        name: String,
        /// The invalid value.
        value: String,
        /// The expected format.
        rule: &'static str,
    },
    /// An annotation has the Causeway prefix but is not supported.
    #[error(
        "unknown annotation {name}{}; known annotations: {known}",
        closest.as_ref().map(|name| format!(", did you mean {name}?")).unwrap_or_default()
    )]
    Unknown {
        /// The annotation name.
        name: String,
        /// The most similar supported annotation.
        closest: Option<String>,
        /// All supported annotations.
        known: String,
    },
    /// A container runs as the sidecar's user, so its traffic would bypass capture.
    #[error(
        "container {container} runs as user {user}, which is reserved for the sidecar: set \
         another runAsUser"
    )]
    User {
        /// The container name.
        container: String,
        /// The sidecar's user.
        user: u32,
    },
    /// The sidecar would not start with these settings.
    #[error("invalid sidecar settings in {origin}: {}", problems.join("; "))]
    Config {
        /// Where they are set.
        origin: String,
        /// Each mistake, with its key, value and remedy.
        problems: Vec<String>,
    },
    /// The manifest is not a valid pod.
    #[error("{0} is missing or has the wrong type: compare it with `kubectl explain pod`")]
    Malformed(&'static str),
}
