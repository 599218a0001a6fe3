//! Intermediate CAs under a company's root, from files. Needs OpenSSL 3.

mod faults;
pub(crate) mod pki;

use crate::ca_rotation::failed_handshakes;
use crate::traffic::Traffic;
use causeway_identity::{BundleStore, CertUsage, Svid, TrustBundle, verify_chain};
use causeway_test_mesh::{
    Cluster, Mesh, SOON, Service, Sidecar, StoredIdentity, get, is_measured, loopback, wait_until,
};
use pki::{CA, EC, ED25519, Pki, RSA};
use std::fs;
use std::time::{Duration, SystemTime};

const SERVICES: [&str; 2] = ["iad.shop:80", "phx.shop:80"];

/// Links the clusters, and starts a sidecar in each that calls the other.
fn call_each_other(mesh: &Mesh, clusters: [&Cluster; 2], app: &Service) -> [(Sidecar, Traffic); 2] {
    mesh.link(clusters[0], clusters[1]);
    let sidecars = [0, 1].map(|at| {
        let own = clusters[at].name();
        let other = clusters[1 - at].name();
        let sidecar = mesh.sidecar(clusters[at], &format!("app-{own}"));
        let sidecar = sidecar.serve(SERVICES[at], app.addr()).listen(SERVICES[1 - at]).start();
        mesh.ok(&["export", &format!("{own}.shop"), "--context", own]);
        mesh.wait_offer(other, &format!("{own}.shop"), own, 1);
        (sidecar.addr(SERVICES[1 - at]), sidecar)
    });
    let rate = if is_measured() { 1000 } else { 30 };
    sidecars.map(|(addr, sidecar)| (sidecar, Traffic::paced(addr, rate)))
}

#[test]
fn three_intermediates_and_a_new_seal_key_under_load_fail_no_request() {
    let mesh = Mesh::new("company-ca");
    let Some(pki) = Pki::new(&mesh) else { return };
    let iad = pki.cluster("iad", &pki.intermediate("iad", EC)).gateways(3).start();
    let phx = pki.cluster("phx", &pki.intermediate("phx", RSA)).start();
    let app = Service::http("app");
    let running = call_each_other(&mesh, [&iad, &phx], &app);
    let before = failed_handshakes(&iad, &phx);
    for (round, key) in [RSA, ED25519, EC].into_iter().enumerate() {
        let issued = pki.intermediate("iad", key);
        pki.install("iad", &issued);
        iad.gateways.iter().for_each(|gateway| pki.wait_signer(&gateway.context, &issued));
        if round == 1 {
            println!("{}", mesh.ok(&["ca", "rotate-seal-key", "--context", "iad"]));
        }
        let new = mesh.sidecar(&iad, &format!("new-{round}")).listen(SERVICES[1]).start();
        pki.verify(&new.state_dir.join("identity.pem"), &issued);
        assert_eq!(get(new.addr(SERVICES[1]), "/").unwrap().text(), "app");
        running.iter().for_each(|(_, traffic)| traffic.wait_progress(20));
        println!("intermediate {} signs: openssl {key}", round + 1);
    }
    assert_eq!(failed_handshakes(&iad, &phx), before);
    let done: u64 = running.iter().map(|(_, traffic)| traffic.done()).sum();
    let _sidecars = running.map(|(sidecar, traffic)| (sidecar, traffic.assert_no_failures()));
    println!("{done} requests, none failed");
}

#[test]
fn a_running_cluster_moves_under_the_root_and_no_other_ca_there_can_sign_for_it() {
    let mesh = Mesh::new("company-root");
    let Some(pki) = Pki::new(&mesh) else { return };
    let [own, foreign] = ["iad", "phx"].map(|cluster| pki.intermediate(cluster, EC));
    let mut iad = mesh.cluster("iad").flag("--trust-domain", "iad.example.com").start();
    let phx = pki.cluster("phx", &foreign).start();
    let app = Service::http("app");
    let running = call_each_other(&mesh, [&iad, &phx], &app);
    let bundle = pki.file("all", "pem");
    fs::write(&bundle, [&*pki.root, &own.key, &own.chain, &pki.issuing.chain].concat()).unwrap();
    iad.add_at(loopback(), &["--ca-certificate-file", &bundle]);
    pki.wait_signer("iad", &own);
    let state_dir = &running[0].0.state_dir;
    wait_until(SOON, "the sidecar renews", || {
        StoredIdentity::from_sidecar(state_dir).svid.current().chain().len() == 3
    });
    pki.verify(&state_dir.join("identity.pem"), &own);
    let sidecars = running.map(|(sidecar, traffic)| (sidecar, traffic.assert_no_failures()));

    let leaf = "basicConstraints=CA:FALSE\nsubjectAltName=URI:spiffe://iad.example.com/ns/a/sa/b";
    let named = format!("{CA}\nsubjectAltName=URI:spiffe://iad.example.com");
    let below_foreign = pki.sign(&foreign, EC, 1, &named);
    let svids = [&own, &foreign, &below_foreign, &pki.issuing].map(|signer| {
        let issued = pki.sign(signer, "genpkey -algorithm ec -pkeyopt group:P-256", 1, leaf);
        Svid::from_pem(&(issued.key + &issued.chain)).unwrap()
    });
    for (sidecar, ()) in &sidecars {
        wait_until(SOON, "the sidecar saves the new root", || {
            let saved = stored_bundles(sidecar).get(svids[0].id().trust_domain());
            saved.is_some_and(|bundle| bundle.roots.len() == 2)
        });
        let bundles = stored_bundles(sidecar);
        let now = SystemTime::now();
        let verdicts = svids
            .each_ref()
            .map(|svid| verify_chain(&bundles, svid.chain(), CertUsage::Client, now));
        let errors = verdicts.map(|verdict| verdict.err().map(|error| error.to_string()));
        assert_eq!(errors[0], None);
        for error in &errors[1..] {
            assert!(error.as_ref().unwrap().contains("may not sign for trust domain"), "{error:?}");
        }
    }

    pki.install("unnamed", &pki.sign(&pki.issuing, EC, 9, CA));
    let [chain, key] = ["crt", "key"].map(|extension| pki.file("unnamed", extension));
    fs::write(&chain, fs::read_to_string(&chain).unwrap() + &pki.root).unwrap();
    let rotate = ["ca", "rotate", "--certificates", &chain, "--key", &key, "--context", "iad"];
    mesh.run(&rotate).refused(&["do not name the trust domain"]);
    mesh.run(&["ca", "rotate", "--context", "phx"]).refused(&["phx.crt"]);
    mesh.run(&["reinstate", "spiffe://phx.example.com", "--context", "phx"]).refused(&["phx.crt"]);
    mesh.run(&["revoke", "spiffe://iad.example.com", "--context", "iad"]).refused(&["whole trust"]);
    // an intermediate can be valid for years
    let key = format!("key:{}", "ab".repeat(32));
    let revoked = &mesh.json(&["revoke", "--key", &key, "--context", "phx"])[0];
    let seconds = |field: &str| revoked[field].as_u64().unwrap();
    assert!(seconds("ends_at") > seconds("issued_before") + 9 * 365 * 24 * 3600, "{revoked}");
}

