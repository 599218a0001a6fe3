//! Removes gateways from the cluster when their pods are gone for good or have restarted without
//! their data.

use crate::reconcile::{LeaderContext, Reconcile, ReconcileError};
use causeway_api::GatewayDetail;
use http::Method;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::ListParams;
use std::collections::BTreeSet;

/// How long a gateway without a pod must be unresponsive before it is removed.
const MIN_UNRESPONSIVE_MS: u64 = 10_000;

pub(crate) struct GatewayRemovalReconciler;

/// The `gateways` that will not return, given the existing `pods`. With persistent storage, a
/// gateway without a pod may still return.
fn gone_gateways<'a>(
    gateways: &'a [GatewayDetail],
    pods: &BTreeSet<String>,
    persistent: bool,
) -> Vec<&'a str> {
    let is_dead = |gateway: &GatewayDetail| gateway.alive == Some(false);
    let is_unresponsive = |gateway: &GatewayDetail| {
        gateway.heard_ms_ago.is_none_or(|silent| silent > MIN_UNRESPONSIVE_MS)
    };
    let is_replaced = |old: &GatewayDetail| {
        let same = |other: &&GatewayDetail| {
            other.name == old.name && other.node != old.node && other.alive != Some(false)
        };
        old.name.is_some() && gateways.iter().any(|other| same(&other))
    };
    let has_no_pod =
        |gateway: &GatewayDetail| gateway.name.as_ref().is_some_and(|name| !pods.contains(name));
    // Two pods with the same name never run at once, so remove a replaced gateway immediately.
    // While its vote is missing, one more failure could cost the quorum.
    let is_gone = |gateway: &&GatewayDetail| {
        is_dead(gateway)
            && (is_replaced(gateway)
                || (!persistent && has_no_pod(gateway) && is_unresponsive(gateway)))
    };
    gateways.iter().filter(is_gone).map(|gateway| gateway.node.as_str()).collect()
}

impl Reconcile for GatewayRemovalReconciler {
    async fn reconcile(&mut self, leader: &LeaderContext) -> Result<(), ReconcileError> {
        let gateways: Vec<GatewayDetail> = leader.admin.get("/v1/gateways").await?;
        if gateways.iter().all(|gateway| gateway.alive != Some(false)) {
            return Ok(());
        }
        let pods =
            leader.install.api::<Pod>(&leader.client).list_metadata(&ListParams::default()).await?;
        let pods = pods.items.iter().map(ResourceExt::name_any).collect();
        for node in gone_gateways(&gateways, &pods, leader.persistent) {
            leader.admin.send(Method::DELETE, &format!("/v1/gateways/{node}"), Vec::new()).await?;
            tracing::info!(
                node,
                "removed a gateway from the registry: its pod was deleted or has lost its data"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::tests::gateway;

    #[test]
    fn only_gateways_that_cannot_return_are_removed() {
        let gateways = [
            gateway("1", "gw-0", None, 0),
            gateway("2", "gw-1", Some(false), 60_000),
            gateway("3", "gw-1", Some(true), 0),
            gateway("4", "gw-2", Some(false), 60_000),
            gateway("5", "gw-3", Some(false), 60_000),
            gateway("6", "gw-4", Some(false), 1_000),
        ];
        let pods = ["gw-0", "gw-1", "gw-2"].map(str::to_owned).into();
        assert_eq!(
            gone_gateways(&gateways, &pods, false),
            ["2", "5"],
            "gw-2 has a pod, which may be starting"
        );
        assert_eq!(gone_gateways(&gateways, &pods, true), ["2"]);
    }
}
