//! Sidecars follow a rebuilt or restored registry, although its revisions are lower.

use crate::company_ca::pki::{EC, Pki};
use crate::traffic::{echo, echoes, echoing};
use causeway_test_mesh::{Cluster, Mesh, SOON, Service, get, wait_until};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

pub(crate) const PAY: &str = "payments.shop:80";
/// What a sidecar logs when it changes its incarnation.
pub(crate) const NEW_INCARNATION: &str = "the registry has a new incarnation";

/// Lets only these accounts call the service.
pub(crate) fn allow(mesh: &Mesh, accounts: &[&str]) {
    let from: Vec<_> =
        accounts.iter().map(|name| format!("{{ cluster: iad, serviceAccount: {name} }}")).collect();
    let text = format!(
        "apiVersion: causeway/v1\nkind: AccessPolicy\nmetadata: {{ name: callers.shop }}\nspec:\n  \
         service: payments.shop\n  rules:\n    - action: allow\n      from: [{}]\n",
        from.join(", ")
    );
    let file = mesh.path("policy.yaml");
    fs::write(&file, text).unwrap();
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"]);
}

pub(crate) fn back_up(mesh: &Mesh, cluster: &Cluster, name: &str) -> PathBuf {
    let file = mesh.path(name);
    mesh.ok(&["backup", "-o", file.to_str().unwrap(), "--context", cluster.name()]);
    fs::copy(cluster.gateways[0].data_dir.join("seal.key"), mesh.path("seal.key")).unwrap();
    file
}

/// Replaces the only gateway with one from `backup`.
pub(crate) fn restore(mesh: &Mesh, cluster: &mut Cluster, backup: &Path) {
    let ip = cluster.gateways[0].ip;
    destroy(cluster);
    cluster.restore_at(ip, backup, &mesh.path("seal.key"));
}

pub(crate) fn destroy(cluster: &mut Cluster) {
    for mut gateway in cluster.gateways.drain(..) {
        gateway.process.kill();
        fs::remove_dir_all(&gateway.data_dir).unwrap();
    }
}

#[test]
fn a_host_with_its_old_state_enforces_the_policies_of_a_rebuilt_cluster() {
    let mesh = Mesh::new("rebuilt");
    let Some(pki) = Pki::new(&mesh) else { return };
    let mut iad = pki.cluster("iad", &pki.intermediate("iad", EC)).start();
    // The rebuilt registry will not reach this revision.
    for _ in 0..30 {
        mesh.ok(&["token", "create", "--context", "iad"]);
    }
    let app = Service::http("payments");
    let mut pay = mesh.sidecar(&iad, "pay").serve(PAY, app.addr()).start();
    pay.process.terminate(SOON);

    let ip = iad.gateways[0].ip;
    destroy(&mut iad);
    fs::remove_file(mesh.path("contexts/iad.toml")).unwrap();
    iad.add_at(ip, &[]);
    allow(&mesh, &["web"]);
    let again = mesh.sidecar(&iad, "pay").serve(PAY, app.addr()).start();
    assert_eq!(again.state_dir, pay.state_dir);
    let [web, job] = ["web", "job"].map(|name| mesh.sidecar(&iad, name).listen(PAY).start());
    let is_served = |addr| get(addr, "/").is_ok_and(|answer| answer.text() == "payments");
    wait_until(SOON, "the allowed client is served", || is_served(web.addr(PAY)));
    let served = (0..10).filter(|_| is_served(job.addr(PAY))).count();
    assert_eq!(served, 0, "of 10 denied calls");
    again.process.wait_access("a denial", |record| record["reason"] == "denied");
}

#[test]
fn a_running_sidecar_follows_each_restore_and_keeps_allowed_connections() {
    let mesh = Mesh::new("restores");
    let mut iad = mesh.cluster("iad").start();
    let app = Service::echo();
    let pay = mesh.sidecar(&iad, "pay").serve(PAY, app.addr()).start();
    let [web, job] = ["web", "job"].map(|name| mesh.sidecar(&iad, name).listen(PAY).start());
    allow(&mesh, &["web"]);
    let older = back_up(&mesh, &iad, "older.backup");
    wait_until(SOON, "the allowed client is served", || echoes(web.addr(PAY)));
    let open = echoing(web.addr(PAY));
    let wait_followed = |count| {
        wait_until(SOON, "the sidecars have found the new gateway", || {
            mesh.json(&["workloads", "--context", "iad"]).as_array().unwrap().len() == 3
        });
        assert_eq!(pay.process.log().matches(NEW_INCARNATION).count(), count);
    };

    restore(&mesh, &mut iad, &older);
    wait_followed(1);
    // Each restore adds a million revisions, so this one ends far ahead of the next.
    allow(&mesh, &["web", "job"]);
    let newer = back_up(&mesh, &iad, "newer.backup");
    restore(&mesh, &mut iad, &newer);
    wait_followed(2);
    wait_until(SOON, "the newer backup allows the client", || echoes(job.addr(PAY)));
    restore(&mesh, &mut iad, &older);
    wait_followed(3);
    wait_until(SOON, "the older backup denies the client", || !echoes(job.addr(PAY)));
    echo(&open).unwrap();
}

