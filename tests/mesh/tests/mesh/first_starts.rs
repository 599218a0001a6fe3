//! The first start of a gateway: what it writes and logs, and when it is refused.

use causeway_test_mesh::{Mesh, SOON, loopback, wait_until};
use std::fs;

#[test]
fn an_admin_api_on_every_address_is_reached_at_the_advertised_one() {
    let mesh = Mesh::new("admin-everywhere");
    let ip = loopback();
    let mut args = mesh.gateway_args("iad", ip);
    let place = args.iter().position(|arg| arg == "--admin").unwrap();
    args[place + 1] = "0.0.0.0:0".to_owned();
    let mut gateway = mesh.process("iad", &args);
    gateway.wait_log("the gateway is ready");
    gateway.assert_running();
    let context = fs::read_to_string(mesh.path("contexts/iad.toml")).unwrap();
    assert!(context.contains(&format!("admin = \"https://{ip}:")), "{context}");
    let checks = mesh.ok(&["check", "--context", "iad"]);
    assert!(checks.contains(&format!("{ip}:7443")) && !checks.contains("0.0.0.0"), "{checks}");
}

#[test]
fn bootstrap_at_the_address_of_an_existing_cluster_is_refused() {
    let mesh = Mesh::new("first-start-again");
    let iad = mesh.cluster("iad").start();
    let mut args = mesh.gateway_args("iad", loopback());
    args.extend(["--advertise".to_owned(), iad.gateways[0].overlay().to_string()]);
    let mut second = mesh.process("second", &args);
    assert!(!second.wait_exit(SOON).success());
    let said = second.log();
    assert!(said.contains("already exists") && said.contains("--join"), "{said}");
}

#[test]
fn unwritable_context_directory_falls_back_to_the_data_directory() {
    let mesh = Mesh::new("read-only");
    // Put a file where the directory belongs. Even root cannot write below a file.
    fs::write(mesh.path("contexts"), "").unwrap();
    let gateway = mesh.process("iad", &mesh.gateway_args("iad", loopback()));
    gateway.wait_log("the gateway is ready");
    let context = mesh.path("iad-data/contexts/iad.toml");
    wait_until(SOON, "the context is written", || context.exists());
    mesh.ok(&["status", "--credential", context.to_str().unwrap()]);
}

#[test]
fn a_normal_start_logs_no_warning() {
    let mesh = Mesh::new("quiet-start");
    let mut iad = mesh.cluster("iad").start();
    let phx = mesh.cluster("phx").start();
    mesh.link(&iad, &phx);
    for _ in 0..2 {
        iad.add_at(loopback(), &[]);
    }
    mesh.wait_voters("iad", 3);
    for gateway in iad.gateways.iter().chain(&phx.gateways) {
        let log = gateway.process.log();
        let bad: Vec<&str> =
            log.lines().filter(|line| line.contains("WARN") || line.contains("Other(")).collect();
        assert!(bad.is_empty(), "{}: {bad:#?}", gateway.process.name());
    }
}
