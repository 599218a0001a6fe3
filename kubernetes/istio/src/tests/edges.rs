//! Gateways, egress, PeerAuthentications and CUSTOM actions. `tests/kubernetes` checks the effect.

use crate::{Conversion, FindingEffect, IstioSettings, convert};
use serde_json::{Value, json};

/// Converts objects that are written as `KIND NAMESPACE SPEC`, all with the name `a`.
fn converted(objects: &[&str]) -> Conversion {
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
    convert(&Vec::from_iter(objects.iter().map(object)), &settings)
}

fn yaml(text: &str) -> Value {
    serde_saphyr::from_str(text).unwrap()
}

/// The objects that a conversion without losses has.
#[track_caller]
fn complete(objects: &[&str]) -> Vec<Value> {
    let Conversion { documents, findings, .. } = converted(objects);
    assert!(findings.iter().all(|it| it.effect == FindingEffect::Note), "{findings:#?}");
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
    let places =
        Value::from_iter(all.iter().map(|it| json!([it["kind"], it["metadata"]["namespace"]])));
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
            .all(|it| it.kind != "HTTPRoute")
    );
}

#[test]
fn a_gateway_that_would_be_more_open_is_not_converted() {
    for (gateway, other) in [
        (&*GATEWAY.replace("SIMPLE", "MUTUAL"), WEB),
        (&GATEWAY.replace("ingress", "egressgateway"), WEB),
        (GATEWAY, "AuthorizationPolicy istio-system { selector: { matchLabels: { app: gw } } }"),
        (GATEWAY, "Service gw { selector: { istio: ingress }, loadBalancerSourceRanges: [a] }"),
    ] {
        assert_eq!(converted(&[gateway, other, ROUTE]).documents, [], "{gateway} {other}");
    }
}

#[test]
fn many_rules_become_several_routes() {
    let rule =
        |n| format!("{{ match: [{{ uri: {{ exact: /{n} }} }}], redirect: {{ uri: /x }} }}, ");
    let rules = format!("http: [{}", String::from_iter((0..20).map(rule)));
    let all = complete(&[GATEWAY, &ROUTE.replace("http: [", &rules)]);
    let sizes = all.iter().filter_map(|it| Some(it["spec"]["rules"].as_array()?.len()));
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
