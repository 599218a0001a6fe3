//! Finds the ports of a pod that serve an admission webhook. The API server has no sidecar, so
//! these stay open when the pod refuses plain traffic.

use causeway_inject::ServiceManifest as SelectingService;
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, ServiceReference, ValidatingWebhookConfiguration,
};
use k8s_openapi::api::core::v1::Service;
use kube::api::ListParams;
use kube::{Api, Client};
use serde_json::Value;
use std::collections::BTreeSet;

/// Returns the webhook ports of `pod`, which is about to be created in `namespace`.
pub(crate) async fn webhook_ports(
    client: &Client,
    pod: &Value,
    namespace: &str,
) -> kube::Result<Vec<u16>> {
    let all = ListParams::default();
    let mutating = Api::<MutatingWebhookConfiguration>::all(client.clone()).list(&all).await?;
    let validating = Api::<ValidatingWebhookConfiguration>::all(client.clone()).list(&all).await?;
    let mutating =
        mutating.items.into_iter().flat_map(|configuration| configuration.webhooks).flatten();
    let validating =
        validating.items.into_iter().flat_map(|configuration| configuration.webhooks).flatten();
    let references = mutating
        .map(|webhook| webhook.client_config)
        .chain(validating.map(|webhook| webhook.client_config))
        .filter_map(|client| client.service);
    let services = Api::<Service>::namespaced(client.clone(), namespace);
    let mut ports = BTreeSet::new();
    for name in service_names(references, namespace) {
        let Some(service) = services.get_opt(&name).await? else { continue };
        let mut manifest = serde_json::to_value(service).map_err(kube::Error::SerdeError)?;
        // The API server may omit these fields.
        manifest["kind"] = "Service".into();
        manifest["apiVersion"] = "v1".into();
        let service = SelectingService::read(&manifest, namespace);
        ports.extend(service.iter().flat_map(|service| service.targets(pod, namespace)));
    }
    Ok(ports.into_iter().collect())
}

fn service_names(
    references: impl Iterator<Item = ServiceReference>,
    namespace: &str,
) -> BTreeSet<String> {
    references
        .filter(|service| service.namespace == namespace)
        .map(|service| service.name)
        .collect()
}
