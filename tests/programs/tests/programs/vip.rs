//! `--capture vip`: the host's resolver is the sidecar, which listens on virtual addresses without
//! any privilege.

use crate::accounts::{Account, SIDECAR};
use crate::capture::Capture;
use crate::mesh::Clusters;
use crate::servers::Servers;
use crate::system_resolver::Family;
use crate::{calls, names, network};
use std::fs;

#[test]
fn programs_reach_services_of_another_region() {
    let Some(network) = network::or_skip("vip", &[]) else { return };
    let clusters = Clusters::start("programs-vip", network);
    let servers = Servers::start(&clusters, "vip");
    let _server = clusters.sidecar("server", Account::User(SIDECAR), &servers.flags());
    clusters.export(&servers.services());

    let capture = Capture::of(&clusters, "client");
    let resolv_conf = clusters.network.resolv_conf("client");
    capture.install(&format!(
        "--capture vip --resolv-conf {} --dns 127.0.0.1 --unprivileged-ports",
        resolv_conf.display()
    ));
    let config = clusters.mesh.path("client.toml");
    fs::write(&config, format!("capture = \"vip\"\ndns-resolv-conf = {resolv_conf:?}\n")).unwrap();
    let flags = ["--config".to_owned(), config.display().to_string()];
    // As in a pod, whose containers share resolv.conf but not the backup next to it.
    let [original, away] =
        ["conf.causeway", "away"].map(|extension| resolv_conf.with_extension(extension));
    fs::rename(&original, &away).unwrap();
    let client = clusters.sidecar("client", Account::User(SIDECAR), &flags);
    fs::rename(&away, &original).unwrap();
    names::all(&clusters, "vip");
    for family in Family::BOTH {
        calls::all(&clusters, &servers, family);
    }
    let record = client.wait_access("a connection to the web service", |record| {
        record["dst.service"] == "web.shop"
    });
    println!("{record}");
    drop(client);
    capture.remove();
}
