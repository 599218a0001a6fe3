//! Converts DestinationRules. Limits and session affinity go into route rules; subsets map to
//! Services.

mod outliers;

use crate::document::ConvertedDocument;
use crate::duration::span;
use crate::fields::UnreadFields;
use crate::finding::{ConversionFinding, ObjectFindings, validation_error};
use crate::inventory::{LabelMap, ManifestInventory};
use crate::mesh_config::{DESTINATION_RULE_EXPORT, export_to};
use crate::object::ManifestObject;
use causeway_model::ServiceName;
use causeway_model::route::RouteRule;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The largest limit that a route accepts.
const MAX_LIMIT: u64 = 1_000_000;

/// The fields of a route rule for limits, sessions and outliers.
pub(crate) type TrafficPolicy = Map<String, Value>;

/// The DestinationRules, by service.
#[derive(Debug, Default)]
pub(crate) struct DestinationRules(BTreeMap<ServiceName, DestinationRule>);

/// The DestinationRule of one service.
#[derive(Debug)]
struct DestinationRule {
    name: String,
    policy: TrafficPolicy,
    subsets: BTreeMap<String, (LabelMap, TrafficPolicy)>,
}

impl DestinationRules {
    /// Reads the DestinationRules among `objects`.
    pub(crate) fn read(
        objects: &[ManifestObject<'_>],
        inventory: &ManifestInventory<'_>,
        mesh: &Value,
        findings: &mut Vec<ConversionFinding>,
    ) -> Self {
        let mut all = Self::default();
        for object in
            objects.iter().filter(|object| object.is("networking.istio.io", "DestinationRule"))
        {
            let mut found = ObjectFindings::of(object);
            if let Some((host, destination)) = destination(object, inventory, mesh, &mut found) {
                all.add(host, destination, object, &mut found);
            }
            findings.extend(found.list);
        }
        all
    }

    /// With several rules for one service, Istio merges the subsets and uses the first rule's
    /// policy.
    fn add(
        &mut self,
        host: ServiceName,
        new: DestinationRule,
        object: &ManifestObject<'_>,
        findings: &mut ObjectFindings<'_>,
    ) {
        let Some(known) = self.0.get_mut(&host) else {
            self.0.insert(host, new);
            return;
        };
        if !new.policy.is_empty() {
            let value = &object.spec()["trafficPolicy"];
            let advice = format!(
                "{} has the same host and takes precedence: move these settings there",
                known.name
            );
            findings.leave_out("spec.trafficPolicy", value, advice);
        }
        known.subsets.extend(new.subsets);
    }

    /// The traffic policy for route rules that lead to `service` or one of its subsets.
    pub(crate) fn policy(&self, service: &ServiceName, subset: Option<&str>) -> TrafficPolicy {
        let Some(destination) = self.0.get(service) else { return TrafficPolicy::new() };
        let own =
            subset.and_then(|subset| destination.subsets.get(subset)).map(|(_, policy)| policy);
        own.unwrap_or(&destination.policy).clone()
    }

    /// The labels of a subset.
    pub(crate) fn labels(&self, service: &ServiceName, subset: &str) -> Option<&LabelMap> {
        self.0.get(service)?.subsets.get(subset).map(|(labels, _)| labels)
    }

    /// The labels of each subset of `service`.
    pub(crate) fn subsets(&self, service: &ServiceName) -> impl Iterator<Item = &LabelMap> {
        self.0
            .get(service)
            .into_iter()
            .flat_map(|rule| rule.subsets.values())
            .map(|(labels, _)| labels)
    }

    /// Builds routes for the services that have a traffic policy but are not in `routed`.
    pub(crate) fn documents(&self, routed: &BTreeSet<ServiceName>) -> Vec<ConvertedDocument> {
        let alone =
            self.0.iter().filter(|(host, one)| !one.policy.is_empty() && !routed.contains(*host));
        let document = |(host, destination): (&ServiceName, &DestinationRule)| {
            let spec = json!({ "parentRefs": [{ "name": host }], "rules": [destination.policy] });
            ConvertedDocument::new("Route", &destination.name, host.namespace().as_str(), spec)
        };
        alone.map(document).collect()
    }
}

fn destination(
    object: &ManifestObject<'_>,
    inventory: &ManifestInventory<'_>,
    mesh: &Value,
    findings: &mut ObjectFindings<'_>,
) -> Option<(ServiceName, DestinationRule)> {
    let mut spec = UnreadFields::new(object.spec(), "spec", findings);
    let host = spec.text("host", findings).unwrap_or_default();
    let service = inventory.resolve_host(host, object.namespace);
    let http2 = service
        .as_ref()
        .and_then(|name| inventory.services.get(name))
        .is_some_and(|known| known.is_http2);
    let given = spec.fields("trafficPolicy", findings);
    let policy = given.map(|fields| traffic_policy(fields, http2, findings)).unwrap_or_default();
    let mut subsets = BTreeMap::new();
    for (path, subset) in spec.items("subsets", findings) {
        let mut subset = UnreadFields::new(subset, &path, findings);
        let name = subset.text("name", findings).unwrap_or_default().to_owned();
        let labels = subset.take("labels").and_then(Value::as_object).cloned().unwrap_or_default();
        let mut own = policy.clone();
        if let Some(fields) = subset.fields("trafficPolicy", findings) {
            own.extend(traffic_policy(fields, http2, findings));
        }
        subset.refuse_rest("unknown field", findings);
        subsets.insert(name, (labels, own));
    }
    let advice = "routes apply to all clients in the cluster";
    if let Some(visible) = export_to(&mut spec, &mesh[DESTINATION_RULE_EXPORT], findings) {
        findings.leave_out("spec.exportTo", &visible, advice);
    }
    if let Some(selector) = spec.take("workloadSelector") {
        findings.leave_out("spec.workloadSelector", selector, advice);
    }
    spec.refuse_rest("unknown field", findings);
    if service.is_none() && !(policy.is_empty() && subsets.is_empty()) {
        let advice = "routes apply to individual mesh services: write a DestinationRule for each";
        findings.refuse("spec.host", &host, advice);
    }
    if findings.is_refused() {
        return None;
    }
    let destination = DestinationRule { name: object.name.to_owned(), policy, subsets };
    service.map(|service| (service, destination))
}

fn traffic_policy(
    mut fields: UnreadFields<'_>,
    http2: bool,
    findings: &mut ObjectFindings<'_>,
) -> TrafficPolicy {
    let mut policy = TrafficPolicy::new();
    if let Some(pool) = fields.fields("connectionPool", findings) {
        policy.extend(
            limits(pool, http2, findings).map(|limits| ("circuitBreaker".to_owned(), limits)),
        );
    }
    if let Some(balancer) = fields.fields("loadBalancer", findings) {
        policy.extend(affinity(balancer, findings));
    }
    if let Some(outliers) = fields.fields("outlierDetection", findings) {
        policy.extend(
            outliers::convert(outliers, findings)
                .map(|detection| ("outlierDetection".to_owned(), detection)),
        );
    }
    if let Some(mut tls) = fields.fields("tls", findings) {
        match tls.take("mode") {
            Some(Value::String(mode)) if mode == "ISTIO_MUTUAL" => {}
            Some(mode) if *mode == "DISABLE" => {
                findings.note(&tls.path_of("mode"), mode, "the mesh always uses mutual TLS");
            }
            mode => {
                let advice =
                    "the mesh does not originate TLS to servers: let the application do it";
                findings.leave_out(&tls.path_of("mode"), mode.unwrap_or(&Value::Null), advice);
            }
        }
        tls.leave_out_rest("the gateways issue the mesh's certificates", findings);
    }
    for (name, path, value) in fields.rest() {
        let advice = match name {
            "portLevelSettings" => {
                "write a Route for the port (parentRefs[].port) with these settings"
            }
            "retryBudget" => "set retry.budget in the route's rules",
            _ => "Causeway has no equivalent",
        };
        findings.leave_out(&path, value, advice);
    }
    policy
}

/// Converts connection pool limits to circuit breaker limits. An HTTP/1.1 connection handles one
/// request at a time.
fn limits(
    mut pool: UnreadFields<'_>,
    http2: bool,
    findings: &mut ObjectFindings<'_>,
) -> Option<Value> {
    let mut tcp = pool.fields("tcp", findings);
    let mut http = pool.fields("http", findings);
    let connections = limit(&mut tcp, "maxConnections", findings);
    let requests = limit(&mut http, "http2MaxRequests", findings);
    let pending = limit(&mut http, "http1MaxPendingRequests", findings);
    for (name, path, value) in [tcp, http].into_iter().flatten().flat_map(UnreadFields::rest) {
        match name {
            "connectTimeout" => {
                findings.leave_out(
                    &path,
                    value,
                    "set the route's timeouts.backendRequest, which limits each attempt",
                );
            }
            "maxRetries" => findings.leave_out(&path, value, "set the route's retry.budget"),
            _ => findings.note(
                &path,
                value,
                "sidecars manage the connections between them automatically",
            ),
        }
    }
    pool.refuse_rest("unknown field", findings);

    let mut breaker = Map::new();
    if let Some(connections) = connections {
        breaker.insert("maxConnections".to_owned(), connections.into());
    }
    match (connections, requests) {
        // Further requests wait for a free connection, up to the pending limit.
        (Some(connections), requests)
            if !http2 && requests.is_none_or(|requests| connections < requests) =>
        {
            breaker.insert("maxRequests".to_owned(), connections.into());
            breaker.insert("maxPendingRequests".to_owned(), pending.unwrap_or(MAX_LIMIT).into());
        }
        (_, Some(requests)) => drop(breaker.insert("maxRequests".to_owned(), requests.into())),
        (_, None) => {}
    }
    (!breaker.is_empty()).then_some(Value::Object(breaker))
}

/// Reads a limit. Zero and values above [`MAX_LIMIT`] mean no limit.
fn limit(
    fields: &mut Option<UnreadFields<'_>>,
    name: &str,
    findings: &mut ObjectFindings<'_>,
) -> Option<u64> {
    fields.as_mut()?.number(name, findings).filter(|number| (1..=MAX_LIMIT).contains(number))
}

/// Converts the load balancer's consistent hashing to session affinity.
fn affinity(
    mut balancer: UnreadFields<'_>,
    findings: &mut ObjectFindings<'_>,
) -> Option<(String, Value)> {
    if let Some(simple) = balancer.take("simple") {
        let path = balancer.path_of("simple");
        match simple.as_str() {
            Some("LEAST_REQUEST" | "LEAST_CONN" | "UNSPECIFIED") => {}
            Some("ROUND_ROBIN" | "RANDOM") => {
                findings.note(
                    &path,
                    simple,
                    "sidecars prefer endpoints that are nearby and respond quickly",
                );
            }
            _ => findings.leave_out(&path, simple, "Causeway has no equivalent"),
        }
    }
    let hash = balancer.fields("consistentHash", findings);
    balancer.leave_out_rest(
        "sidecars prefer the nearest endpoints; the distribution is not configurable",
        findings,
    );
    let mut hash = hash?;
    let session = if let Some(header) = hash.text("httpHeaderName", findings) {
        Some(json!({ "header": header }))
    } else if let Some(mut cookie) = hash.fields("httpCookie", findings) {
        let name = cookie.text("name", findings).unwrap_or_default();
        // With a lifetime, even of 0, Istio sets the cookie.
        let is_set = cookie.clone().take("ttl").is_some();
        let mut session =
            if is_set { json!({ "sessionName": name }) } else { json!({ "cookie": name }) };
        if let Some(lifetime) = span(&mut cookie, "ttl", findings) {
            session["absoluteTimeout"] = json!(lifetime);
            session["cookieConfig"]["lifetimeType"] = "Permanent".into();
        }
        for (_, path, value) in cookie.rest().filter(|(_, _, value)| **value != "/") {
            findings.leave_out(&path, value, "the attributes of the cookie are fixed");
        }
        Some(session)
    } else {
        hash.flag("useSourceIp", findings).then(|| json!("source"))
    };
    let path = hash.path().to_owned();
    hash.leave_out_rest("Causeway has no equivalent", findings);
    let session = session?;
    let field = session.get("sessionName").map_or("sessionAffinity", |_| "sessionPersistence");
    if let Some(mistake) = validation_error::<RouteRule>(&json!({ field: session })) {
        findings.refuse(&path, &session, mistake);
    }
    Some((field.to_owned(), session))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::FindingEffect;
    use crate::{IstioSettings, convert};

    /// Converts a DestinationRule with this traffic policy. Returns the route rule and the
    /// findings.
    fn converted(policy: &Value) -> (Value, Vec<(String, FindingEffect)>) {
        let object = json!({
            "apiVersion": "networking.istio.io/v1", "kind": "DestinationRule",
            "metadata": { "name": "orders" },
            "spec": { "host": "orders", "trafficPolicy": policy },
        });
        let conversion = convert(&[object], &IstioSettings::default());
        let rule = conversion.documents.first().map(|document| document.spec["rules"][0].clone());
        let printed = conversion.findings.into_iter().map(|finding| (finding.path, finding.effect));
        (rule.unwrap_or_default(), printed.collect())
    }

    #[test]
    fn connection_limits_become_request_limits() {
        let rows = [
            (
                json!({ "tcp": { "maxConnections": 1 }, "http": { "http1MaxPendingRequests": 2 } }),
                json!({ "maxConnections": 1, "maxRequests": 1, "maxPendingRequests": 2 }),
            ),
            (
                json!({ "tcp": { "maxConnections": 100 } }),
                json!({
                    "maxConnections": 100, "maxRequests": 100, "maxPendingRequests": MAX_LIMIT
                }),
            ),
            (
                json!({ "tcp": { "maxConnections": 100 }, "http": { "http2MaxRequests": 10 } }),
                json!({ "maxConnections": 100, "maxRequests": 10 }),
            ),
            (json!({ "http": { "http2MaxRequests": 10 } }), json!({ "maxRequests": 10 })),
        ];
        for (pool, expected) in rows {
            let (rule, printed) = converted(&json!({ "connectionPool": pool }));
            assert_eq!((&rule["circuitBreaker"], printed.len()), (&expected, 0), "{pool}");
            assert_eq!(validation_error::<RouteRule>(&rule), None);
        }
        assert_eq!(
            converted(&json!({ "connectionPool": { "http": { "http1MaxPendingRequests": 1 } } })).0,
            json!(null)
        );
    }

    #[test]
    fn session_affinity_uses_a_header_a_cookie_or_the_source() {
        let session =
            |hash: Value| converted(&json!({ "loadBalancer": { "consistentHash": hash } }));
        assert_eq!(
            session(json!({ "httpHeaderName": "x-user" })).0["sessionAffinity"],
            json!({ "header": "x-user" })
        );
        assert_eq!(session(json!({ "useSourceIp": true })).0["sessionAffinity"], "source");
        let (rule, printed) = session(json!({ "httpCookie": { "name": "user", "ttl": "0s" } }));
        assert_eq!(
            (&rule["sessionPersistence"], printed),
            (&json!({ "sessionName": "user" }), vec![])
        );
        let (rule, _) = session(json!({ "httpCookie": { "name": "user" } }));
        assert_eq!(rule["sessionAffinity"], json!({ "cookie": "user" }));
    }

    #[test]
    fn unsupported_fields_are_reported() {
        let policy = json!({
            "tls": { "mode": "ISTIO_MUTUAL" },
            "loadBalancer": { "simple": "LEAST_REQUEST" },
            "outlierDetection": { "consecutive5xxErrors": 5 },
            "connectionPool": {
                "tcp": { "connectTimeout": "30ms", "maxConnections": 5 },
                "http": { "maxRequestsPerConnection": 1 }
            },
        });
        let expected = [
            (
                "spec.trafficPolicy.connectionPool.tcp.connectTimeout".to_owned(),
                FindingEffect::LeftOut,
            ),
            (
                "spec.trafficPolicy.connectionPool.http.maxRequestsPerConnection".to_owned(),
                FindingEffect::Note,
            ),
        ];
        assert_eq!(converted(&policy).1, expected);
    }
}
