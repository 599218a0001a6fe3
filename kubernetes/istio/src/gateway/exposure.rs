//! Keeps a converted Gateway from being more open than the pods that it has selected.

use crate::ConversionContext;
use crate::document::ConvertedDocument;
use crate::finding::ObjectFindings;
use crate::inventory::{LabelMap, has_labels};
use crate::object::{ManifestObject, SECURITY};
use serde_json::{Value, json};

/// What the files show of those pods.
pub(super) struct GatewayPods<'a> {
    /// Istio reads the Secrets there.
    pub(super) namespace: &'a str,
    labels: LabelMap,
    /// Whether `labels` are all that they have.
    is_known: bool,
    pub(super) service: &'a Value,
}

impl<'a> GatewayPods<'a> {
    pub(super) fn find(
        gateway: &ManifestObject<'_>,
        objects: &[ManifestObject<'a>],
        context: &ConversionContext<'a>,
    ) -> Self {
        let selector = gateway.labels("/selector");
        let selects = |labels| selector.is_some_and(|selector| has_labels(labels, selector));
        let pods = context.inventory.pods.iter().find(|pods| selects(pods.labels));
        let services = objects.iter().filter(|object| object.is("", "Service")).filter(|service| {
            service.labels("/selector").is_some_and(|own| match pods {
                Some(pods) => {
                    pods.owner.namespace == service.namespace && has_labels(pods.labels, own)
                }
                None => selects(own),
            })
        });
        let service = services.min_by_key(|service| service.spec()["type"] != "LoadBalancer");
        let owner = pods.map(|pods| &pods.owner).or(service);
        Self {
            namespace: owner.map_or(&context.settings.root_namespace, |owner| owner.namespace),
            labels: pods.map(|pods| pods.labels).or(selector).cloned().unwrap_or_default(),
            is_known: pods.is_some(),
            service: service.map_or(&Value::Null, |service| service.value),
        }
    }

    /// Refuses the Gateway if something restricts the pods that would not restrict an ingress.
    pub(super) fn check_restrictions(
        &self,
        objects: &[ManifestObject<'_>],
        context: &ConversionContext<'_>,
        findings: &mut ObjectFindings<'_>,
    ) {
        let mut refuse = |advice: &str| findings.refuse("spec.selector", &self.labels, advice);
        if self.labels.values().filter_map(Value::as_str).any(|value| value.contains("egress")) {
            refuse("this is an egress gateway: use exit proxies, and `via` in an EgressPolicy");
        }
        for field in ["loadBalancerSourceRanges", "loadBalancerClass"] {
            let value = &self.service["spec"][field];
            if !value.is_null() && *value != json!([]) {
                refuse(&format!(
                    "its Service has {field}: restrict the new load balancer with annotations, \
                    and remove the field from the files"
                ));
            }
        }
        let root = &*context.settings.root_namespace;
        let may_select = |labels: &LabelMap| {
            labels
                .iter()
                .all(|(key, value)| self.labels.get(key).map_or(!self.is_known, |own| own == value))
        };
        let policies = objects.iter().filter(|object| object.is(SECURITY, "AuthorizationPolicy"));
        for policy in policies.filter(|policy| [root, self.namespace].contains(&policy.namespace)) {
            // Backends cannot stand in for a mesh-wide policy: they see the identity of the ingress
            // and rewritten requests, and may have no sidecar.
            if policy.labels("/selector/matchLabels").is_none_or(may_select)
                && !admits_outside_clients(policy)
            {
                refuse(&format!(
                    "the AuthorizationPolicy {}/{} may protect these pods: move its rules to the \
                     backends, and remove it from the files",
                    policy.namespace, policy.name
                ));
            }
        }
    }

    /// The port that clients use. A server may name that of the Service or that of the pods.
    pub(super) fn service_port(&self, port: u16) -> u16 {
        let ports = || self.service["spec"]["ports"].as_array().into_iter().flatten();
        let found =
            ["port", "targetPort"].iter().find_map(|key| ports().find(|entry| entry[key] == port));
        found.and_then(|entry| entry["port"].as_u64()?.try_into().ok()).unwrap_or(port)
    }

    /// A gateway without a load balancer must not get one.
    pub(super) fn copy_service_type(&self, gateway: &mut ConvertedDocument) {
        let Some(spec) = self.service.get("spec") else { return };
        let kind = spec["type"].as_str().unwrap_or("ClusterIP");
        gateway.annotations.insert("causeway.mesh/service-type".to_owned(), json!(kind));
    }
}

/// Whether `policy` certainly lets every request of a client without a mesh identity pass.
fn admits_outside_clients(policy: &ManifestObject<'_>) -> bool {
    let needs_identity = |from: &Value| {
        let fields = ["principals", "namespaces", "serviceAccounts"];
        fields.iter().any(|field| from["source"][field][0].is_string())
    };
    let is_for_mesh_clients = |rule: &Value| {
        rule["from"].as_array().is_some_and(|all| !all.is_empty() && all.iter().all(needs_identity))
    };
    let mut rules = policy.spec()["rules"].as_array().into_iter().flatten();
    match policy.spec()["action"].as_str().unwrap_or("ALLOW") {
        _ if policy.value["metadata"]["annotations"]["istio.io/dry-run"] == "true" => true,
        "ALLOW" => rules.any(|rule| *rule == json!({})),
        "DENY" => rules.all(is_for_mesh_clients),
        action => action == "AUDIT",
    }
}
