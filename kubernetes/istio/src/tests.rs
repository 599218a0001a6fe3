//! Manifests as a whole: conversion, findings and document names.

mod edges;

use super::*;
use serde_json::json;

fn virtual_service(name: &str, namespace: &str, host: &str) -> Value {
    json!({
        "apiVersion": "networking.istio.io/v1", "kind": "VirtualService",
        "metadata": { "name": name, "namespace": namespace },
        "spec": { "hosts": [host], "http": [{ "route": [{ "destination": { "host": host } }] }] },
    })
}

#[test]
fn documents_have_the_names_of_their_objects() {
    let rows = [
        (virtual_service("orders", "shop", "orders"), "orders.shop"),
        // This route targets a service in another namespace.
        (virtual_service("orders", "istio-system", "pay.shop.svc.cluster.local"), "orders-2.shop"),
        (virtual_service("a.b", "shop", "web.shop"), "a-b.shop"),
    ];
    let manifests = rows.each_ref().map(|(manifest, _)| manifest.clone());
    let conversion = convert(&manifests, &IstioSettings::default());
    assert_eq!((conversion.objects, conversion.findings.len()), (3, 0));
    for (document, (_, name)) in conversion.documents.iter().zip(rows) {
        assert_eq!(document.to_document()["metadata"], json!({ "name": name }));
    }
    let object = conversion.documents[1].to_object();
    assert_eq!(object["apiVersion"], "causeway.mesh/v1");
    assert_eq!(object["metadata"], json!({ "name": "orders-2", "namespace": "shop" }));
}

#[test]
fn findings_name_their_object_and_field() {
    let items = [virtual_service("a", "shop", "a"), virtual_service("b", "shop", "www.b.org")];
    let conversion = convert(&items, &IstioSettings::default());
    assert_eq!((conversion.documents.len(), conversion.objects), (1, 2));
    let finding = &conversion.findings[0];
    assert_eq!((finding.index, finding.path.as_str()), (1, "spec.hosts[0]"));
    assert!(
        finding
            .to_string()
            .starts_with("VirtualService shop/b: spec.hosts[0] \"www.b.org\": left out: "),
        "{finding}"
    );
    assert_eq!(
        conversion.findings.last().map(|finding| finding.effect),
        Some(FindingEffect::Refused)
    );
}

#[test]
fn every_istio_object_is_converted_or_reported() {
    for kind in [
        "PeerAuthentication",
        "Gateway",
        "ServiceEntry",
        "Sidecar",
        "EnvoyFilter",
        "RequestAuthentication",
    ] {
        let group = if kind.ends_with("Authentication") { "security" } else { "networking" };
        let spec = json!({ "jwtRules": [{ "issuer": "a", "jwks": "{}" }] });
        let object = json!({
            "apiVersion": format!("{group}.istio.io/v1"), "kind": kind, "metadata": { "name": "a" },
            "spec": spec
        });
        let findings = convert(&[object], &IstioSettings::default()).findings;
        assert!(findings.iter().any(|finding| finding.effect == FindingEffect::Refused), "{kind}");
    }
    // Malformed objects are reported too.
    for spec in [json!(null), json!([]), json!({ "hosts": 5, "host": 5, "rules": 5, "http": [5] })]
    {
        for (group, kind) in [
            ("networking", "VirtualService"),
            ("networking", "DestinationRule"),
            ("security", "AuthorizationPolicy"),
        ] {
            let object = json!({
                "apiVersion": format!("{group}.istio.io/v1beta1"), "kind": kind, "metadata": {},
                "spec": spec
            });
            let conversion = convert(&[object], &IstioSettings::default());
            let reported =
                !conversion.findings.is_empty() || kind != "VirtualService" && spec.is_null();
            assert!(reported, "{kind} {spec}: {conversion:?}");
        }
    }
}

#[test]
fn misspelled_and_missing_fields_are_reported() {
    let mut route = virtual_service("a", "", "a");
    let rule = &mut route["spec"]["http"][0];
    rule["mirror"] = json!({ "host": "b" });
    rule["mirrorPercentage"] = json!({ "valeu": 5 });
    rule["mirrors"] = json!([{ "percentage": { "valeu": 5 } }]);
    let issuers = json!({
        "apiVersion": "security.istio.io/v1", "kind": "RequestAuthentication",
        "metadata": { "name": "a" }, "spec": { "selecter": {} },
    });
    let findings = convert(&[route, issuers], &IstioSettings::default()).findings;
    for path in ["mirrorPercentage.valeu", "percentage.valeu", "[0].destination", "selecter"] {
        assert!(findings.iter().any(|one| one.path.contains(path)), "{path}: {findings:?}");
    }
    assert_eq!(findings[0].name, "default/a");
}