/// The trust bundles that have reached `sidecar`.
fn stored_bundles(sidecar: &Sidecar) -> BundleStore {
    let state = fs::read(sidecar.state_dir.join("state.json")).unwrap();
    let mut state: serde_json::Value = serde_json::from_slice(&state).unwrap();
    let all: Vec<TrustBundle> = serde_json::from_value(state["known"]["bundles"].take()).unwrap();
    let bundles = BundleStore::new();
    bundles.replace_all(all).unwrap();
    bundles
}

#[test]
fn lifetimes_are_configurable_and_revocations_outlast_them() {
    let mesh = Mesh::new("lifetimes");
    let iad = mesh.cluster("iad").flag("--workload-svid-lifetime", "7d");
    let mut iad = iad.flag("--gateway-svid-lifetime", "10m").start();
    wait_until(SOON, "the registry knows the lifetime", || {
        mesh.ok(&["audit", "--context", "iad"]).contains("allow-lifetime")
    });
    iad.add_forwarder();
    let lifetime = |svid: &Svid| svid.not_after().duration_since(svid.issued_at()).unwrap();
    for gateway in &iad.gateways {
        let svid = StoredIdentity::from_gateway(&gateway.data_dir).svid.current();
        assert_eq!(lifetime(&svid), Duration::from_secs(600));
    }
    let web = mesh.sidecar(&iad, "web").listen(SERVICES[0]).start();
    let svid = StoredIdentity::from_sidecar(&web.state_dir).svid.current();
    assert_eq!(lifetime(&svid), Duration::from_secs(7 * 24 * 3600));
    let revoked = mesh.json(&["revoke", &svid.id().to_string(), "--context", "iad"]);
    let expires = causeway_runtime::clock::unix_secs(svid.not_after());
    assert!(revoked[0]["ends_at"].as_u64().unwrap() > expires, "{revoked}");
}

#[test]
fn old_and_new_tokens_work_after_the_root_is_renewed_with_its_key() {
    let mesh = Mesh::new("renewed-root");
    let Some(pki) = Pki::new(&mesh) else { return };
    let iad = pki.cluster("iad", &pki.intermediate("iad", EC)).start();
    let _before = mesh.sidecar(&iad, "before").start();
    let token = mesh.ok(&["token", "create", "--account", "old", "--context", "iad"]);
    let issued = pki.intermediate("iad", EC);
    pki.renew_root();
    pki.install("iad", &issued);
    pki.wait_signer("iad", &issued);
    assert_eq!(
        mesh.json(&["ca", "show", "--context", "iad"])["roots"].as_array().unwrap().len(),
        2
    );
    mesh.sidecar(&iad, "new").start();
    mesh.sidecar(&iad, "old").token(&token).start();
}

#[test]
fn a_chain_with_p_521_and_a_subject_from_active_directory_signs() {
    let mesh = Mesh::new("company-subjects");
    let Some(pki) = Pki::new(&mesh) else { return };
    let tier = pki.sign(&pki.issuing, "ecparam -genkey -name secp521r1", 99, CA);
    let extensions = format!("{CA}\nsubjectAltName=URI:spiffe://iad.example.com");
    let issued = pki.sign_as("/DC=test/DC=corp/OU=IT/OU=Mesh/CN=CA", &tier, EC, 9, &extensions);
    let iad = pki.cluster("iad", &issued).start();
    let app = Service::http("app");
    let _server = mesh.sidecar(&iad, "server").serve(SERVICES[0], app.addr()).start();
    let client = mesh.sidecar(&iad, "client").listen(SERVICES[0]).start();
    assert_eq!(get(client.addr(SERVICES[0]), "/").unwrap().text(), "app");
    pki.verify(&client.state_dir.join("identity.pem"), &issued);
}
