//! An ingress that a controller configures, with a backend outside the mesh.

use super::fixture::{Edge, assert_has, reflector};
use crate::admin::admin_request;
use crate::company_ca::pki::EC;
use crate::kubernetes::{ISSUER, Kubernetes, claims};
use causeway_test_mesh::{Process, SOON, wait_until};
use serde_json::{Value, json};
use std::net::TcpListener;

/// The ingress listens on all addresses. The kernel does not assign these ports to other tests.
fn free_port(first: u16) -> u16 {
    (first..first + 5000).find(|port| TcpListener::bind(("0.0.0.0", *port)).is_ok()).unwrap()
}

/// Gives the ingress a listener on `port` for legacy.shop. Returns whether the gateway accepts it.
fn assign(edge: &Edge, port: u16, backend: &Value) -> bool {
    let spec = json!({
        "parentRefs": [{ "name": "ingress.test" }],
        "rules": [{ "backendRefs": [{ "name": "legacy.shop", "port": 80 }] }],
    });
    let route = json!({ "name": "a.shop", "created": 1, "listeners": ["listener"], "spec": spec });
    let entries = json!({
        "listener": json!({ "listener": { "port": port, "protocol": "http" } }).to_string(),
        "route": json!({ "route": route }).to_string(),
        "backend legacy.shop:80": json!({ "backend": backend }).to_string(),
    });
    let body = json!({ "revision": 1, "ingresses": { "ingress.test": entries } });
    admin_request(&edge.mesh, "iad", &edge.iad, "PUT", "/v1/ingresses", &body).0 == "200"
}

#[test]
fn the_policies_of_a_backend_without_a_sidecar_apply_also_after_a_gateway_restart() {
    let Some(mut edge) = Edge::new("ingress-assigned", "curl") else { return };
    let app = reflector();
    let login = Kubernetes::new("one");
    let port = free_port(20_000);
    let backend = json!({ "service": "legacy.shop", "port": 80, "addresses": [app.addr()] });
    let configure = |edge: &Edge| assign(edge, port, &backend);
    assert!(configure(&edge));
    let _ingress = edge.start(&[], "--from-controller true --instance pod-1");
    let call = |edge: &Edge, token: &str| {
        std::fs::write(edge.mesh.path("headers"), token).unwrap();
        edge.curl(&format!("-H @headers http://a.test:{port}/"))
    };
    assert_has(&call(&edge, ""), &[" 200 ", "GET / "]);

    let require_user = |edge: &Edge, name: &str| {
        let user = json!({ "kubernetes.io[serviceaccount][name]": [name] });
        let spec = json!({
            "service": "legacy.shop",
            "jwt": [{ "issuer": ISSUER, "jwks": login.jwks() }],
            "rules": [{ "action": "allow", "when": { "claims": user } }],
        });
        edge.apply("AccessPolicy", &spec.to_string());
    };
    let token = |signer: &Kubernetes| {
        let claims = claims("shop", "ann", "legacy", crate::attestation::now());
        format!("authorization: Bearer {}", signer.sign(&claims))
    };
    require_user(&edge, "ann");
    wait_until(SOON, "the policy applies", || call(&edge, "").contains(" 403 "));
    assert_has(&call(&edge, &token(&login)), &[" 200 "]);
    assert_has(&call(&edge, &token(&Kubernetes::new("one"))), &[" 401 "]);

    edge.iad.gateways[0].restart();
    assert_has(&call(&edge, ""), &[" 403 "]);
    assert_has(&call(&edge, &token(&login)), &[" 200 "]);
    wait_until(SOON, "the gateway takes the configuration", || configure(&edge));
    require_user(&edge, "bob");
    wait_until(SOON, "the change applies", || call(&edge, &token(&login)).contains(" 403 "));

    require_user(&edge, "ann");
    let rule = json!({ "rateLimit": { "requestsPerSecond": 1, "per": "client" } });
    let limit = json!({ "parentRefs": [{ "name": "legacy.shop" }], "rules": [rule] });
    edge.apply("Route", &limit.to_string());
    wait_until(SOON, "the user is allowed", || call(&edge, &token(&login)).contains(" 200 "));
    assert_has(&call(&edge, &token(&login)), &[" 200 "]);
    crate::defaults::restart_with(&mut edge.iad.gateways[0], Some("0.3"));
    wait_until(SOON, "the limit applies", || call(&edge, &token(&login)).contains(" 429 "));
}

#[test]
fn a_backend_that_expects_tls_is_verified_inside_and_outside_the_mesh() {
    let Some(edge) = Edge::new("ingress-backend-tls", "curl") else { return };
    let issued = edge.certify("legacy.test", EC);
    let [chain, key] = ["crt", "key"].map(|extension| edge.pki.file("legacy.test", extension));
    let server = std::net::SocketAddr::from((edge.ip, 9443));
    let line = format!(
        "exec openssl s_server -www -accept {server} -cert {chain} -cert_chain {chain} -key {key} \
         -Verify 3 -verify_return_error -CAfile root.crt"
    );
    let _server = Process::shell(edge.mesh.dir(), "openssl", &line);
    let port = free_port(25_000);
    let backend = |addresses: &Value, hostname: &str| {
        let tls = json!({
            "hostname": hostname,
            "alternative_names": [],
            "authorities": { "pem": edge.pki.root },
            "client_certificate": format!("{}{}", issued.chain, issued.key),
            "is_clusterset": false,
        });
        json!({ "service": "legacy.shop", "port": 80, "addresses": addresses, "tls": tls })
    };
    assert!(assign(&edge, port, &backend(&json!([server]), "legacy.test")));
    let _ingress = edge.start(&[], "--from-controller true --instance pod-1");
    let check = |addresses: &Value| {
        for (hostname, expected) in [("legacy.test", "s_server"), ("other.test", "causeway-reason")]
        {
            assert!(assign(&edge, port, &backend(addresses, hostname)));
            wait_until(SOON, expected, || edge.curl(&format!("a.test:{port}")).contains(expected));
        }
    };
    check(&json!([server]));
    let _meshed = edge.mesh.sidecar(&edge.iad, "legacy").serve("legacy.shop:80", server).start();
    check(&json!([]));
}
