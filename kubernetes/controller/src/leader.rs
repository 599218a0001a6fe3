//! Tasks that only the leader runs: reconciling the registry with the Kubernetes cluster.

use crate::admin::GatewayAdminApi;
use crate::assignments::{DeclaredSnapshot, ExportedSnapshot};
use crate::events::EventRecorder;
use crate::install_scope::InstallScope;
use crate::lease::LeaderLease;
use crate::{
    attestor, credentials, gateway_removal, imports, missed_injection, pin, registry_backup,
    resources,
};
use anyhow::Result;
use causeway_api::StatusResponse;
use kube::Client;
use std::time::Duration;
use tokio::sync::watch;

/// Interval between gateway health checks, and how many may fail in a row.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_FAILED_CHECKS: u32 = 5;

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
    /// Whether gateways keep their data when their pods are replaced.
    pub(crate) persistent: bool,
    /// Whether backends of routes in other namespaces need a ReferenceGrant.
    pub(crate) reference_grants: resources::GrantPolicy,
}

impl LeaderContext {
    /// Runs the leader's tasks whenever this controller holds the Lease, until `stop`.
    pub(crate) async fn run(self, stop: impl Future<Output = ()>) {
        let mut lease = LeaderLease::new(&self.client, &self.install);
        let leading = async {
            loop {
                // A controller cannot lead without a working gateway.
                while !self.is_gateway_up().await {
                    tokio::time::sleep(CHECK_INTERVAL).await;
                }
                lease.acquire().await;
                tracing::info!("became the leader of the controllers");
                tokio::select! {
                    () = lease.hold() => tracing::warn!("lost the leadership of the controllers"),
                    () = self.lead() => {}
                    () = self.wait_for_gateway_loss() => {
                        tracing::warn!(
                            "the gateway in this pod does not respond: releasing the leadership"
                        );
                        lease.release().await;
                    }
                }
            }
        };
        tokio::select! {
            () = leading => {}
            () = stop => {}
        }
        lease.release().await;
    }

    async fn is_gateway_up(&self) -> bool {
        self.admin.get::<StatusResponse>("/v1/status").await.is_ok()
    }

    /// Resolves after [`MAX_FAILED_CHECKS`] consecutive failed health checks.
    async fn wait_for_gateway_loss(&self) {
        let mut failures = 0;
        while failures < MAX_FAILED_CHECKS {
            tokio::time::sleep(CHECK_INTERVAL).await;
            failures = if self.is_gateway_up().await { 0 } else { failures + 1 };
        }
    }

    async fn lead(&self) {
        let (conflicts, conflicting) = watch::channel(imports::ExportConflicts::default());
        tokio::join!(
            reconcile_every(
                Duration::from_secs(10),
                "the service-account signing keys",
                attestor::AttestorReconciler::new(self)
            ),
            reconcile_every(
                Duration::from_secs(5),
                "the registry backup",
                registry_backup::BackupReconciler::new(self)
            ),
            reconcile_every(
                Duration::from_secs(60),
                "the operator credentials",
                credentials::CredentialReconciler::new(self)
            ),
            reconcile_every(
                Duration::from_secs(1),
                "the gateway membership",
                gateway_removal::GatewayRemovalReconciler::new(self)
            ),
            reconcile_every(
                Duration::from_secs(5),
                "pods that missed sidecar injection",
                missed_injection::MissedInjectionReconciler::new(self)
            ),
            reconcile_every(
                Duration::from_secs(30),
                "the pin for the proxies",
                pin::PinReconciler::new(self)
            ),
            reconcile_every(
                Duration::from_secs(3),
                "the service imports",
                imports::ImportReconciler::new(self, conflicts)
            ),
            resources::run(self, conflicting),
        );
    }
}

/// A task that periodically brings the actual state in line with the desired state.
pub(crate) trait Reconcile {
    fn reconcile(&mut self) -> impl Future<Output = Result<()>> + Send;
}

/// Runs `reconciler` periodically. Retries failures quickly and logs only the first of a series.
async fn reconcile_every(interval: Duration, what: &str, mut reconciler: impl Reconcile) {
    const RETRY_DELAY: Duration = Duration::from_secs(1);
    let mut failed = false;
    loop {
        match reconciler.reconcile().await {
            Ok(()) => {
                if std::mem::take(&mut failed) {
                    tracing::info!("updating {what} succeeded after earlier failures");
                }
                tokio::time::sleep(interval).await;
            }
            Err(error) => {
                if !std::mem::replace(&mut failed, true) {
                    tracing::warn!("cannot update {what}, retrying: {error:#}");
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}
