//! Gateways, egress, PeerAuthentications and CUSTOM actions. `tests/kubernetes` checks the effect.

use crate::{Conversion, FindingEffect, IstioSettings, convert};
use serde_json::{Value, json};

/// Converts objects that are written as `KIND NAMESPACE SPEC`, all with the name `a`.
fn converted(objects: &[&str]) -> Conversion {
    converted_with(objects, |_| {})
}

/// The same, after a `change` to the last object.
fn converted_with(objects: &[&str], change: impl FnOnce(&mut Value)) -> Conversion {
    let object = |text: &&str| {
        let [kind, namespace, spec] = text.splitn(3, ' ').collect::<Vec<_>>()[..] else {
            panic!("{text}")
        };
        let version = match kind {
            "Service" | "Deployment" => "v1",
            "IstioOperator" => "install.istio.io/v1alpha1",
            _ if kind.contains("Auth") => "security.istio.io/v1",
            _ => "networking.istio.io/v1",
        };
        let metadata = json!({ "name": "a", "namespace": namespace });
        json!({ "apiVersion": version, "kind": kind, "metadata": metadata, "spec": yaml(spec) })
    };
    let settings = IstioSettings { is_for_kubernetes: true, ..IstioSettings::default() };
    let mut all = Vec::from_iter(objects.iter().map(object));
    change(all.last_mut().unwrap());
    convert(&all, &settings)
}

/// The kind and path of each finding that is not a note.
fn losses(conversion: &Conversion) -> Vec<String> {
    let all = conversion.findings.iter().filter(|finding| finding.effect != FindingEffect::Note);
    all.map(|finding| format!("{} {}", finding.kind, finding.path)).collect()
}

fn yaml(text: &str) -> Value {
    serde_saphyr::from_str(text).unwrap()
}

/// The objects that a conversion without losses has.
#[track_caller]
fn complete(objects: &[&str]) -> Vec<Value> {
    let Conversion { documents, findings, .. } = converted(objects);
    assert!(findings.iter().all(|finding| finding.effect == FindingEffect::Note), "{findings:#?}");
    documents.iter().map(crate::ConvertedDocument::to_object).collect()
}

const GATEWAY: &str = "Gateway edge { selector: { istio: ingress }, servers: [{ hosts: ['shop/*'], \
    port: { number: 8443, protocol: HTTPS }, tls: { mode: SIMPLE, credentialName: tls } }] }";
const ROUTE: &str = "VirtualService shop { hosts: [a.example.test], gateways: [edge/a], \
    http: [{ route: [{ destination: { host: b.bank, port: { number: 80 } } }] }] }";
const WEB: &str = "Deployment shop { template: { metadata: { labels: { app: web } }, \
    spec: { serviceAccountName: web } } }";

#[test]
fn a_gateway_keeps_the_port_type_and_secrets_of_its_pods() {
    let service =
        "Service gw { selector: { istio: ingress }, ports: [{ port: 443, targetPort: 8443 }] }";
    let all = complete(&[GATEWAY, ROUTE, service]);
    let places = Value::from_iter(
        all.iter().map(|object| json!([object["kind"], object["metadata"]["namespace"]])),
    );
    assert_eq!(
        places,
        yaml("[[Gateway, edge], [ReferenceGrant, gw], [ReferenceGrant, bank], [HTTPRoute, shop]]")
    );
    assert_eq!(all[0]["spec"]["listeners"][0]["port"], 443);
    assert_eq!(all[0]["metadata"]["annotations"]["causeway.mesh/service-type"], "ClusterIP");
    // The server accepts routes only from shop.
    assert!(
        converted(&[GATEWAY, &ROUTE.replace("shop", "x")])
            .documents
            .iter()
            .all(|document| document.kind != "HTTPRoute")
    );
}

