//! Everything that the previous release stored or issued works with this one.

use super::fixture::{Backend, apply, cli, cli_json, document};
use super::{Release, Releases};
use crate::attestation::{apply_attestor, mount, now};
use crate::dns_names::DnsSidecar;
use crate::kubernetes::{Kubernetes, claims};
use causeway_test_mesh::{Cluster, Mesh, SOON, Sidecar, loopback, wait_until};
use serde_json::{Map, Value, json};
use std::fs;
use std::net::IpAddr;

/// The commands that show the catalog.
const CATALOG: [&str; 11] = [
    "get services",
    "get accesspolicies",
    "get routes",
    "get exports",
    "get links",
    "get attestors",
    "token list",
    "link list",
    "ca show",
    "revocations",
    "gateways",
];

/// The commands that show what `release` can store.
fn catalog_commands(release: &Release) -> Vec<&'static str> {
    let mut commands = CATALOG.to_vec();
    if !release.is_0_1() {
        commands.extend([
            "credential list",
            "get federations",
            "get egresspolicies",
            "evacuations",
        ]);
    }
    commands
}

/// Adds the records that release 0.2 can store, most of which need format 4.
fn add_records_of_0_2(mesh: &Mesh) {
    cli(mesh, "iad", "credential create ana --role operator");
    cli(mesh, "iad", "ca rotate-seal-key");
    cli(mesh, "iad", "federation create --label env=prod --existing-exports hold");
    cli(mesh, "iad", "export idle.shop --selector env=prod");
    cli(mesh, "iad", "evacuate --cluster phx --ramp 0s --no-rollback --wait");
    let egress = json!({ "allow": [{ "hosts": ["api.example.com"], "ports": [443] }] });
    let access = json!({
        "service": "idle.shop",
        "rules": [{ "action": "allow", "from": [{ "clusterSelector": "env=prod" }] }],
    });
    apply(
        mesh,
        "iad",
        &[
            document("EgressPolicy", "partners.shop", &egress),
            document("AccessPolicy", "idle.shop", &access),
        ],
    );
}

/// Fields that describe running processes, not stored data.
const VOLATILE: [&str; 13] = [
    "alive",
    "attached",
    "gateways",
    "heard_ms_ago",
    "in_use",
    "lag",
    "packets_per_second",
    "registry",
    "release",
    "rtt_us",
    "stale_for",
    "up_seconds",
    "waits_for",
];

/// The cluster `iad` with every kind of catalog record, and what depends on those records.
struct Populated {
    iad: Cluster,
    phx: Cluster,
    backend: Backend,
    server: Sidecar,
    client: Sidecar,
    vip: [IpAddr; 2],
    unused_token: String,
    unused_invitation: String,
}

impl Populated {
    fn by(release: &Release) -> Self {
        let mesh = &release.mesh;
        let (mut iad, phx) = mesh.pair(1);
        let removed = iad.add_forwarder().node();
        let drained = iad.add_forwarder().node();
        let data_dir = iad.gateways.remove(1).data_dir;
        fs::remove_dir_all(data_dir).unwrap();
        cli(mesh, "iad", &format!("gateways remove {removed}"));
        cli(mesh, "iad", &format!("gateways drain {drained}"));

        let backend = Backend::start("pay");
        let kubernetes = Kubernetes::new("one");
        apply_attestor(mesh, &kubernetes);
        let account = mount(mesh, "web", &kubernetes.sign(&claims("shop", "web", "iad", now())));
        let server = backend.served_by(mesh.sidecar(&iad, "pay")).start();
        let client = backend.called_by(mesh.sidecar(&iad, "web").service_account(&account)).start();
        cli(mesh, "iad", "token create --service idle.shop");
        let idle = document("Service", "idle.shop", &json!({ "ports": ["9090/grpc"] }));
        apply(mesh, "iad", &[backend.policy(), backend.route(), idle]);
        backend.wait_reachable(&client);
        // from here on, the client can only start from its state directory
        fs::remove_file(account).unwrap();
        let vip = DnsSidecar::start(mesh.sidecar(&iad, "dns")).vip("pay.shop.mesh.");

        cli(mesh, "iad", "export pay.shop --to phx");
        cli(mesh, "iad", "link set phx --stale eject --eject-after 45s --merge shop --transit on");
        if !release.is_0_1() {
            add_records_of_0_2(mesh);
        }
        cli(mesh, "iad", "link pause phx");
        cli(mesh, "iad", "token create --account revoked");
        let tokens = cli_json(mesh, "iad", "token list");
        let is_revoked = |token: &&Value| token["identity"].to_string().contains("/sa/revoked");
        let revoked = tokens.as_array().unwrap().iter().find(is_revoked).unwrap();
        cli(mesh, "iad", &format!("token revoke {}", revoked["id"].as_str().unwrap()));
        cli(mesh, "iad", &format!("revoke --key key:{}", "ab".repeat(32)));
        cli(mesh, "iad", "revoke test/dns");
        // the old root stays trusted, so the catalog has two
        cli(mesh, "iad", "ca rotate --keep 1h");
        wait_until(SOON, "the new root signs", || {
            let ca = cli_json(mesh, "iad", "ca show");
            let roots = ca["roots"].as_array().unwrap();
            roots.iter().any(|root| root["state"] == "kept")
        });
        // these pin the signing root, so they are made after the rotation
        let unused_token = cli(mesh, "iad", "token create --account late");
        let unused_invitation = cli(mesh, "iad", "link invite --for lhr");
        Self { iad, phx, backend, server, client, vip, unused_token, unused_invitation }
    }

    fn stop_gateways(&mut self) {
        for gateway in &mut self.iad.gateways {
            assert_eq!(gateway.process.terminate(SOON).code(), Some(0));
        }
    }

