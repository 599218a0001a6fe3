//! Every gateway has its cluster's statistics, and linked clusters learn only about exports.

use causeway_test_mesh::{Mesh, SOON, Service, Sidecar, get, wait_until};
use rustix::process::Signal;
use serde_json::Value;

/// The requests to `service` in the last hour according to `context`, or `None` if it is unknown.
fn requests(mesh: &Mesh, context: &str, service: &str) -> Option<u64> {
    let stats = mesh.json(&["stat", "--window", "1h", "--context", context]);
    let row = stats["services"].as_array()?.iter().find(|row| row["service"] == service)?;
    row["traffic"]["requests"].as_u64()
}

fn call(client: &Sidecar, service: &str, times: usize) {
    let addr = client.addr(&format!("{service}:80"));
    (0..times).for_each(|_| assert_eq!(get(addr, "/").unwrap().status, 200));
}

#[test]
fn statistics_are_the_same_everywhere_and_outlive_the_gateways_that_received_them() {
    let mesh = Mesh::new("statistics-siblings");
    let mut iad = mesh.cluster("iad").gateways(3).start();
    let application = Service::http("pay");
    let _pay = mesh.sidecar(&iad, "pay").serve("pay.shop:80/http", application.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen("pay.shop:80").start();
    mesh.wait_offer("iad", "pay.shop", "iad", 1);
    call(&web, "pay.shop", 25);
    for gateway in &iad.gateways {
        wait_until(SOON, &format!("{} counts each request once", gateway.context), || {
            requests(&mesh, &gateway.context, "pay.shop") == Some(25)
        });
    }
    iad.gateways[..2].iter_mut().for_each(|gateway| gateway.process.kill());
    assert_eq!(requests(&mesh, &iad.gateways[2].context, "pay.shop"), Some(25));
}

#[test]
fn a_gateway_that_has_missed_reports_says_so() {
    let mesh = Mesh::new("statistics-missed");
    let iad = mesh.cluster("iad").gateways(3).start();
    let application = Service::http("pay");
    let _pay = mesh.sidecar(&iad, "pay").serve("pay.shop:80/http", application.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen("pay.shop:80").start();
    mesh.wait_offer("iad", "pay.shop", "iad", 1);
    let running = &iad.gateways[0];
    let frozen = &iad.gateways[2];
    frozen.process.signal(Signal::STOP);
    running.process.wait_log("cannot connect to a gateway of this cluster");
    call(&web, "pay.shop", 5);
    wait_until(SOON, "the calls are counted", || {
        requests(&mesh, &running.context, "pay.shop") == Some(5)
    });
    frozen.process.signal(Signal::CONT);
    wait_until(SOON, "the gateway warns of the gap", || {
        let stats = mesh.json(&["stat", "--window", "1h", "--context", &frozen.context]);
        stats["gaps"].to_string().contains("counts may be too low")
    });
}

#[test]
fn a_linked_cluster_learns_the_totals_of_exported_services_and_nothing_else() {
    let mesh = Mesh::new("statistics-links");
    let (iad, mut phx) = mesh.pair(1);
    let application = Service::http("pay");
    let server = mesh.sidecar(&phx, "pay").serve("pay.shop:80/http", application.addr());
    let _server = server.serve("ledger.shop:80/http", application.addr()).start();
    mesh.ok(&["export", "pay.shop", "--context", "phx"]);
    let hidden = mesh.sidecar(&phx, "hidden").listen("pay.shop:80").listen("ledger.shop:80");
    let hidden = hidden.start();
    let web = mesh.sidecar(&iad, "web").listen("pay.shop:80").start();
    mesh.wait_offer("iad", "pay.shop", "phx", 1);
    call(&hidden, "pay.shop", 7);
    call(&hidden, "ledger.shop", 3);
    call(&web, "pay.shop", 5);
    for context in ["phx", "iad"] {
        wait_until(SOON, &format!("{context} counts the calls of both clusters"), || {
            requests(&mesh, context, "pay.shop") == Some(12)
        });
    }
    assert_eq!(requests(&mesh, "phx", "ledger.shop"), Some(3));
    for command in [&["stat"][..], &["stat", "pay.shop"], &["edges"]] {
        let seen = mesh.json(&[command, &["--window", "1h", "--context", "iad"]].concat());
        let seen = seen.to_string();
        assert!(!seen.contains("hidden") && !seen.contains("ledger"), "{seen}");
    }

    phx.gateways[0].process.kill();
    wait_until(SOON, "iad says that only its own calls are known", || {
        let stats: Value = mesh.json(&["stat", "--window", "1h", "--context", "iad"]);
        stats["clusters"][1]["incomplete"].is_string()
            && stats["services"][0]["traffic"]["requests"] == 5
    });
}
