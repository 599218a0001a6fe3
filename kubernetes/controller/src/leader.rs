//! What only one controller does at a time: it brings into the registry what the Kubernetes cluster
//! says.

use crate::admin::GatewayAdminApi;
use crate::assignments::{DeclaredSnapshot, ExportedSnapshot};
use crate::events::EventRecorder;
use crate::install_scope::InstallScope;
use crate::lease::LeaderLease;
use crate::{
    attestor, credentials, gateway_removal, imports, missed_injection, pin, registry_backup, resources,
};
use anyhow::Result;
use causeway_gateway::admin::api::StatusResponse;
use kube::Client;
use std::time::Duration;
use tokio::sync::watch;

/// How often it is looked whether the gateway answers, and how often in a row it may be silent.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_FAILED_CHECKS: u32 = 5;

/// What the tasks of a leader need.
#[derive(Clone)]
pub(crate) struct LeaderContext {
    pub(crate) client: Client,
    pub(crate) install: InstallScope,
    pub(crate) admin: GatewayAdminApi,
    pub(crate) events: EventRecorder,
    /// What the Services of the Kubernetes cluster are.
    pub(crate) services: watch::Receiver<DeclaredSnapshot>,
    /// What linked clusters are told of those that are exported.
    pub(crate) exported: watch::Receiver<ExportedSnapshot>,
    /// What sidecars get.
    pub(crate) sidecar: causeway_inject::InjectionSettings,
    /// Whether gateways keep their data when their pods are replaced.
    pub(crate) persistent: bool,
    /// Whether backends of routes in other namespaces need a ReferenceGrant.
    pub(crate) reference_grants: resources::GrantPolicy,
}

impl LeaderContext {
    /// Leads whenever this controller holds the Lease, until `stop`.
    pub(crate) async fn run(self, stop: impl Future<Output = ()>) {
        let mut lease = LeaderLease::new(&self.client, &self.install);
        let leading = async {
            loop {
                // who has no gateway can do nothing for the others
                while !self.is_gateway_up().await {
                    tokio::time::sleep(CHECK_INTERVAL).await;
                }
                lease.acquire().await;
                tracing::info!("became the leader of the controllers");
                tokio::select! {
                    () = lease.hold() => tracing::warn!("lost the leadership of the controllers"),
                    () = self.lead() => {}
                    () = self.wait_for_gateway_loss() => {
                        tracing::warn!("the gateway in this pod does not answer: letting another controller become the leader");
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

    /// Ends when the gateway of this pod has been silent for a while.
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
                "the keys of service accounts",
                attestor::AttestorReconciler::new(self)
            ),
            reconcile_every(
                Duration::from_secs(5),
                "the copy of the registry",
                registry_backup::BackupReconciler::new(self)
            ),
            reconcile_every(
                Duration::from_secs(60),
                "the credentials of operators",
                credentials::CredentialReconciler::new(self)
            ),
            reconcile_every(
                Duration::from_secs(1),
                "gateways whose pods are gone",
                gateway_removal::GatewayRemovalReconciler::new(self)
            ),
            reconcile_every(
                Duration::from_secs(5),
                "pods that were made too early",
                missed_injection::MissedInjectionReconciler::new(self)
            ),
            reconcile_every(Duration::from_secs(30), "the pin of the proxy", pin::PinReconciler::new(self)),
            reconcile_every(
                Duration::from_secs(3),
                "the services of other clusters",
                imports::ImportReconciler::new(self, conflicts)
            ),
            resources::run(self, conflicting),
        );
    }
}

/// Something that is compared with what it should be, again and again.
pub(crate) trait Reconcile {
    fn reconcile(&mut self) -> impl Future<Output = Result<()>> + Send;
}

/// Looks every so often. What fails is tried again soon, and told once until it works.
async fn reconcile_every(interval: Duration, what: &str, mut reconciler: impl Reconcile) {
    const RETRY_DELAY: Duration = Duration::from_secs(1);
    let mut failed = false;
    loop {
        match reconciler.reconcile().await {
            Ok(()) => {
                if std::mem::take(&mut failed) {
                    tracing::info!("updating {what} works again");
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