    /// Uses the records that no command shows in full: secrets, keys and virtual addresses.
    fn assert_usable(&self, mesh: &Mesh) {
        let late = mesh.sidecar(&self.iad, "late").token(&self.unused_token);
        let late = DnsSidecar::start(self.backend.called_by(late));
        assert_eq!(late.vip("pay.shop.mesh."), self.vip);
        self.backend.wait_reachable(&late.sidecar);
        self.backend.wait_reachable(&self.client);

        let _lhr = mesh.cluster("lhr").start();
        cli(mesh, "lhr", &format!("link accept {}", self.unused_invitation));
        cli(mesh, "iad", "link resume phx");
        mesh.wait_offer(self.phx.name(), "pay.shop", "iad", 1);
    }
}

/// The output of `commands`, as one object.
fn report(mesh: &Mesh, commands: &[&str]) -> Value {
    let output = |command: &&str| (command.to_string(), cli_json(mesh, "iad", command));
    commands.iter().map(output).collect::<Map<_, _>>().into()
}

/// Lists the values of `old` that `new` lacks or has changed. `new` may have more fields.
fn differences(path: &str, old: &Value, new: &Value) -> Vec<String> {
    match (old, new) {
        // measurements, unlike the paths of a policy
        _ if ["/link list/0/paths", "/link list/0/path_choice"].contains(&path) => Vec::new(),
        (Value::Object(old), Value::Object(_)) => old
            .iter()
            .filter(|(key, _)| path.is_empty() || !VOLATILE.contains(&key.as_str()))
            .flat_map(|(key, old)| differences(&format!("{path}/{key}"), old, &new[key]))
            .collect(),
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => (0..old.len())
            .flat_map(|index| differences(&format!("{path}/{index}"), &old[index], &new[index]))
            .collect(),
        _ if old == new => Vec::new(),
        // release 0.1.0 could not read the expiry of a root
        (Value::Null, Value::Number(_)) if path.ends_with("/not_after") => Vec::new(),
        _ => vec![format!("{path}: {old} became {new}")],
    }
}

#[track_caller]
fn assert_same_catalog(before: &Value, mesh: &Mesh, commands: &[&str]) {
    let found = differences("", before, &report(mesh, commands));
    assert!(found.is_empty(), "the releases report different data:\n{}", found.join("\n"));
}

#[test]
fn data_and_state_directories_open_completely() {
    let Some(Releases { old, new }) = Releases::find("data_and_state_directories_open_completely")
    else {
        return;
    };
    let mut stored = Populated::by(&old);
    let commands = catalog_commands(&old);
    let before = report(&old.mesh, &commands);
    stored.stop_gateways();

    for gateway in &mut stored.iad.gateways {
        gateway.set_binary(&new.binary);
        gateway.restart();
    }
    stored.iad.gateways[0].wait_ready();
    // a forwarder's name is not stored: it sends the name after connecting
    wait_until(SOON, "all gateways have a name", || {
        let gateways = cli_json(&new.mesh, "iad", "gateways");
        gateways.as_array().unwrap().iter().all(|gateway| gateway["name"].is_string())
    });
    assert_same_catalog(&before, &new.mesh, &commands);

    // neither sidecar can join again: the token is used up, and the service account is gone
    for sidecar in [&mut stored.client, &mut stored.server] {
        // a sidecar saves at most every 10 s, and when it stops
        assert_eq!(sidecar.process.terminate(SOON).code(), Some(0));
        sidecar.set_binary(&new.binary);
        sidecar.restart();
        sidecar.wait_ready();
    }
    stored.assert_usable(&new.mesh);
    // a sidecar warns about each part of its state file that it cannot read
    for sidecar in [&stored.client, &stored.server] {
        let records = sidecar.process.records();
        let is_state = |record: &&Value| record["target"].to_string().contains("::state");
        let warning = records.iter().filter(is_state).find(|record| record["level"] != "INFO");
        assert_eq!(warning, None);
    }
}

#[test]
fn a_backup_is_restored_completely() {
    if let Some(Releases { old, new }) = Releases::find("a_backup_is_restored_completely") {
        restore(&old, &new, &new);
    }
}

/// A restored data directory holds the catalog as a snapshot, not as log entries.
#[test]
fn a_snapshot_opens_completely() {
    if let Some(Releases { old, new }) = Releases::find("a_snapshot_opens_completely") {
        restore(&old, &old, &new);
    }
}

/// `old` writes a backup, `restoring` restores it, and `new` runs the restored gateway.
fn restore(old: &Release, restoring: &Release, new: &Release) {
    // a restored cluster has other gateways
    let mut commands = catalog_commands(old);
    commands.retain(|name| *name != "gateways");
    let mut stored = Populated::by(old);
    let before = report(&old.mesh, &commands);
    let backup = old.mesh.path("iad.backup");
    cli(&old.mesh, "iad", &format!("backup -o {}", backup.display()));
    stored.stop_gateways();

    let first = &stored.iad.gateways[0];
    let ip = first.ip;
    let seal_key = first.data_dir.join("seal.key");
    stored.iad.set_binary(&restoring.binary);
    let gateway = stored.iad.restore_at(ip, &backup, &seal_key);
    if restoring.binary != new.binary {
        gateway.set_binary(&new.binary);
        gateway.restart();
        gateway.wait_ready();
    }
    assert_same_catalog(&before, &new.mesh, &commands);
    stored.assert_usable(&new.mesh);
    // the restored registry is sent to a joining gateway of the previous release
    stored.iad.set_binary(&old.binary);
    stored.iad.add_at(loopback(), &[]);
}
