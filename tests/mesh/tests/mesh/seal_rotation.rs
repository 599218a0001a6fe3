//! Rotation of the seal key.

use causeway_test_mesh::{Gateway, Mesh, SOON, loopback, wait_until};
use std::fs;

fn keys(gateway: &Gateway) -> String {
    fs::read_to_string(gateway.data_dir.join("seal.key")).unwrap()
}

fn rotate(mesh: &Mesh, context: &str) {
    mesh.ok(&["ca", "rotate-seal-key", "--context", context]);
}

#[test]
fn the_old_key_opens_nothing_new_and_everything_old_keeps_working() {
    let mesh = Mesh::new("seal-key");
    let path = |name: &str| mesh.path(name).display().to_string();
    let mut iad = mesh.cluster("iad").gateways(3).start();
    iad.add_forwarder();
    mesh.wait_voters("iad", 3);
    let old_key = keys(&iad.gateways[0]);
    fs::write(path("old.key"), &old_key).unwrap();
    fs::copy(path("contexts/iad.toml"), path("shared.toml")).unwrap();
    mesh.ok(&[
        "credential",
        "create",
        "own",
        "--role",
        "admin",
        "-o",
        &path("own.toml"),
        "--context",
        "iad",
    ]);
    mesh.ok(&["backup", "-o", &path("old.backup"), "--context", "iad"]);

    let absent = if iad.leader("iad") == 2 { 1 } else { 2 };
    iad.gateways[absent].process.kill();
    let own = |args: &[&str]| mesh.ok(&[args, &["--credential", &path("own.toml")]].concat());
    let tokens = [(); 2].map(|()| {
        let token = own(&["token", "create", "--service", "db.shop:80"]);
        own(&["ca", "rotate-seal-key"]);
        token
    });
    let new_key = keys(&iad.gateways[0]);
    assert!(new_key.lines().count() == 3 && new_key.ends_with(&old_key));
    fs::write(path("new.key"), &new_key).unwrap();
    own(&["backup", "-o", &path("new.backup")]);
    for (backup, key) in [("old", "old"), ("old", "new"), ("new", "old"), ("new", "new")] {
        let [file, key_file, dir] =
            [format!("{backup}.backup"), format!("{key}.key"), format!("{backup}-{key}")]
                .map(|name| path(&name));
        let restored =
            mesh.run(&["restore", &file, "--data-dir", &dir, "--seal-key-file", &key_file]);
        match (backup, key) {
            ("new", "old") => restored.refused(&["does not unseal"]),
            _ => restored.ok(),
        };
    }
    mesh.run(&["status", "--credential", &path("shared.toml")]).refused(&["credential"]);

    iad.gateways[absent].restart();
    wait_until(SOON, "the absent gateway has the key", || keys(&iad.gateways[absent]) == new_key);
    // A secret store puts the old file back.
    for gateway in &mut iad.gateways[..3] {
        gateway.process.kill();
        fs::write(gateway.data_dir.join("seal.key"), &old_key).unwrap();
    }
    iad.gateways[..3].iter_mut().for_each(Gateway::restart);
    iad.gateways[..3].iter_mut().for_each(Gateway::wait_ready);
    iad.leader("iad");
    for (token, name) in tokens.iter().zip(["first", "second"]) {
        mesh.sidecar(&iad, name).token(token).listen("db.shop:80").start();
    }
    assert_eq!(keys(iad.add_at(loopback(), &[])), new_key);
    let files =
        fs::read_dir(&iad.gateways[3].data_dir).unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(files.filter(|name| name.to_string_lossy().contains("seal")).count(), 0);
}

#[test]
fn a_member_keeps_its_key_until_it_joins_again() {
    let mesh = Mesh::new("seal-member");
    let [iad, phx, _lhr] = ["iad", "phx", "lhr"].map(|name| mesh.cluster(name).start());
    mesh.federate(&[&iad, &phx]);
    let invite = || mesh.ok(&["federation", "invite", "--context", "iad"]);
    let invitation = invite();
    rotate(&mesh, "iad");
    rotate(&mesh, "phx");
    mesh.ok(&["federation", "join", &invitation, "--context", "lhr"]);
    mesh.wait_member("phx", "lhr", "up");

    mesh.ok(&["federation", "leave", "--context", "phx"]);
    wait_until(SOON, "the others know", || {
        !mesh.ok(&["link", "list", "--context", "iad"]).contains("phx")
    });
    mesh.ok(&["federation", "join", &invite(), "--context", "phx"]);
    mesh.wait_member("lhr", "phx", "key-changed");
    mesh.ok(&["federation", "accept", "phx", "--context", "lhr"]);
    mesh.wait_member("lhr", "phx", "up");
    mesh.wait_member("phx", "lhr", "up");
}
