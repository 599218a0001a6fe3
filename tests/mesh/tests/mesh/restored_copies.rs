//! Linked clusters follow the right copy of a restored cluster, and tell it what it has lost.

use crate::changes::{apply, document, works};
use crate::incarnations::{PAY, allow, back_up, restore};
use causeway_test_mesh::{
    Cluster, Mesh, Process, SOON, Service, Sidecar, get, loopback, wait_until,
};
use serde_json::{Value, json};
use std::path::Path;

/// A service in phx, and its client in iad.
struct CrossClusterPair {
    _server: Sidecar,
    client: Sidecar,
    _app: Service,
}

impl CrossClusterPair {
    fn start(mesh: &Mesh, iad: &Cluster, phx: &Cluster) -> Self {
        let app = Service::http("payments");
        let server = mesh.sidecar(phx, "pay").serve(PAY, app.addr()).start();
        mesh.ok(&["export", "payments.shop", "--context", "phx"]);
        mesh.wait_offer("iad", "payments.shop", "phx", 1);
        Self { _server: server, client: mesh.sidecar(iad, "web").listen(PAY).start(), _app: app }
    }

    #[track_caller]
    fn wait_served(&self) {
        wait_until(2 * SOON, "calls work", || {
            get(self.client.addr(PAY), "/").is_ok_and(|answer| answer.status == 200)
        });
    }
}

/// Starts a gateway from `backup` at a new address, with the context `copy`.
fn start_copy(mesh: &Mesh, backup: &Path) -> Process {
    let [backup, data_dir, key] = [backup.to_owned(), mesh.path("copy"), mesh.path("seal.key")]
        .map(|path| path.display().to_string());
    mesh.ok(&["restore", &backup, "--data-dir", &data_dir, "--seal-key-file", &key]);
    let ip = loopback();
    let line = format!(
        "gateway --cluster phx --region r --zone z --data-dir {data_dir} --listen {ip}:7443 \
         --admin {ip}:7444 --context copy"
    );
    mesh.process("copy", &line.split(' ').map(str::to_owned).collect::<Vec<_>>())
}

/// The cause with `reason` in the diagnosis of `context`, as text.
fn cause(mesh: &Mesh, context: &str, reason: &str) -> Option<String> {
    let output = mesh.run(&["diagnose", "-o", "json", "--context", context]);
    let diagnosis: Value = serde_json::from_str(&output.stdout).ok()?;
    let mut causes = diagnosis["causes"].as_array()?.iter();
    causes.find(|cause| cause["reason"] == reason).map(Value::to_string)
}

#[track_caller]
fn wait_refused(mesh: &Mesh, context: &str) {
    wait_until(2 * SOON, &format!("{context} says why it is refused"), || {
        cause(mesh, context, "link-down").is_some_and(|text| text.contains("another copy"))
    });
}

/// The gateways of phx, according to iad.
fn followed(mesh: &Mesh) -> String {
    mesh.json(&["link", "show", "phx", "--context", "iad"])["gateways"].to_string()
}

#[test]
fn a_copy_gets_the_links_only_once_the_original_is_silent() {
    let mesh = Mesh::new("second-copy");
    let iad = mesh.cluster("iad").start();
    let mut phx = mesh.cluster("phx").start();
    mesh.federate(&[&iad, &phx]);
    let calls = CrossClusterPair::start(&mesh, &iad, &phx);
    let original = phx.gateways[0].node();
    let _copy = start_copy(&mesh, &back_up(&mesh, &phx, "phx.backup"));
    wait_refused(&mesh, "copy");
    assert!(followed(&mesh).contains(&original));
    calls.wait_served();

    phx.gateways[0].process.kill();
    wait_until(2 * SOON, "iad follows the copy", || !followed(&mesh).contains(&original));
    phx.gateways[0].restart();
    wait_refused(&mesh, "phx");
}

#[test]
fn the_latest_restore_wins_whichever_backup_it_is_from() {
    let mesh = Mesh::new("restore-order");
    let (iad, mut phx) = mesh.pair(1);
    let calls = CrossClusterPair::start(&mesh, &iad, &phx);
    let older = back_up(&mesh, &phx, "older.backup");
    restore(&mesh, &mut phx, &older);
    let newer = back_up(&mesh, &phx, "newer.backup");
    // The newer one has a far higher revision.
    for backup in [&newer, &older, &newer] {
        let node = phx.gateways[0].node();
        wait_until(2 * SOON, "iad knows the gateway", || followed(&mesh).contains(&node));
        restore(&mesh, &mut phx, backup);
    }
    calls.wait_served();
}

