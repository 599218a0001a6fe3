//! Operator credentials: roles, audit records, expiry and revocation.

use causeway_test_mesh::{Mesh, SOON, wait_for, wait_until};

#[test]
fn a_credential_grants_its_role_until_it_is_revoked() {
    let mesh = Mesh::new("operators");
    let iad = mesh.cluster("iad").start();
    let file = |name: &str| mesh.path(&format!("{name}.toml")).display().to_string();
    for (name, role) in [("ana", "viewer"), ("ben", "operator"), ("eve", "admin")] {
        let create = [
            "credential",
            "create",
            name,
            "--role",
            role,
            "-o",
            &file(name),
            "--context",
            iad.name(),
        ];
        assert_eq!(mesh.ok(&create), "");
    }
    let ana = file("ana");
    let ben = file("ben");
    let eve = file("eve");
    let run = |args: &[&str], who: &str| mesh.run(&[args, &["--credential", who]].concat());

    run(&["services"], &ana).ok();
    let service = ["token", "create", "--service", "orders.shop:80"];
    run(&service, &ana).refused(&[
        "role-too-low",
        "creating a token needs the role operator, but your credential (ana) has the role viewer",
    ]);
    run(&service, &ben).ok();
    run(&["export", "orders.shop"], &ben).ok();
    run(&["link", "invite"], &ben).refused(&["inviting another cluster needs the role admin"]);
    run(&["token", "create", "--role", "gateway"], &ben)
        .refused(&["a token for a gateway needs the role admin"]);
    run(&["link", "invite"], &eve).ok();

    let audit = run(&["audit"], &ana).ok();
    let export = audit.lines().find(|line| line.contains(" export ")).expect(&audit);
    assert!(
        export.contains("ben at 127.") && export.contains("orders.shop to all clusters"),
        "{export}"
    );

    run(&["credential", "revoke", "ben"], &eve).ok();
    assert!(run(&["audit"], &ana).ok().contains(", the credential of ben"));
    run(&["services"], &ben).refused(&["unauthorized", "revoked"]);
    let listed = run(&["credential", "list"], &ana).ok();
    assert!(
        listed.lines().any(|line| line.starts_with("ben") && line.contains("revoked")),
        "{listed}"
    );

    // A copy of the context that the gateway wrote.
    let context = mesh.path("contexts/iad.toml");
    let copy = file("copy");
    std::fs::copy(&context, &copy).unwrap();
    run(&["credential", "revoke", "gateways"], &copy).refused(&["credential-in-use"]);
    run(&["credential", "revoke", "gateways"], &eve).ok();
    run(&["services"], &copy).refused(&["unauthorized"]);
    wait_until(SOON, "the gateway writes a context with another credential", || {
        mesh.run(&["status", "--context", iad.name()]).code == Some(0)
    });
}

#[test]
fn a_credential_expires_after_its_ttl() {
    let mesh = Mesh::new("credential-time");
    let _iad = mesh.cluster("iad").start();
    let file = mesh.path("tom.toml").display().to_string();
    mesh.ok(&["credential", "create", "tom", "--ttl", "5s", "-o", &file, "--context", "iad"]);
    let services = || mesh.run(&["services", "--credential", &file]);
    services().ok();
    let (refused, _) =
        wait_for(SOON, "its time is over", || Some(services()).filter(|ran| ran.code != Some(0)));
    refused.refused(&["unauthorized", "expired"]);
}
