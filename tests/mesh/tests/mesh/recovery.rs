//! A cluster that lost a majority of its voters, and gateways that lost their registry.

use causeway_test_mesh::{Gateway, Mesh, SOON, loopback, wait_for, wait_until};
use serde_json::Value;
use std::fs;
use std::time::Duration;

/// Time limit to report a missing registry. The gateway must not wait the 30 s allowed for a
/// registry to arrive.
const AT_ONCE: Duration = Duration::from_secs(15);

#[test]
fn printed_command_recovers_a_cluster_from_one_data_directory() {
    let mesh = Mesh::new("recovery");
    let mut iad = mesh.cluster("iad").gateways(3).start();
    mesh.wait_voters("iad", 3);
    let tokens = || mesh.json(&["token", "list", "--context", "iad"]);
    mesh.ok(&["token", "create", "--service", "orders.shop:80", "--context", "iad"]);
    let before = tokens();
    for gateway in &mut iad.gateways[1..] {
        gateway.process.kill();
        fs::remove_dir_all(&gateway.data_dir).unwrap();
    }
    let left = &mut iad.gateways[0];
    let command = format!("causeway gateways recover --data-dir {} --yes", left.data_dir.display());
    left.process.wait_log(&command);
    let (checks, _) = wait_for(SOON, "the check finds no quorum", || {
        let found = mesh.run(&["check", "--context", "iad", "-o", "json"]).stdout;
        let found: Vec<Value> = serde_json::from_str(&found).ok()?;
        let lost = |check: &Value| {
            check["cause"].as_str().is_some_and(|cause| cause.contains("no quorum"))
        };
        found.iter().any(lost).then_some(found)
    });
    let fixes: Vec<&str> = checks.iter().filter_map(|check| check["fix"].as_str()).collect();
    // One each for the registry, its voters, and the two lost gateways.
    assert_eq!(fixes.iter().filter(|fix| fix.contains(&command)).count(), 4, "{fixes:#?}");
    assert!(!fixes.iter().any(|fix| fix.contains("gateways remove")), "{fixes:#?}");

    let command: Vec<&str> = command.split(' ').skip(1).collect();
    mesh.run(&command).refused(&["stop that process"]);
    left.process.kill();
    mesh.ok(&command);
    left.restart();
    left.wait_ready();
    mesh.wait_voters("iad", 1);
    assert_eq!(tokens(), before);
    for _ in 0..2 {
        iad.add_at(loopback(), &[]);
    }
    assert_eq!(mesh.wait_voters("iad", 3).len(), 3);
}

#[test]
fn quorum_survives_gateways_that_restart_without_their_data() {
    let mesh = Mesh::new("no-volumes");
    let mut iad = mesh.cluster("iad").gateways(3).start();
    mesh.wait_voters("iad", 3);
    for gateway in iad.gateways[1..].iter_mut().rev() {
        assert_eq!(gateway.process.terminate(SOON).code(), Some(0), "{}", gateway.process.tail());
        fs::remove_dir_all(&gateway.data_dir).unwrap();
        gateway.restart();
        gateway.wait_ready();
    }
    wait_until(SOON, "changes are made", || {
        mesh.run(&["token", "create", "--context", "iad"]).code == Some(0)
    });
}

#[test]
fn restart_without_a_quorum_logs_the_remedy_once() {
    let mesh = Mesh::new("quorum-lost");
    let mut iad = mesh.cluster("iad").gateways(3).start();
    mesh.wait_voters("iad", 3);
    iad.gateways.iter_mut().for_each(|gateway| gateway.process.kill());
    let second = &iad.gateways[1];
    let mut args = mesh.gateway_args("iad", second.ip);
    let place = args.iter().position(|arg| arg == "--data-dir").unwrap();
    args[place + 1] = second.data_dir.display().to_string();
    args.extend(["--context", &second.context, "--join", ""].map(str::to_owned));
    let alone = mesh.process("alone", &args);
    alone.wait_log("causeway gateways recover --data-dir");
    // Each command waits a while for a leader.
    for _ in 0..2 {
        mesh.run(&["token", "create", "--context", &second.context]).refused(&["no-quorum"]);
    }
    let log = alone.log();
    assert_eq!(log.matches("causeway gateways recover").count(), 1, "{log}");
    assert!(!log.contains("openraft"), "{log}");
}

#[test]
fn a_missing_registry_directory_is_reported_at_once() {
    let mesh = Mesh::new("registry-missing");
    let mut iad = mesh.cluster("iad").gateways(3).start();
    mesh.wait_voters("iad", 3);
    let lose = |gateway: &mut Gateway| {
        gateway.process.kill();
        let registry = gateway.data_dir.join("registry");
        let kept = gateway.data_dir.join("kept");
        fs::rename(&registry, &kept).unwrap();
        gateway.restart();
        assert!(!gateway.process.wait_exit(AT_ONCE).success());
        gateway.process.wait_log("the registry is missing");
        assert!(
            gateway.process.log().contains(registry.to_str().unwrap()),
            "{}",
            gateway.process.tail()
        );
        let _ = fs::remove_dir_all(&registry);
        fs::rename(&kept, &registry).unwrap();
        gateway.restart();
        gateway.wait_ready();
    };
    // The gateway that created the cluster, and one that joined it.
    lose(&mut iad.gateways[0]);
    lose(&mut iad.gateways[1]);
}