#[test]
fn a_gateway_that_would_be_more_open_is_not_converted() {
    for (gateway, other) in [
        (&*GATEWAY.replace("SIMPLE", "MUTUAL"), WEB),
        (&GATEWAY.replace("ingress", "egressgateway"), WEB),
        (GATEWAY, "AuthorizationPolicy istio-system { selector: { matchLabels: { app: gw } } }"),
        (GATEWAY, "Service gw { selector: { istio: ingress }, loadBalancerSourceRanges: [a] }"),
        (GATEWAY, "Service gw { selector: { istio: ingress }, loadBalancerClass: internal }"),
    ] {
        assert_eq!(converted(&[gateway, other, ROUTE]).documents, [], "{gateway} {other}");
    }
}

#[test]
fn rules_that_favor_the_new_identity_are_reported() {
    let pods = "Deployment gw { template: { metadata: { labels: { istio: ingress } }, \
        spec: { serviceAccountName: old } } }";
    // whether it is reported with the old pods in the files, and without them
    for (action, source, expected) in [
        ("ALLOW", "namespaces: [edge]", [true, true]),
        ("ALLOW", "principals: ['*-causeway']", [true, true]),
        ("ALLOW", "namespaces: [edge, gw]", [false, true]),
        ("ALLOW", "principals: ['*']", [false, false]),
        ("ALLOW", "principals: [cluster.local/ns/edge/sa/web]", [false, false]),
        ("DENY", "principals: [cluster.local/ns/gw/sa/old]", [true, true]),
        ("DENY", "namespaces: ['g*']", [true, true]),
        ("DENY", "notNamespaces: [edge]", [true, true]),
        ("DENY", "namespaces: [other]", [false, true]),
        ("DENY", "namespaces: [edge, gw]", [false, false]),
    ] {
        let policy = format!(
            "AuthorizationPolicy bank {{ action: {action}, \
             rules: [{{ from: [{{ source: {{ {source} }} }}] }}] }}"
        );
        for (pods, is_reported) in [pods, WEB].into_iter().zip(expected) {
            let expected = Vec::from_iter(is_reported.then_some("AuthorizationPolicy spec.rules"));
            assert_eq!(losses(&converted(&[GATEWAY, ROUTE, pods, &policy])), expected, "{policy}");
        }
    }
}

#[test]
fn a_mesh_wide_policy_that_may_refuse_outside_clients_stops_a_gateway() {
    for (spec, is_converted) in [
        ("", false),
        ("action: DENY, rules: [{ to: [{ operation: { paths: [/admin/*] } }] }]", false),
        ("action: DENY, rules: [{ from: [{ source: { notNamespaces: [a] } }] }]", false),
        ("action: CUSTOM, provider: { name: opa }, rules: [{}]", false),
        ("rules: [{ from: [{ source: { principals: ['*'] } }] }]", false),
        ("action: DENY, rules: [{ from: [{ source: { namespaces: [a] } }] }]", true),
        ("rules: [{}]", true),
    ] {
        let all = converted(&[GATEWAY, &format!("AuthorizationPolicy istio-system {{ {spec} }}")]);
        assert_eq!(
            all.documents.iter().any(|document| document.kind == "Gateway"),
            is_converted,
            "{spec}"
        );
    }
}

#[test]
fn rules_match_the_port_of_the_server() {
    let service =
        "Service gw { selector: { istio: ingress }, ports: [{ port: 443, targetPort: 8443 }] }";
    let http = ROUTE.replace("http: [{", "http: [{ match: [{ port: 8443 }],");
    assert_eq!(complete(&[GATEWAY, &http, service]).last().unwrap()["kind"], "HTTPRoute");
    let gateway = GATEWAY.replace("SIMPLE, credentialName: tls", "PASSTHROUGH");
    let tls = http.replace("http: [{ match: [{", "tls: [{ match: [{ sniHosts: [a.example.test],");
    assert_eq!(complete(&[&gateway, &tls, service]).last().unwrap()["kind"], "TLSRoute");
}