#[test]
fn what_a_restore_has_undone_is_reported_until_it_is_repeated() {
    let mesh = Mesh::new("lost-denials");
    let [iad, mut phx, fra] = ["iad", "phx", "fra"].map(|name| mesh.cluster(name).start());
    mesh.federate(&[&iad, &phx, &fra]);
    let in_phx =
        |line: &str| mesh.ok(&format!("{line} --context phx").split(' ').collect::<Vec<_>>());
    drop(mesh.sidecar(&phx, "old").start());
    in_phx("credential create ana --role admin");
    let backup = back_up(&mesh, &phx, "phx.backup");
    in_phx("credential revoke ana");
    in_phx("revoke test/old");
    in_phx("federation refuse fra");
    // Its profile has been sent after the revocation, and reaches fra through iad.
    wait_until(SOON, "the others know", || cause(&mesh, "fra", "unlinked-member").is_some());

    restore(&mesh, &mut phx, &backup);
    let restored = cause(&mesh, "phx", "restored-registry").unwrap();
    assert!(restored.contains("personal credentials from before: ana;"), "{restored}");
    let mut lost = String::new();
    wait_until(2 * SOON, "both denials are reported", || {
        lost = cause(&mesh, "phx", "lost-denial").unwrap_or_default();
        lost.contains("/ns/test/sa/old`") && lost.contains("refuse fra`")
    });
    for command in lost.split('`').filter_map(|part| part.strip_prefix("causeway ")) {
        in_phx(command);
    }
    wait_until(SOON, "nothing is lost", || cause(&mesh, "phx", "lost-denial").is_none());
}

#[test]
fn a_rehearsal_checks_the_backup_and_its_key_and_writes_nothing() {
    let mesh = Mesh::new("rehearsal");
    let (_iad, phx) = mesh.pair(1);
    let backup = back_up(&mesh, &phx, "phx.backup").display().to_string();
    let rehearse = |backup: &str, key: &str| {
        let [key, data_dir] = [key, "unused"].map(|name| mesh.path(name).display().to_string());
        mesh.run(&[
            "restore",
            backup,
            "--seal-key-file",
            &key,
            "--data-dir",
            &data_dir,
            "--dry-run",
        ])
    };
    assert!(rehearse(&backup, "seal.key").ok().contains("links: iad"));
    std::fs::write(mesh.path("wrong.key"), "ab".repeat(32)).unwrap();
    rehearse(&backup, "wrong.key").refused(&["wrong-seal-key"]);
    rehearse(&backup, "missing.key").refused(&["the seal key is missing"]);
    let bytes = std::fs::read(&backup).unwrap();
    std::fs::write(&backup, &bytes[..bytes.len() - 1]).unwrap();
    rehearse(&backup, "seal.key").refused(&["truncated"]);
    assert!(!mesh.path("unused").exists());
}

#[test]
fn a_sidecar_serves_what_the_backup_has_and_outlasts_the_report_of_the_restore() {
    const NEW: &str = "new.shop:80";
    let mesh = Mesh::new("lost-service");
    let mut iad = mesh.cluster("iad").start();
    let [app, new_app] = ["payments", "new"].map(Service::http);
    mesh.sidecar(&iad, "pay").serve(PAY, app.addr()).start().process.terminate(SOON);
    let backup = back_up(&mesh, &iad, "iad.backup");
    let declare = "token create --service payments.shop --service new.shop --account payments";
    let declare = Vec::from_iter(declare.split(' '));
    let both = mesh.sidecar(&iad, "both").token(&mesh.ok(&declare));
    let mut both = both.serve(PAY, app.addr()).serve(NEW, new_app.addr()).start();
    restore(&mesh, &mut iad, &backup);

    let [web, job] =
        ["web", "job"].map(|name| mesh.sidecar(&iad, name).listen(PAY).listen(NEW).start());
    wait_until(SOON, "the older service is served", || works(job.addr(PAY)));
    allow(&mesh, &["web"]);
    wait_until(SOON, "its policies apply", || !works(job.addr(PAY)));
    assert!(works(web.addr(PAY)) && !works(web.addr(NEW)));
    let diagnosis = || mesh.run(&["diagnose"]).stdout;
    wait_until(SOON, "the loss is reported", || diagnosis().contains("new.shop by "));

    // Each deletion has an entry in the audit log, which then lacks the restore.
    let policy = |n| {
        document(
            "AccessPolicy",
            &format!("p{n}.other"),
            &json!({ "service": format!("s{n}.other") }),
        )
    };
    apply(&mesh, "iad", &Vec::from_iter((0..1001).map(policy)));
    mesh.ok(&["delete", "-f", mesh.path("documents.json").to_str().unwrap()]);
    assert!(!diagnosis().contains("restored-registry") && diagnosis().contains("new.shop by "));
    assert!(works(web.addr(PAY)));
    iad.gateways[0].process.kill();
    iad.gateways[0].restart();
    both.process.wait_log("service-unknown");

    mesh.ok(&declare);
    wait_until(SOON, "both are served", || works(web.addr(NEW)) && works(web.addr(PAY)));
    both.process.assert_running();
}
