//! Selects the annotations of the old gateway's Service that the new load balancer gets.

use crate::finding::ObjectFindings;
use crate::inventory::LabelMap;
use serde_json::Value;

/// The limit for `infrastructure.annotations` that all releases of the Gateway API accept.
const MAX_ANNOTATIONS: usize = 8;

/// Parts of keys that would take over the release or the DNS records.
const OWNERS: &[&str] = &["kubectl.", "helm.sh", "argoproj.io", "external-dns"];

/// Endings of keys, in lowercase, that claim one address or load balancer.
const CLAIMS: &[&str] = &[
    "-addresses",
    "/ips",
    "dns-label-name",
    "eip-allocations",
    "elb.id",
    "hetzner.cloud/name",
    "lb-ipam-ips",
    "load-balancer-id",
    "load-balancer-ip",
    "load-balancer-ipv4",
    "load-balancer-ipv6",
    "load-balancer-name",
    "loadbalancer-id",
    "loadbalancer-name",
    "loadbalancerips",
    "pip-name",
    "pip-name-ipv6",
    "pip-prefix-id",
];

/// The annotations to copy from `service`. An internal load balancer must stay internal, so
/// unknown ones are kept.
pub(super) fn copied(service: &Value, findings: &mut ObjectFindings<'_>) -> LabelMap {
    let mut all = service["metadata"]["annotations"].as_object().cloned().unwrap_or_default();
    all.retain(|key, _| !OWNERS.iter().any(|owner| key.contains(owner)));
    all.retain(|key, value| {
        let Some(advice) = conflict(key, value.as_str().unwrap_or_default()) else { return true };
        findings.leave_out(
            "spec.selector",
            key,
            format!("this annotation of its Service {advice}"),
        );
        false
    });
    let keys = Vec::from_iter(all.keys());
    if keys.len() > MAX_ANNOTATIONS {
        let advice = format!(
            "a Gateway passes at most {MAX_ANNOTATIONS} annotations to its load balancer: remove \
             the others from its Service in the files"
        );
        findings.refuse("spec.selector", &keys, advice);
    } else if !keys.is_empty() {
        let note = "these annotations of its Service were copied: check that they suit a second \
            load balancer";
        findings.note("spec.selector", &keys, note);
    }
    all
}

/// Why the new load balancer cannot have this annotation.
fn conflict(key: &str, value: &str) -> Option<&'static str> {
    let key = key.to_ascii_lowercase();
    let value = value.to_ascii_lowercase();
    let is_on = !["false", "none", ""].contains(&&*value);
    if CLAIMS.iter().any(|claim| key.ends_with(claim)) {
        Some("claims the old address or load balancer: set a new one in infrastructure.annotations")
    } else if key.replace('-', "").contains("proxyprotocol") && is_on
        || value.contains("proxy_protocol_v2.enabled=true")
    {
        Some(
            "turns on the PROXY protocol: enable that in ingress.config, then add it to \
             infrastructure.annotations",
        )
    } else {
        None
    }
}
