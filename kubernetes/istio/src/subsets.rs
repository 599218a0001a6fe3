//! Finds or generates the Service for a subset of a DestinationRule.

use crate::ConversionContext;
use crate::document::{ConvertedDocument, SERVICE};
use crate::inventory::LabelMap;
use causeway_model::ServiceName;
use serde_json::{Map, Value};

/// What a generated Service inherits. Addresses and node ports belong to the original.
const SPEC_FIELDS: [&str; 4] =
    ["ipFamilies", "ipFamilyPolicy", "publishNotReadyAddresses", "sessionAffinity"];
const PORT_FIELDS: [&str; 5] = ["name", "port", "targetPort", "protocol", "appProtocol"];

/// The Service for `subset` of `service`, and whether this call has generated it.
pub(crate) fn subset_service(
    service: &ServiceName,
    subset: &str,
    context: &ConversionContext<'_>,
) -> Result<(ServiceName, bool), String> {
    let Some(labels) = context.destinations.labels(service, subset) else {
        return Err(format!(
            "no DestinationRule in the files defines this subset of {service}: add it"
        ));
    };
    if labels.is_empty() {
        return Ok((service.clone(), false));
    }
    let known = context.inventory.services.get(service);
    let namespace = service.namespace();
    let Some((selector, original)) = known.and_then(|known| Some((known.selector?, known.spec)))
    else {
        return Err(format!(
            "each subset needs its own Service: add the Services to the files (kubectl -n \
             {namespace} get services -o yaml)"
        ));
    };
    if let Some(&existing) = context.inventory.subset_services(service, labels).first() {
        return Ok((existing.clone(), false));
    }
    if labels.iter().any(|(key, value)| selector.get(key).is_some_and(|own| own != value)) {
        return Err(format!("the selector of {service} excludes these pods: correct the labels"));
    }
    let spec = subset_spec(original, selector.clone().into_iter().chain(labels.clone()).collect());
    let name = format!("{}-{subset}", service.service());
    generate(ConvertedDocument::new(SERVICE, &name, namespace.as_str(), spec), context)
}

fn generate(
    document: ConvertedDocument,
    context: &ConversionContext<'_>,
) -> Result<(ServiceName, bool), String> {
    let ConvertedDocument { name, namespace, spec, .. } = &document;
    let by_hand = format!("with the selector {}, and add it to the files", spec["selector"]);
    if !context.settings.is_for_kubernetes {
        return Err(format!(
            "each subset needs its own Service, and this one has none: use -o kubernetes, or \
             create {name} {by_hand}"
        ));
    }
    let taken = || format!("the name {name} is not available: create another Service {by_hand}");
    let service: ServiceName = format!("{name}.{namespace}").parse().map_err(|_| taken())?;
    let mut generated = context.generated.borrow_mut();
    match generated.get(&service) {
        Some(earlier) if *earlier == document => Ok((service, false)),
        None if !context.inventory.services.contains_key(&service) => {
            generated.insert(service.clone(), document);
            Ok((service, true))
        }
        _ => Err(taken()),
    }
}

fn subset_spec(original: &Value, selector: LabelMap) -> Value {
    let ports = original["ports"].as_array().into_iter().flatten();
    let mut spec = copy_fields(original, &SPEC_FIELDS);
    spec["selector"] = selector.into();
    spec["ports"] = ports.map(|port| copy_fields(port, &PORT_FIELDS)).collect();
    // the clients of a headless Service use the pods' ports
    if original["clusterIP"] == "None" {
        spec["clusterIP"] = "None".into();
    }
    spec
}

fn copy_fields(object: &Value, names: &[&str]) -> Value {
    let field = |name: &&str| Some(((*name).to_owned(), object.get(name)?.clone()));
    names.iter().filter_map(field).collect::<Map<_, _>>().into()
}

#[cfg(test)]
mod tests {
    use crate::{Conversion, FindingEffect, IstioSettings, convert};
    use serde_json::{Value, json};

    fn object(version: &str, kind: &str, name: &str, spec: &Value) -> Value {
        json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name }, "spec": spec })
    }

    /// Converts two rules to the subset `v1` of `web`, which also has an unused subset.
    fn converted(labels: &Value, others: &[Value]) -> Conversion {
        let route = json!([{ "destination": { "host": "web", "subset": "v1" } }]);
        let first = json!({ "match": [{ "uri": { "exact": "/a" } }], "route": route });
        let rules = json!([first, { "route": route }]);
        let subsets =
            json!([{ "name": "v1", "labels": labels }, { "name": "v2", "labels": { "v": "2" } }]);
        let service = json!({
            "type": "NodePort", "clusterIP": "10.0.0.1", "selector": { "app": "web" },
            "ports": [{ "name": "http", "port": 80, "targetPort": "app", "nodePort": 30080 }],
        });
        let istio = |kind, spec| object("networking.istio.io/v1", kind, "web", &spec);
        let manifests = [
            istio("VirtualService", json!({ "hosts": ["web"], "http": rules })),
            istio("DestinationRule", json!({ "host": "web", "subsets": subsets })),
            object("v1", "Service", "web", &service),
        ];
        let settings = IstioSettings { is_for_kubernetes: true, ..IstioSettings::default() };
        convert(&[&manifests, others].concat(), &settings)
    }

    #[test]
    fn a_used_subset_gets_one_service_that_is_not_exposed() {
        let Conversion { documents, findings, .. } = converted(&json!({ "v": "1" }), &[]);
        let [service, route] = &documents[..] else { panic!("{documents:?} {findings:?}") };
        let expected = json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": { "name": "web-v1", "namespace": "default" },
            "spec": {
                "selector": { "app": "web", "v": "1" },
                "ports": [{ "name": "http", "port": 80, "targetPort": "app" }],
            },
        });
        assert_eq!(service.to_object(), expected);
        assert_eq!(route.spec["rules"][0]["backendRefs"], json!([{ "name": "web-v1.default" }]));
        assert_eq!(
            findings.iter().map(|finding| finding.effect).collect::<Vec<_>>(),
            [FindingEffect::Note]
        );
    }

    #[test]
    fn other_services_and_their_pods_are_left_alone() {
        let other = object("v1", "Service", "web-v1", &json!({ "selector": { "app": "other" } }));
        for (conversion, advice) in [
            (converted(&json!({ "v": "1" }), &[other]), "web-v1 is not available"),
            (converted(&json!({ "app": "other" }), &[]), "excludes these pods"),
        ] {
            assert_eq!(conversion.documents, []);
            assert!(conversion.findings[0].advice.contains(advice), "{conversion:?}");
        }
    }

    #[test]
    fn the_policy_of_a_service_also_protects_its_subsets() {
        let selector = json!({ "selector": { "app": "web", "v": "2" } });
        for target in [
            json!({ "selector": { "matchLabels": { "app": "web" } } }),
            json!({ "targetRefs": [{ "kind": "Service", "name": "web" }] }),
        ] {
            let others = [
                object("security.istio.io/v1", "AuthorizationPolicy", "nobody", &target),
                object("v1", "Service", "web-v2", &selector),
            ];
            let documents = converted(&json!({ "v": "1" }), &others).documents;
            let mut protected: Vec<_> =
                documents.iter().filter_map(|document| document.spec["service"].as_str()).collect();
            protected.sort_unstable();
            assert_eq!(protected, ["web-v1.default", "web-v2.default", "web.default"], "{target}");
        }
    }
}
