//! The objects that run a Gateway.

use super::objects::GATEWAY;
use crate::labels::INGRESS;
use crate::object_key::ObjectKey;
use crate::resources::route_spec::label_within;
use causeway_documents::kubernetes::items;
use causeway_model::ingress::ACCOUNT_SUFFIX;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Service, ServiceAccount};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::core::ApiResource;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// The annotation of a Gateway with the type of its Service.
pub(super) const SERVICE_TYPE: &str = "causeway.mesh/service-type";
const GATEWAY_NAME: &str = "gateway.networking.k8s.io/gateway-name";

/// What the chart sets for all Gateways.
#[derive(Clone, Deserialize)]
pub struct IngressTemplate {
    /// For a new Deployment.
    replicas: u32,
    pod: Map<String, Value>,
    service: Map<String, Value>,
}

impl std::str::FromStr for IngressTemplate {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> serde_json::Result<Self> {
        serde_json::from_str(text)
    }
}

/// What differs between Gateways.
#[derive(Clone, PartialEq)]
pub(super) struct IngressWorkload {
    pub(super) uid: String,
    pub(super) ports: BTreeSet<u16>,
    pub(super) infrastructure: Value,
    pub(super) service_type: Option<String>,
    /// Changes when its Deployment or Service is deleted, so that it is applied again.
    pub(super) exists: bool,
}

/// The name of a Gateway's objects.
pub(super) fn workload_key(ObjectKey { namespace, name }: &ObjectKey) -> ObjectKey {
    // A Service's name starts with a letter. The dot adds a hash, which keeps names distinct.
    let prefix = if name.starts_with(char::is_alphabetic) { "" } else { "gateway." };
    ObjectKey::new(
        namespace,
        &format!("{}{ACCOUNT_SUFFIX}", label_within(&format!("{prefix}{name}"), 54)),
    )
}

/// Their kinds, in the order of [`IngressWorkload::objects`].
pub(super) fn kinds() -> [ApiResource; 4] {
    [
        ApiResource::erase::<ServiceAccount>(&()),
        ApiResource::erase::<Service>(&()),
        ApiResource::erase::<PodDisruptionBudget>(&()),
        ApiResource::erase::<Deployment>(&()),
    ]
}

impl IngressWorkload {
    /// The pods do not depend on the listeners, so a change of those causes no rollout.
    pub(super) fn objects(
        &self,
        gateway: &ObjectKey,
        template: &IngressTemplate,
        pin: &str,
    ) -> [Value; 4] {
        let name = workload_key(gateway).name;
        let label = if gateway.name.len() < 64 { &gateway.name } else { &name };
        let selector = json!({ GATEWAY_NAME: label, causeway_inject::SIDECAR: INGRESS });
        let matches = json!({ "matchLabels": selector });
        let mut pod = self.labeled(template.pod.clone().into(), &selector);
        // Injection would change a label of the selector, and new pods would be created forever.
        pod["metadata"]["labels"][causeway_inject::INJECT] = "disabled".into();
        pod["spec"]["serviceAccountName"] = json!(name);
        for variable in items(pod.pointer_mut("/spec/containers/0/env"))
            .filter(|variable| variable["name"] == "CAUSEWAY_PIN")
        {
            variable["value"] = pin.into();
        }
        for constraint in items(pod.pointer_mut("/spec/topologySpreadConstraints")) {
            constraint["labelSelector"] = matches.clone();
        }
        let deployment = json!({ "spec": {
            "replicas": template.replicas, "selector": matches, "template": pod,
            "strategy": { "rollingUpdate": { "maxUnavailable": 0 } },
        } });
        let budget = json!({ "spec": { "maxUnavailable": 1, "selector": matches } });
        let account = json!({ "automountServiceAccountToken": false });
        [account, self.service(template, &selector), budget, deployment].map(|mut object| {
            object["metadata"]["name"] = json!(name);
            object["metadata"]["ownerReferences"] = json!([{
                "apiVersion": GATEWAY.resource().api_version, "kind": GATEWAY.kind,
                "name": gateway.name, "uid": self.uid, "controller": true,
            }]);
            self.labeled(object, &selector)
        })
    }

    fn service(&self, template: &IngressTemplate, selector: &Value) -> Value {
        let mut service = Value::from(template.service.clone());
        let port = |port: &u16| json!({ "name": format!("port-{port}"), "port": port });
        service["spec"]["ports"] = self.ports.iter().map(port).collect();
        service["spec"]["selector"] = selector.clone();
        self.service_type.iter().for_each(|own| service["spec"]["type"] = json!(own));
        if let Some(spec) = service["spec"]
            .as_object_mut()
            .filter(|spec| spec.get("type").is_some_and(|kind| kind == "ClusterIP"))
        {
            spec.remove("externalTrafficPolicy");
        }
        service
    }

    fn labeled(&self, mut object: Value, selector: &Value) -> Value {
        let own = ["annotations", "labels"].map(|field| (field, &self.infrastructure[field]));
        for (field, entries) in own.into_iter().chain([("labels", selector)]) {
            for (key, value) in entries.as_object().into_iter().flatten() {
                object["metadata"][field][key] = value.clone();
            }
        }
        object
    }
}
