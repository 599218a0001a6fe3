//! Adds a sidecar to the pods in Kubernetes manifests.
//!
//! Pure: manifests go in and come out as JSON. Which documents have a pod is in `workloads.rs`,
//! what a pod gets in `pod.rs`, what its annotations say in `annotations.rs`, which ports of it a
//! Service leads to in `services.rs`, and which are closed to plain traffic in `inbound.rs`.

mod annotations;
mod inbound;
mod pod;
mod services;
mod workloads;

pub use inbound::refuses_plain_traffic;
pub use pod::inject_pod;
pub use services::{ServiceManifest, port_protocol};
pub use workloads::{InjectionResult, inject};

use std::net::IpAddr;

/// The label or annotation with which a pod or namespace says whether it gets a sidecar: `enabled`
/// or `disabled`.
pub const INJECT: &str = "causeway.mesh/inject";

/// The label of pods that have a sidecar.
pub const SIDECAR: &str = "causeway.mesh/sidecar";

/// Where a sidecar finds the pin, which says which mesh cluster it joins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PinSource {
    /// In the key `pin` of this ConfigMap of the pod's namespace.
    ConfigMap(String),
    /// Here.
    Text(String),
}

/// Who installs the rules that lead the application's traffic to the sidecar.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CaptureInstaller {
    /// An init container, which needs `NET_ADMIN`.
    Privileged,
    /// The agent of the node at this port, which an init container without privileges asks.
    Agent(u16),
}

/// What every sidecar gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InjectionSettings {
    /// The image, which has `causeway`, `nft` and `ip`.
    pub image: String,
    /// When the kubelet pulls it; nothing leaves that to the tag.
    pub pull_policy: Option<String>,
    /// The Secrets of the pod's namespace with which the kubelet pulls it.
    pub pull_secrets: Vec<String>,
    /// Who installs the capture rules.
    pub capture: CaptureInstaller,
    /// Which cluster it joins.
    pub pin: PinSource,
    /// The domain of the Kubernetes cluster.
    pub domain: String,
    /// For whom the service-account token is, as the attestor has it.
    pub audience: String,
    /// The processor time that is requested.
    pub cpu: String,
    /// The memory that is requested.
    pub memory: String,
    /// The most processor time, if there is a limit.
    pub cpu_limit: Option<String>,
    /// The most memory, if there is a limit.
    pub memory_limit: Option<String>,
    /// The TCP ports of the pod that plain traffic reaches even where its annotations refuse it.
    pub open_ports: Vec<u16>,
    /// Addresses of Services, one of each family that the Kubernetes cluster has for them.
    pub service_ips: Vec<IpAddr>,
    /// What is logged.
    pub log: String,
}

impl Default for InjectionSettings {
    fn default() -> Self {
        Self {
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
            log: "info".to_owned(),
        }
    }
}

/// Why a pod gets no sidecar.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SkipReason {
    /// It or its namespace says so.
    #[error("its label or annotation {INJECT} is \"disabled\"")]
    Disabled,
    /// It has one.
    #[error("the pod already has a container named causeway")]
    Present,
    /// Rules in the node's network would capture what everybody sends.
    #[error(
        "it uses the network of its node (hostNetwork), where capture rules would be for all of the node"
    )]
    HostNetwork,
}

/// What is wrong with a pod that is to get a sidecar.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An annotation cannot be used.
    #[error("invalid value {value:?} of the annotation {name}: {rule}")]
    Annotation {
        /// Its name.
        name: String,
        /// Its value.
        value: String,
        /// What it may be.
        rule: &'static str,
    },
    /// An annotation of ours that does not exist.
    #[error("unknown annotation {name}{}; known annotations: {known}", closest.as_ref().map(|name| format!(", did you mean {name}?")).unwrap_or_default())]
    Unknown {
        /// Its name.
        name: String,
        /// The one that was probably meant.
        closest: Option<String>,
        /// All that there are.
        known: String,
    },
    /// The application's traffic would pass for the sidecar's, and would not be captured.
    #[error("{0} runs as user 1337, which is reserved for the sidecar: set another runAsUser")]
    User(String),
    /// It is no pod.
    #[error("{0} is missing or has the wrong type: compare it with `kubectl explain pod`")]
    Malformed(&'static str),
}
