//! Workloads join with Kubernetes service account tokens.

use crate::kubernetes::{ISSUER, Kubernetes, claims};
use crate::traffic::echoes;
use causeway_test_mesh::{Mesh, SOON, Service, loopback, wait_until};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

pub(crate) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// Applies an attestor that trusts tokens from `kubernetes` for the namespace `shop`.
pub(crate) fn apply_attestor(mesh: &Mesh, kubernetes: &Kubernetes) {
    // Written as an operator would, with kubectl's output pasted in.
    let text = format!(
        "apiVersion: causeway/v1\nkind: Attestor\nmetadata: {{ name: oke }}\nspec:\n  \
         kubernetes:\n    issuer: {ISSUER}\n    audience: iad\n    jwks: {}\n  allow:\n    - \
         namespace: shop\n",
        kubernetes.jwks()
    );
    let file = mesh.path("attestor.yaml");
    std::fs::write(&file, text).unwrap();
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"]);
}

/// Writes a token file, like the one a kubelet mounts into the sidecar's container.
pub(crate) fn mount(mesh: &Mesh, name: &str, token: &str) -> PathBuf {
    let path = mesh.path(name);
    std::fs::write(&path, token).unwrap();
    path
}

#[test]
fn only_workloads_with_a_valid_service_account_token_join() {
    let mesh = Mesh::new("attestation");
    let iad = mesh.cluster("iad").start();
    let kubernetes = Kubernetes::new("one");
    apply_attestor(&mesh, &kubernetes);
    let account = |name: &str| kubernetes.sign(&claims("shop", name, "iad", now()));
    let pay = mount(&mesh, "pay", &account("pay"));
    let web = mount(&mesh, "web", &account("web"));

    let service = Service::echo();
    let mut server = mesh
        .sidecar(&iad, "pay")
        .service_account(&pay)
        .serve("payments.shop:80", service.addr())
        .start();
    let client = mesh.sidecar(&iad, "web").service_account(&web).listen("payments.shop:80").start();
    let addr = client.addr("payments.shop:80");
    wait_until(SOON, "the service answers", || echoes(addr));
    let workloads = mesh.json(&["workloads", "--context", "iad"]).to_string();
    assert!(
        workloads.contains("/ns/shop/sa/pay") && workloads.contains("/ns/shop/sa/web"),
        "{workloads}"
    );

    // A recreated pod has a new token and no state.
    server.process.kill();
    std::fs::remove_dir_all(&server.state_dir).unwrap();
    mount(&mesh, "pay", &account("pay"));
    server.restart();
    server.wait_ready();
    wait_until(SOON, "the service answers again", || echoes(addr));

    refusals(&mesh, &kubernetes);

    mesh.ok(&["delete", "attestor", "oke", "--context", "iad"]);
    refused(&mesh, &account("web"), "web.shop", &["no-attestor", "causeway explain attestor"]);
    assert!(echoes(addr), "who had joined stays");
}

#[test]
fn accounts_of_any_name_join_after_two_gateways_restart_without_the_third() {
    let mesh = Mesh::new("partial-restart");
    let mut iad = mesh.cluster("iad").gateways(3).start();
    mesh.wait_voters("iad", 3);
    let kubernetes = Kubernetes::new("one");
    apply_attestor(&mesh, &kubernetes);
    iad.gateways[2].process.kill();
    iad.gateways[..2].iter_mut().for_each(|gateway| gateway.restart());
    iad.gateways[..2].iter_mut().for_each(|gateway| gateway.wait_ready());

    let long = format!("{}.web", "w".repeat(249));
    let token = |name| mount(&mesh, name, &kubernetes.sign(&claims("shop", name, "iad", now())));
    let service = Service::echo();
    let server = mesh.sidecar(&iad, "pay").service_account(&token("pay.v2"));
    let _server = server.serve("pay.shop:80", service.addr()).start();
    let web =
        mesh.sidecar(&iad, "web").service_account(&token(&long)).listen("pay.shop:80").start();
    wait_until(SOON, "the service answers", || echoes(web.addr("pay.shop:80")));

    let rule = json!({ "action": "allow", "from": [{ "serviceAccount": long }] });
    let policy = json!({
        "apiVersion": "causeway/v1", "kind": "AccessPolicy",
        "metadata": { "name": "pay.shop" },
        "spec": { "service": "pay.shop", "rules": [rule] },
    });
    let file = mount(&mesh, "policy.json", &policy.to_string());
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"]);
    let caller = format!("shop/{long}");
    mesh.ok(&["policy", "test", "--from", &caller, "--to", "pay.shop:80", "--context", "iad"]);
    mesh.ok(&["revoke", &caller, "--context", "iad"]);
    wait_until(SOON, "the revocation holds", || !echoes(web.addr("pay.shop:80")));
}

/// Asserts that a sidecar for `service` exits with an error that contains `parts`.
#[track_caller]
fn refused(mesh: &Mesh, token: &str, service: &str, parts: &[&str]) {
    let file = format!("kubernetes:{}", mount(mesh, "refused", token).display());
    let pin = mesh.ok(&["ca", "pin", "--context", "iad"]);
    let overlay = format!("{}:0", loopback());
    let serve = format!("{service}:80=127.0.0.1:9");
    let args =
        ["sidecar", "--join-with", &file, "--pin", &pin, "--overlay", &overlay, "--serve", &serve];
    let said = mesh.run(&args).refused(parts);
    assert!(token.is_empty() || !said.contains(token), "it tells the token");
}

fn refusals(mesh: &Mesh, kubernetes: &Kubernetes) {
    let with = |path: &str, value: Value| {
        let mut claims = claims("shop", "web", "iad", now());
        *claims.pointer_mut(path).unwrap() = value;
        kubernetes.sign(&claims)
    };
    let good = kubernetes.sign(&claims("shop", "web", "iad", now()));
    let other = kubernetes.sign(&claims("bank", "web", "iad", now()));
    let foreign = Kubernetes::new("two").sign(&claims("shop", "web", "iad", now()));
    for (token, service, parts) in [
        (with("/aud", json!(["vault"])), "web.shop", ["other-audience", "\"vault\"", "\"iad\""]),
        (with("/exp", json!(now() - 600)), "web.shop", ["expired", "seconds ago", "kubelet"]),
        (
            with("/iss", json!("https://other")),
            "web.shop",
            ["other-issuer", "https://other", ISSUER],
        ),
        (foreign, "web.shop", ["unknown-key", "\"two\"", "kubectl get --raw /openid/v1/jwks"]),
        (good, "web.bank", ["service-not-admitted", "web.bank", "spec.allow"]),
        (other, "web.bank", ["not-admitted", "/ns/bank/sa/web", "spec.allow"]),
        (String::new(), "web.shop", ["is empty", "serviceAccountToken", "--join-with"]),
    ] {
        refused(mesh, &token, service, &parts);
    }
}