#[test]
fn a_domain_of_a_gateway_is_not_a_service() {
    let route = ROUTE.replace("a.example.test", "books.com, reviews, a.bank");
    let all = complete(&[GATEWAY, &route.replace("edge/a", "edge/a, mesh"), "Service bank {}"]);
    let routes = all.iter().filter(|object| object["kind"] == "Route");
    assert_eq!(
        Vec::from_iter(routes.map(|route| &route["metadata"]["namespace"])),
        ["bank", "shop"]
    );
}

#[test]
fn annotations_that_do_not_suit_a_second_load_balancer_are_reported() {
    let with = |annotations: Value| {
        let objects = [GATEWAY, "Service gw { selector: { istio: ingress } }"];
        converted_with(&objects, |service| service["metadata"]["annotations"] = annotations)
    };
    let aws = |name: &str| format!("service.beta.kubernetes.io/aws-load-balancer-{name}");
    let kept = json!({ aws("scheme"): "internal", aws("ip-address-type"): "ipv4" });
    assert!(losses(&with(kept.clone())).is_empty());
    for (key, value) in [
        ("metallb.io/loadBalancerIPs".to_owned(), "192.0.2.1"),
        ("service.beta.kubernetes.io/azure-pip-name".to_owned(), "a"),
        (aws("eip-allocations"), "a"),
        (aws("name"), "a"),
        (aws("proxy-protocol"), "*"),
        (aws("target-group-attributes"), "proxy_protocol_v2.enabled=true"),
    ] {
        let mut annotations = kept.clone();
        annotations[&key] = value.into();
        let all = with(annotations);
        assert_eq!(losses(&all), ["Gateway spec.selector"], "{key}");
        assert_eq!(all.documents[0].spec["infrastructure"]["annotations"], kept);
    }
    assert_eq!(with((0..9).map(|n| (format!("a{n}"), "a")).collect()).documents, []);
}

#[test]
fn the_mesh_configuration_has_the_defaults_for_export() {
    let mesh = |text: &str| format!("IstioOperator istio-system {{ meshConfig: {{ {text} }} }}");
    let private = mesh("defaultServiceExportTo: ['.']");
    let all = complete(&[
        &private,
        "Sidecar istio-system { outboundTrafficPolicy: { mode: REGISTRY_ONLY } }",
        "ServiceEntry shop { hosts: [own.test], ports: [{ number: 443 }] }",
    ]);
    let allowing = all.iter().filter(|object| object.to_string().contains("own.test"));
    assert_eq!(Vec::from_iter(allowing.map(|object| &object["metadata"]["namespace"])), ["shop"]);

    let routes = mesh("defaultVirtualServiceExportTo: ['.']");
    let for_sidecars = ROUTE.replace("a.example.test", "a").replace("edge/a", "mesh");
    let rules = mesh("defaultDestinationRuleExportTo: ['.']");
    for (config, object, expected) in [
        (&routes, ROUTE, "VirtualService spec.exportTo"),
        (&routes, &for_sidecars, "VirtualService spec.exportTo"),
        (&rules, "DestinationRule shop { host: a }", "DestinationRule spec.exportTo"),
        (&routes, &private, "IstioOperator metadata.name"),
        (&mesh("rootNamespace: other"), WEB, "IstioOperator spec.meshConfig.rootNamespace"),
    ] {
        assert_eq!(losses(&converted(&[GATEWAY, config, object])), [expected]);
    }
}

#[test]
fn only_the_telemetry_filters_of_istio_are_not_a_loss() {
    for (object, name, expected) in [
        ("EnvoyFilter istio-system {}", "tcp-stats-filter-1.17", 0),
        ("EnvoyFilter istio-system {}", "check-token", 1),
        ("EnvoyFilter shop {}", "stats-filter-1.17", 1),
    ] {
        let all = converted_with(&[object], |filter| filter["metadata"]["name"] = name.into());
        assert_eq!(losses(&all).len(), expected, "{object} {name}");
    }
}

