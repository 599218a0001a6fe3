//! Configuration of the control client.

use crate::cluster_names::ClusterNames;
use crate::credential::JoinCredential;
use crate::dry_runs::DryRunBuffer;
use crate::metrics::ClientMetrics;
use causeway_model::{Label, Locality};
use causeway_runtime::files::DirLock;
use causeway_telemetry::TrafficSink;
use causeway_wire::control::EgressPolicies;
use causeway_wire::control::ServedService;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::watch;

/// A sidecar's credential, state directory and services.
#[derive(Clone, Debug, Default)]
pub struct WorkloadConfig {
    /// The credential to join with. Not needed while a saved identity is valid.
    pub credential: Option<JoinCredential>,
    /// Directory that keeps the key, SVID and cached state across restarts. `None` saves nothing.
    pub state_dir: Option<PathBuf>,
    /// The lock on `state_dir`, if the caller already holds it. Otherwise it is acquired at
    /// startup.
    pub lock: Option<Arc<DirLock>>,
    /// The services to serve, at most [`causeway_wire::control::MAX_SERVED`].
    pub serve: Vec<ServedService>,
    /// The platform's name for this workload, such as its pod UID. Lets a controller assign
    /// services to it.
    pub instance: Option<String>,
    /// Where the workload runs. Defaults to the locality of the gateway that it joins through.
    pub locality: Option<Locality>,
    /// Load balancing weight, 1 to 1000. Zero counts as 1.
    pub weight: u16,
    /// Its own name in its services.
    pub member: Option<Label>,
    /// Addresses at which sidecars of the same cluster can reach it directly. Only the first 8 are
    /// advertised.
    pub overlay: Vec<SocketAddr>,
}

/// Settings of a [`ControlClient`](crate::ControlClient).
#[derive(Clone, Debug)]
pub struct ControlConfig {
    /// The metrics to update.
    pub metrics: ClientMetrics,
    /// Dry-run denials to report to gateways.
    pub dry_runs: DryRunBuffer,
    /// Receives the egress policies.
    pub egress: SharedEgressPolicies,
    /// The traffic and status to report to gateways.
    pub traffic: TrafficSink,
    /// The map in which to record cluster names.
    pub cluster_names: ClusterNames,
    /// Number of gateways to keep control connections to, 1 to 3.
    pub gateways: usize,
}

impl Default for ControlConfig {
    fn default() -> Self {
        Self {
            metrics: ClientMetrics::default(),
            dry_runs: DryRunBuffer::default(),
            egress: SharedEgressPolicies::default(),
            traffic: TrafficSink::default(),
            cluster_names: ClusterNames::default(),
            gateways: 2,
        }
    }
}

/// The egress policies of this workload; `None` until they are known.
pub type SharedEgressPolicies = watch::Sender<Option<Arc<EgressPolicies>>>;
