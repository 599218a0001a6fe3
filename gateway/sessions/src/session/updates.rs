//! Decides what a session must send again after a change of the gateway's state.

use super::SidecarSession;
use crate::stream::SidecarSessionError;
use causeway_gateway_state::{CatalogPart, SessionUpdate, StateChange};
use causeway_inventory::InventoryChange;
use causeway_wire::control::{InstancesGone, TELEMETRY};
use std::sync::Arc;

impl SidecarSession<'_> {
    pub(super) async fn handle_updates(&mut self) -> Result<(), SidecarSessionError> {
        for update in self.feed.take() {
            match update {
                SessionUpdate::Catalog(part) => self.send_catalog_part(part).await?,
                SessionUpdate::State(change) => self.handle_change(change).await?,
                SessionUpdate::Resync => self.resync().await?,
            }
        }
        Ok(())
    }

    async fn handle_change(&mut self, change: StateChange) -> Result<(), SidecarSessionError> {
        match change {
            StateChange::Catalog => self.send_catalog_changes().await,
            StateChange::Service(name) if self.subscribed.contains(&name) => {
                self.send_services([name].into()).await
            }
            StateChange::WorkloadGone(workload) => {
                self.local_instances.handle_gone(workload);
                self.send_gone_instances().await
            }
            StateChange::PeerWorkloadGone(cluster, workload)
                if self.remote_instances.remove(&(cluster, workload)) =>
            {
                self.out.send(InstancesGone { instances: vec![(cluster, workload)] }).await
            }
            StateChange::Assignments(instances) => {
                let is_affected = |own: &Arc<str>| {
                    instances.as_ref().is_none_or(|instances| instances.contains(&**own))
                };
                match self.assignment.instance.as_ref().is_some_and(is_affected) {
                    true => self.send_assignment().await,
                    false => Ok(()),
                }
            }
            StateChange::Inventory(Some(change)) => self.send_addresses(&change).await,
            StateChange::Ingress(_) => self.send_ingress().await,
            StateChange::Inventory(None) => self.resend_addresses().await,
            StateChange::Taps(taps) if self.sidecar.protocol >= TELEMETRY => {
                self.out.send((*taps).clone()).await
            }
            StateChange::LogFilter(request)
                if self.sidecar.protocol >= TELEMETRY
                    && request.workloads.binary_search(&self.sidecar.workload).is_ok() =>
            {
                self.out.send(request.change.clone()).await
            }
            StateChange::PeerWorkloadGone(..)
            | StateChange::Taps(_)
            | StateChange::LogFilter(_)
            | StateChange::Service(_)
            | StateChange::Demand(_)
            | StateChange::Descriptions => Ok(()),
        }
    }

    async fn send_catalog_part(&mut self, part: CatalogPart) -> Result<(), SidecarSessionError> {
        match part {
            CatalogPart::All => self.send_catalog_changes().await,
            CatalogPart::Gateways => self.send_cluster().await,
            CatalogPart::Policies => {
                self.send_access_policies().await?;
                let affected =
                    self.sent_services.iter().filter(|(_, sent)| sent.depends_on_policies);
                self.send_services(affected.map(|(name, _)| name.clone()).collect()).await?;
                self.send_addresses(&InventoryChange { is_global: true, ..Default::default() })
                    .await
            }
            CatalogPart::Routes => self.send_all_routes().await,
            CatalogPart::Exports => {
                // The catalog may already have the link, policies and limits for the export.
                self.send_cluster().await?;
                self.send_access_policies().await?;
                self.send_served_routes().await?;
                self.send_exports().await
            }
        }
    }

    /// Sends everything that a new catalog revision may have changed.
    async fn send_catalog_changes(&mut self) -> Result<(), SidecarSessionError> {
        self.send_cluster().await?;
        self.request_renewal().await?;
        // Access policies must arrive before the export.
        self.send_access_policies().await?;
        self.send_all_routes().await?;
        self.send_exports().await?;
        // A policy can change which service a call to an instance belongs to.
        self.send_addresses(&InventoryChange { is_global: true, ..Default::default() }).await?;
        self.send_services(self.subscribed.clone()).await
    }

    /// Re-evaluates everything after missed changes.
    async fn resync(&mut self) -> Result<(), SidecarSessionError> {
        self.addresses.reset_summary();
        self.send_catalog_changes().await?;
        self.send_assignment().await?;
        self.send_ingress().await?;
        self.local_instances.check(|instance| self.state.workloads.is_dead(instance));
        self.update_demand();
        self.send_gone_instances().await
    }
}