#[test]
fn many_rules_become_several_routes() {
    let rule =
        |n| format!("{{ match: [{{ uri: {{ exact: /{n} }} }}], redirect: {{ uri: /x }} }}, ");
    let rules = format!("http: [{}", String::from_iter((0..20).map(rule)));
    let all = complete(&[GATEWAY, &ROUTE.replace("http: [", &rules)]);
    let sizes = all.iter().filter_map(|object| Some(object["spec"]["rules"].as_array()?.len()));
    assert_eq!(Vec::from_iter(sizes), [16, 5]);
}

#[test]
fn each_workload_gets_the_entries_that_it_sees() {
    let entries = [
        "ServiceEntry x { hosts: [public.test], ports: [{ number: 443 }] }",
        "ServiceEntry shop { hosts: [own.test], ports: [{ number: 443 }], exportTo: ['.'] }",
        WEB,
    ];
    let summary = |more: &[&str]| {
        let line = |policy: &Value| {
            let text = policy.to_string();
            let words = ["allNamespaces", "shop", "web", "dry-run", "public", "own", "0.0.0.0"];
            Vec::from_iter(words.into_iter().filter(|word| text.contains(word))).join(" ")
        };
        Vec::from_iter(complete(&[&entries, more].concat()).iter().map(line))
    };
    let mesh = "Sidecar istio-system { outboundTrafficPolicy: { mode: REGISTRY_ONLY } }";
    let open = "Sidecar shop { outboundTrafficPolicy: { mode: ALLOW_ANY } }";
    let narrow = "Sidecar shop { outboundTrafficPolicy: { mode: REGISTRY_ONLY }, \
        workloadSelector: { labels: { app: web } }, egress: [{ hosts: [./*] }] }";
    assert_eq!(summary(&[]), ["allNamespaces dry-run public own"]);
    assert_eq!(summary(&[mesh]), ["allNamespaces public", "shop own"]);
    assert_eq!(summary(&[mesh, open]), ["allNamespaces public", "shop 0.0.0.0"]);
    assert_eq!(summary(&[narrow]), ["shop web own"]);
    let findings = converted(&[&entries[..], &[mesh, narrow]].concat()).findings;
    assert_eq!(findings.last().unwrap().effect, FindingEffect::LeftOut);
}

#[test]
fn the_most_specific_peer_authentication_decides() {
    let all = converted(&[
        "PeerAuthentication istio-system { mtls: { mode: STRICT } }",
        "PeerAuthentication old { mtls: { mode: PERMISSIVE } }",
        "PeerAuthentication shop { selector: { matchLabels: { app: web } }, \
         mtls: { mode: DISABLE } }",
        WEB,
    ]);
    let [namespace, workload] = &all.annotations[..] else { panic!("{all:?}") };
    assert_eq!(namespace["metadata"]["name"], "shop");
    assert_eq!(
        workload["spec"]["template"]["metadata"]["annotations"]["causeway.mesh/inbound"],
        "pass"
    );
}

#[test]
fn a_custom_action_asks_its_provider() {
    let mesh = "IstioOperator istio-system { meshConfig: { extensionProviders: [{ name: opa, \
        envoyExtAuthzGrpc: { service: opa.auth.svc, port: '9191', timeout: 1s } }] } }";
    let policy = |rule: &str| {
        format!(
            "AuthorizationPolicy shop {{ action: CUSTOM, provider: {{ name: opa }}, \
             rules: [{rule}] }}"
        )
    };
    let rule = "{ to: [{ operation: { paths: [/a/*], notPaths: [/a/open] } }] }";
    let expected = "{ to: [{ paths: [/a/*] }], except: [{ paths: [/a/open] }], \
        server: { protocol: GRPC, backendRef: { name: opa.auth, port: 9191 }, timeout: 1s } }";
    assert_eq!(complete(&[mesh, &policy(rule)])[0]["spec"]["externalAuth"], yaml(expected));
    for inexact in [&format!("{rule}, {rule}"), "{ to: [{ operation: { paths: [/a*] } }] }"] {
        assert_eq!(converted(&[mesh, &policy(inexact)]).documents, [], "{inexact}");
    }
}
