//! Invalid CA files, and an issuer that stops renewing them.

use super::pki::{CA, EC, Issued, Pki};
use crate::clock_jumps::{mesh_with_fake_clock, set_clock};
use causeway_test_mesh::{Mesh, SOON, wait_until};
use serde_json::Value;

/// Waits until the diagnosis of certificates is one cause with all of `parts`, or none without any.
#[track_caller]
fn wait_diagnosis(mesh: &Mesh, parts: &[&str]) {
    wait_until(SOON, &format!("the diagnosis is {parts:?}"), || {
        let shown = mesh.run(&["diagnose", "-o", "json", "--context", "iad"]).stdout;
        let Ok(shown) = serde_json::from_str::<Value>(&shown) else { return false };
        let Some(causes) = shown["causes"].as_array() else { return false };
        let is_relevant = |cause: &&Value| {
            let reason = cause["reason"].as_str().unwrap();
            ["certificate", "sign", "ca-files"].iter().any(|word| reason.contains(word))
        };
        let causes: Vec<String> = causes.iter().filter(is_relevant).map(Value::to_string).collect();
        causes.len() == parts.len().min(1) && parts.iter().all(|part| causes[0].contains(part))
    });
}

#[test]
fn an_invalid_replacement_is_reported_and_the_old_intermediate_stays() {
    let mesh = Mesh::new("invalid-ca");
    let Some(pki) = Pki::new(&mesh) else { return };
    let [older, first, next] = [(); 3].map(|()| pki.intermediate("iad", EC));
    let mut iad = pki.cluster("iad", &first).start();
    let named = format!("{CA}\nsubjectAltName=URI:spiffe://iad.example.com");
    let with_chain = |chain: String| Issued { chain, ..next.clone() };
    for (invalid, cause) in [
        (with_chain(first.chain.clone()), "private key"),
        (with_chain(next.chain.replace(&pki.issuing.chain, "")), "is missing"),
        (pki.intermediate("phx", EC), "belongs to trust domain phx.example.com"),
        (pki.sign(&pki.issuing, EC, 9, CA), "URI name spiffe://iad.example.com"),
        (pki.sign(&pki.issuing, EC, 0, &named), "it expired at"),
        (pki.sign(&pki.issuing, EC, 9, &(named + "\nextendedKeyUsage=serverAuth")), "clientAuth"),
        (with_chain("x".repeat(70_000)), "larger than 65536 bytes"),
    ] {
        pki.install("iad", &invalid);
        wait_diagnosis(&mesh, &["invalid-ca-files", "warning", "iad.crt", cause]);
    }
    std::fs::remove_file(pki.file("iad", "crt")).unwrap();
    iad.gateways[0].restart();
    iad.gateways[0].wait_ready();
    wait_diagnosis(&mesh, &["invalid-ca-files", "iad.crt"]);
    let web = mesh.sidecar(&iad, "web").listen("db.shop:80").start();
    pki.verify(&web.state_dir.join("identity.pem"), &first);

    pki.install("iad", &older);
    wait_diagnosis(&mesh, &[]);
    assert!(mesh.ok(&["ca", "show", "--context", "iad"]).contains("it is not newer"));
    pki.install("iad", &next);
    pki.wait_signer("iad", &next);
}

#[test]
fn an_issuer_outage_is_a_warning_and_gateways_and_backups_outlast_the_expiry() {
    let Some((mesh, _cleanup)) = mesh_with_fake_clock("issuer-outage") else { return };
    let Some(pki) = Pki::new(&mesh) else { return };
    // They are valid for two and three days.
    let [first, next] = [(); 2].map(|()| pki.intermediate("iad", EC));
    let mut iad = pki.cluster("iad", &first).gateways(3).start();
    mesh.wait_voters("iad", 3);
    wait_diagnosis(&mesh, &[]);
    mesh.ok(&["backup", "-o", &pki.file("iad", "backup"), "--context", "iad"]);

    set_clock(&mesh, 40);
    wait_diagnosis(&mesh, &["certificate-expiring", "warning", "has not been renewed"]);
    drop(mesh.sidecar(&iad, "during").listen("db.shop:80").start());

    iad.gateways.iter_mut().for_each(|gateway| gateway.process.kill());
    set_clock(&mesh, 50);
    pki.install("iad", &next);
    iad.gateways.iter_mut().for_each(|gateway| gateway.restart());
    pki.wait_signer("iad", &next);
    drop(mesh.sidecar(&iad, "after").listen("db.shop:80").start());

    iad.gateways.iter_mut().for_each(|gateway| gateway.process.kill());
    let ip = iad.gateways[0].ip;
    let key = iad.gateways[0].data_dir.join("seal.key");
    iad.restore_at(ip, &mesh.path("iad.backup"), &key);
    pki.wait_signer("iad", &next);
    mesh.sidecar(&iad, "restored").listen("db.shop:80").start();
}
