//! What only one controller does at a time: it brings into the registry what the Kubernetes cluster
//! says.

use crate::admin::AdminApi;
use crate::assign::{Declared, Exported};
use crate::events::Events;
use crate::lease::Lease;
use crate::place::Place;
use crate::{attestor, credentials, imports, members, missed, pin, resources, state};
use anyhow::Result;
use causeway_gateway::admin::api::Status;
use kube::Client;
use std::time::Duration;
use tokio::sync::watch;

/// How often it is looked whether the gateway answers, and how often in a row it may be silent.
const LOOK: Duration = Duration::from_secs(1);
const SILENT: u32 = 5;

/// What the tasks of a leader need.
#[derive(Clone)]
pub(crate) struct Leader {
    pub(crate) client: Client,
    pub(crate) place: Place,
    pub(crate) admin: AdminApi,
    pub(crate) events: Events,
    /// What the Services of the Kubernetes cluster are.
    pub(crate) services: watch::Receiver<Declared>,
    /// What linked clusters are told of those that are exported.
    pub(crate) exported: watch::Receiver<Exported>,
    /// What sidecars get.
    pub(crate) sidecar: causeway_inject::Settings,
    /// Whether gateways keep their data when their pods are replaced.
    pub(crate) persistent: bool,
    /// Whether backends of routes in other namespaces need a ReferenceGrant.
    pub(crate) reference_grants: resources::GrantPolicy,
}

impl Leader {
    /// Leads whenever this controller holds the Lease, until `stop`.
    pub(crate) async fn run(self, stop: impl Future<Output = ()>) {
        let mut lease = Lease::new(&self.client, &self.place);
        let leading = async {
            loop {
                // who has no gateway can do nothing for the others
                while !self.has_gateway().await {
                    tokio::time::sleep(LOOK).await;
                }
                lease.acquire().await;
                tracing::info!("became the leader of the controllers");
                tokio::select! {
                    () = lease.hold() => tracing::warn!("lost the leadership of the controllers"),
                    () = self.lead() => {}
                    () = self.lose_gateway() => {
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

    async fn has_gateway(&self) -> bool {
        self.admin.get::<Status>("/v1/status").await.is_ok()
    }

    /// Ends when the gateway of this pod has been silent for a while.
    async fn lose_gateway(&self) {
        let mut silent = 0;
        while silent < SILENT {
            tokio::time::sleep(LOOK).await;
            silent = if self.has_gateway().await { 0 } else { silent + 1 };
        }
    }

    async fn lead(&self) {
        let (conflicts, conflicting) = watch::channel(imports::Conflicts::default());
        tokio::join!(
            every(Duration::from_secs(10), "the keys of service accounts", attestor::Reconciler::new(self)),
            every(Duration::from_secs(5), "the copy of the registry", state::Reconciler::new(self)),
            every(
                Duration::from_secs(60),
                "the credentials of operators",
                credentials::Reconciler::new(self)
            ),
            every(Duration::from_secs(1), "gateways whose pods are gone", members::Reconciler::new(self)),
            every(Duration::from_secs(5), "pods that were made too early", missed::Reconciler::new(self)),
            every(Duration::from_secs(30), "the pin of the proxy", pin::Reconciler::new(self)),
            every(
                Duration::from_secs(3),
                "the services of other clusters",
                imports::Reconciler::new(self, conflicts)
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
async fn every(pause: Duration, what: &str, mut reconciler: impl Reconcile) {
    const SOON: Duration = Duration::from_secs(1);
    let mut failed = false;
    loop {
        match reconciler.reconcile().await {
            Ok(()) => {
                if std::mem::take(&mut failed) {
                    tracing::info!("updating {what} works again");
                }
                tokio::time::sleep(pause).await;
            }
            Err(error) => {
                if !std::mem::replace(&mut failed, true) {
                    tracing::warn!("cannot update {what}, retrying: {error:#}");
                }
                tokio::time::sleep(SOON).await;
            }
        }
    }
}
