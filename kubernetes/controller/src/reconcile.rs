//! What the leader's tasks have in common: their context, their interface and their error.

use crate::admin::{GatewayAdminApi, GatewayAdminError};
use crate::clusterset::ExportedSnapshot;
use crate::config::GrantPolicy;
use crate::events::EventRecorder;
use crate::install_scope::InstallScope;
use crate::pods::DeclaredSnapshot;
use crate::quota::QuotaRules;
use crate::rejections::RejectionLog;
use causeway_api::context::ContextError;
use kube::Client;
use std::path::PathBuf;
use tokio::sync::watch;

/// State shared by the leader's tasks.
#[derive(Clone)]
pub(crate) struct LeaderContext {
    pub(crate) client: Client,
    pub(crate) install: InstallScope,
    pub(crate) admin: GatewayAdminApi,
    pub(crate) events: EventRecorder,
    /// The Services of the Kubernetes cluster.
    pub(crate) services: watch::Receiver<DeclaredSnapshot>,
    /// Descriptions of the exported Services.
    pub(crate) exported: watch::Receiver<ExportedSnapshot>,
    /// Settings for injected sidecars.
    pub(crate) sidecar: causeway_inject::InjectionSettings,
    /// The seal key of the gateway in this pod.
    pub(crate) seal_key_file: PathBuf,
    /// Whether gateways keep their data when their pods are replaced.
    pub(crate) persistent: bool,
    pub(crate) quotas: QuotaRules,
    pub(crate) rejections: RejectionLog,
    /// Whether backends of routes in other namespaces need a ReferenceGrant.
    pub(crate) reference_grants: GrantPolicy,
}

/// A task that periodically brings the actual state in line with the desired state.
pub(crate) trait Reconcile {
    fn reconcile(
        &mut self,
        leader: &LeaderContext,
    ) -> impl Future<Output = Result<(), ReconcileError>> + Send;
}

/// Why a round of a leader's task failed. The task retries.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReconcileError {
    #[error(transparent)]
    Kubernetes(#[from] kube::Error),
    #[error(transparent)]
    Gateway(#[from] GatewayAdminError),
    #[error(transparent)]
    Context(#[from] ContextError),
    #[error(transparent)]
    Time(#[from] k8s_openapi::jiff::Error),
    #[error("fetching {path} from the API server")]
    Fetch { path: &'static str, source: kube::Error },
    #[error(transparent)]
    Watch(#[from] kube::runtime::watcher::Error),
    #[error("reading the seal key from {}", path.display())]
    SealKey { path: PathBuf, source: std::io::Error },
    #[error("importing {service}")]
    Import { service: String, source: Box<Self> },
    #[error("the API server's OIDC discovery document has no issuer")]
    NoIssuer,
    #[error("no gateway advertises an address")]
    NoPin,
    #[error("{kind} {name} does not belong to this Gateway: delete it, or rename the Gateway")]
    NameTaken { kind: String, name: String },
    #[error(
        "the registry backup has {size} bytes, but its Secrets hold at most {limit}: give \
         gateways persistent volumes (storage.size)"
    )]
    BackupTooLarge { size: usize, limit: usize },
}