#[test]
fn a_replaced_gateway_is_refused_until_it_is_recovered() {
    let mesh = Mesh::new("survivor");
    let mut iad = mesh.cluster("iad").start();
    let app = Service::echo();
    let mut pay = mesh.sidecar(&iad, "pay").serve(PAY, app.addr()).start();
    let backup = back_up(&mesh, &iad, "iad.backup");
    let mut survivor = iad.gateways.remove(0);
    survivor.process.kill();
    iad.restore_at(survivor.ip, &backup, &mesh.path("seal.key"));
    pay.restart();
    pay.wait_ready();

    destroy(&mut iad);
    survivor.restart();
    survivor.wait_ready();
    pay.restart();
    pay.process.wait_log("causeway gateways recover");
    assert_eq!(pay.process.log().matches(NEW_INCARNATION).count(), 1);

    survivor.process.kill();
    mesh.ok(&["gateways", "recover", "--data-dir", survivor.data_dir.to_str().unwrap(), "--yes"]);
    survivor.restart();
    pay.wait_ready();
    assert_eq!(pay.process.log().matches(NEW_INCARNATION).count(), 2);
}

#[test]
fn a_link_returns_after_both_clusters_are_restored() {
    let mesh = Mesh::new("both-restored");
    let (mut iad, mut phx) = mesh.pair(1);
    let app = Service::echo();
    let _pay = mesh.sidecar(&iad, "pay").serve(PAY, app.addr()).start();
    mesh.ok(&["export", "payments.shop", "--context", "iad"]);
    let web = mesh.sidecar(&phx, "web").listen(PAY).start();
    wait_until(SOON, "a call crosses the link", || echoes(web.addr(PAY)));

    let lost = [&mut iad, &mut phx].map(|cluster| {
        let backup = back_up(&mesh, cluster, &format!("{}.backup", cluster.name()));
        fs::rename(mesh.path("seal.key"), backup.with_extension("key")).unwrap();
        let ip = cluster.gateways[0].ip;
        destroy(cluster);
        (cluster, ip, backup)
    });
    for (cluster, ip, backup) in lost {
        cluster.restore_at(ip, &backup, &backup.with_extension("key"));
    }
    wait_until(2 * SOON, "a call crosses the link again", || echoes(web.addr(PAY)));
}

#[test]
fn sidecars_never_get_the_policies_that_were_replaced_while_a_gateway_waited() {
    let mesh = Mesh::new("wait-file");
    let mut iad = mesh.cluster("iad").start();
    let app = Service::echo();
    let _pay = mesh.sidecar(&iad, "pay").serve(PAY, app.addr()).start();
    let [web, job] = ["web", "job"].map(|name| mesh.sidecar(&iad, name).listen(PAY).start());
    wait_until(SOON, "the client is served", || echoes(job.addr(PAY)));
    allow(&mesh, &["web"]);
    wait_until(SOON, "the policy applies", || echoes(web.addr(PAY)) && !echoes(job.addr(PAY)));
    let open = echoing(web.addr(PAY));

    let file = mesh.path("wait");
    fs::write(&file, "").unwrap();
    let gateway = &mut iad.gateways[0];
    gateway.process.terminate(SOON);
    gateway.set_flag("--wait-file", file.to_str());
    gateway.restart();
    gateway.process.wait_log("delete the wait-file");
    let workloads = || mesh.json(&["workloads", "--context", "iad"]).as_array().unwrap().len();
    // These would open the service to one client, and end the connection of the other.
    for _ in 0..20 {
        allow(&mesh, &["job"]);
        assert!(!echoes(job.addr(PAY)));
    }
    assert_eq!(workloads(), 0);
    for command in ["diagnose", "check", "status"] {
        let output = mesh.run(&[command, "--context", "iad"]).stdout;
        assert!(output.contains("wait-file") && !output.contains("open UDP port"), "{output}");
    }
    allow(&mesh, &["web"]);
    fs::remove_file(&file).unwrap();
    gateway.wait_ready();
    wait_until(SOON, "the sidecars have connected", || workloads() == 3);
    echo(&open).unwrap();
}

#[test]
fn a_sidecar_follows_the_routes_of_a_gateway_whose_disk_was_restored() {
    let mesh = Mesh::new("disk-restored");
    let mut iad = mesh.cluster("iad").start();
    let apps = ["payments", "other"].map(Service::http);
    let _pay = mesh.sidecar(&iad, "pay").serve(PAY, apps[0].addr()).start();
    let _other = mesh.sidecar(&iad, "other").serve("other.shop:80", apps[1].addr()).start();
    let web = mesh.sidecar(&iad, "web").listen(PAY).start();
    let reaches = |name| get(web.addr(PAY), "/").is_ok_and(|answer| answer.text() == name);
    let gateway = &mut iad.gateways[0];
    let snapshot = mesh.path("snapshot");
    gateway.process.terminate(SOON);
    let copied = Command::new("cp").arg("-a").args([&gateway.data_dir, &snapshot]).status();
    assert!(copied.unwrap().success());
    gateway.restart();
    gateway.wait_ready();

    for _ in 0..20 {
        mesh.ok(&["token", "create", "--context", "iad"]);
    }
    let file = mesh.path("route.yaml");
    let route = "apiVersion: causeway/v1\nkind: Route\nmetadata: { name: moved.shop }\nspec:\n  \
        parentRefs: [{ name: payments.shop }]\n  rules: [{ backendRefs: [{ name: other.shop }] }]";
    fs::write(&file, route).unwrap();
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"]);
    wait_until(SOON, "the route applies", || reaches("other"));

    gateway.process.terminate(SOON);
    fs::remove_dir_all(&gateway.data_dir).unwrap();
    fs::rename(&snapshot, &gateway.data_dir).unwrap();
    gateway.restart();
    wait_until(2 * SOON, "the route is gone", || reaches("payments"));
}
