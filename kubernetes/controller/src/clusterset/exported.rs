//! The description of an exported Service, which other clusters receive as JSON.

use crate::labels::HEADLESS;
use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// A cluster's exported Services, by `SERVICE.NAMESPACE`.
pub(crate) type ExportedServices = BTreeMap<String, ExportedService>;
/// The same, shared between tasks.
pub(crate) type ExportedSnapshot = Arc<ExportedServices>;

/// Maximum number of endpoints described for a headless Service, to bound the size.
const MAX_ENDPOINTS: usize = 64;

/// The parts of a Service that other clusters need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ExportedService {
    /// Export time in Unix seconds. The oldest export wins a conflict.
    pub(crate) since: i64,
    pub(crate) headless: bool,
    pub(crate) ports: Vec<ExportedPort>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) session_affinity: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) session_affinity_config: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) internal_traffic_policy: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) traffic_distribution: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) ip_families: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) annotations: BTreeMap<String, String>,
    /// The ready endpoints, if the Service is headless.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) endpoints: Vec<ExportedEndpoint>,
}

/// A port, with the fields of a `ServiceImport` port.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ExportedPort {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) name: String,
    pub(crate) protocol: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) app_protocol: Option<String>,
    pub(crate) port: u16,
}

/// A pod of a headless Service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ExportedEndpoint {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) hostname: Option<String>,
    pub(crate) addresses: Vec<IpAddr>,
}

impl ExportedService {
    /// Describes a Service, without its export metadata and endpoints.
    pub(crate) fn of(service: &Service) -> Self {
        let spec = service.spec.clone().unwrap_or_default();
        let port = |port: &ServicePort| {
            Some(ExportedPort {
                name: port.name.clone().unwrap_or_default(),
                protocol: port.protocol.clone().unwrap_or_else(|| "TCP".to_owned()),
                app_protocol: port.app_protocol.clone(),
                port: u16::try_from(port.port).ok()?,
            })
        };
        Self {
            headless: spec.cluster_ip.as_deref() == Some("None"),
            ports: spec.ports.iter().flatten().filter_map(port).collect(),
            session_affinity: spec.session_affinity,
            session_affinity_config: spec
                .session_affinity_config
                .and_then(|config| serde_json::to_value(config).ok()),
            internal_traffic_policy: spec.internal_traffic_policy,
            traffic_distribution: spec.traffic_distribution,
            ip_families: spec.ip_families.unwrap_or_default(),
            ..Self::default()
        }
    }

    /// Adds the metadata of its `ServiceExport` and these endpoints.
    pub(crate) fn with_export(
        &self,
        export: &ExportMetadata,
        endpoints: impl Iterator<Item = ExportedEndpoint>,
    ) -> Self {
        let mut endpoints: Vec<ExportedEndpoint> = endpoints.take(MAX_ENDPOINTS).collect();
        endpoints.sort_unstable();
        let ExportMetadata { since, labels, annotations } = export.clone();
        Self { since, labels, annotations, endpoints, ..self.clone() }
    }
}

/// The creation time, labels and annotations from a `ServiceExport`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ExportMetadata {
    since: i64,
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
}

impl ExportMetadata {
    /// Reads it from an object's `metadata` and `data`.
    pub(crate) fn of(metadata: &ObjectMeta, data: &Value) -> Self {
        let texts = |field: &str| {
            let all = data.pointer(&format!("/spec/{field}")).and_then(Value::as_object);
            let text =
                |(name, value): (&String, &Value)| Some((name.clone(), value.as_str()?.to_owned()));
            all.into_iter().flatten().filter_map(text).collect()
        };
        Self {
            since: metadata
                .creation_timestamp
                .as_ref()
                .map(|time| time.0.as_second())
                .unwrap_or_default(),
            labels: texts("exportedLabels"),
            annotations: texts("exportedAnnotations"),
        }
    }
}

/// The ready endpoints of a headless Service. Empty for other Services, whose clients do not need
/// them.
pub(crate) fn endpoints(slice: &EndpointSlice) -> Vec<ExportedEndpoint> {
    if !slice.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(HEADLESS)) {
        return Vec::new();
    }
    let is_ready = |endpoint: &&Endpoint| {
        endpoint.conditions.as_ref().and_then(|conditions| conditions.ready) != Some(false)
    };
    let ready = slice.endpoints.iter().filter(is_ready);
    let endpoint = |endpoint: &Endpoint| ExportedEndpoint {
        hostname: endpoint.hostname.clone(),
        addresses: endpoint.addresses.iter().filter_map(|address| address.parse().ok()).collect(),
    };
    ready.map(endpoint).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_description_round_trips() {
        let spec = json!({
            "clusterIP": "None", "sessionAffinity": "ClientIP",
            "sessionAffinityConfig": { "clientIP": { "timeoutSeconds": 10 } },
            "ports": [{ "name": "db", "port": 5432, "appProtocol": "postgres" }],
            "ipFamilies": ["IPv4"], "trafficDistribution": "PreferClose",
        });
        let service: Service =
            serde_json::from_value(json!({ "metadata": {}, "spec": spec })).unwrap();
        let metadata =
            serde_json::from_value(json!({ "creationTimestamp": "1970-01-02T00:00:00Z" })).unwrap();
        let export = ExportMetadata::of(
            &metadata,
            &json!({ "spec": { "exportedLabels": { "team": "a" } } }),
        );
        let slice: EndpointSlice = serde_json::from_value(json!({
            "metadata": { "labels": { "service.kubernetes.io/headless": "" } },
            "addressType": "IPv4",
            "endpoints": [
                { "addresses": ["10.0.0.7"], "hostname": "db-0", "conditions": { "ready": true } },
                { "addresses": ["10.0.0.8"], "conditions": { "ready": false } },
            ],
        }))
        .unwrap();
        let reported =
            ExportedService::of(&service).with_export(&export, endpoints(&slice).into_iter());
        assert_eq!(
            (reported.since, reported.headless, reported.endpoints.len()),
            (86_400, true, 1)
        );
        let text = serde_json::to_value(&reported).unwrap();
        assert_eq!(
            text["ports"][0],
            json!({ "name": "db", "protocol": "TCP", "appProtocol": "postgres", "port": 5432 })
        );
        assert_eq!(serde_json::from_value::<ExportedService>(text).unwrap(), reported);
        // Other releases may send more or fewer fields.
        let other =
            serde_json::from_value::<ExportedService>(json!({ "since": 7, "colour": "blue" }))
                .unwrap();
        assert_eq!(other.since, 7);
    }
}
