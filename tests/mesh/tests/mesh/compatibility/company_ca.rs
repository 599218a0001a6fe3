//! CA files and seal key rotation beside processes of the previous release.

use super::Releases;
use super::fixture::cli;
use crate::company_ca::pki::{EC, Pki, RSA};
use crate::traffic::echoes;
use causeway_test_mesh::{SOON, Service, loopback, wait_until};

#[test]
fn old_sidecars_and_clusters_accept_an_intermediate() {
    let Some(Releases { old, new }) = Releases::find("company_ca") else { return };
    let mesh = &new.mesh;
    let service = Service::echo();
    let Some(pki) = Pki::new(mesh) else { return };
    let iad = pki.cluster("iad", &pki.intermediate("iad", RSA)).start();
    let phx = old.mesh.cluster("phx").start();
    cli(mesh, "iad", "ca rotate-seal-key");
    mesh.link(&iad, &phx);
    let _pay = old.mesh.sidecar(&iad, "pay").serve("pay.shop:80", service.addr()).start();
    let web = old.mesh.sidecar(&phx, "web").listen("pay.shop:80").start();
    cli(mesh, "iad", "export pay.shop");
    wait_until(SOON, "the call succeeds", || echoes(web.addr("pay.shop:80")));
}

#[test]
fn an_old_gateway_gets_no_key_that_it_cannot_use() {
    let Some(Releases { old, new }) = Releases::find("company_ca") else { return };
    let mesh = &new.mesh;
    let Some(pki) = Pki::new(mesh) else { return };
    let mut iad = old.mesh.cluster("iad").flag("--trust-domain", "iad.example.com").start();
    let file = pki.file("all", "pem");
    let install = |key| {
        let issued = pki.intermediate("iad", key);
        std::fs::write(&file, [&*issued.key, &issued.chain, &pki.root].concat()).unwrap();
        issued
    };
    let rsa = install(RSA);
    iad.set_binary(&new.binary);
    iad.add_at(loopback(), &[]);
    let with_files = iad.add_at(loopback(), &["--ca-certificate-file", &file]);
    let rotate = || mesh.run(&["ca", "rotate-seal-key", "--context", "iad-2"]);
    let issued = if old.is_0_1() {
        with_files.process.wait_log("are not used");
        rotate().refused(&["member-too-old"]);
        install(EC)
    } else {
        pki.wait_signer("iad", &rsa);
        rotate().ok();
        rsa
    };
    pki.wait_signer("iad", &issued);
    wait_until(SOON, "the old gateway signs with it", || {
        let identity = std::fs::read_to_string(iad.gateways[0].data_dir.join("identity.pem"));
        identity.unwrap().matches("BEGIN CERTIFICATE").count() == 3
    });
}
