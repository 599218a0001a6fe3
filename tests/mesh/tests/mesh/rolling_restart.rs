//! Rolling restarts of gateways and sidecars under load. Gateways may return at new addresses, as
//! pods do.

use crate::traffic::{ConnectionLoad, EchoStream, Traffic, echoes};
use causeway_test_mesh::{
    Mesh, SOON, Service, SidecarBuilder, get, is_measured, loopback, skip, wait_until, within,
};
use std::fs;
use std::time::{Duration, Instant};

/// Requests per second while gateways move.
const RATE: u32 = 50;

#[test]
fn a_rolling_restart_of_gateways_and_peers_fails_no_connection() {
    let mesh = Mesh::new("rolling-restart");
    let (mut iad, mut phx) = mesh.pair(2);
    let service = Service::echo();
    let mut peers: Vec<_> = (0..3)
        .map(|at| {
            mesh.sidecar(&phx, &format!("pay-{at}"))
                .serve("payments.shop:80", service.addr())
                .start()
        })
        .collect();
    let web = mesh.sidecar(&iad, "web").listen("payments.shop:80").start();
    mesh.ok(&["export", "payments.shop", "--context", "phx"]);
    mesh.wait_offer("iad", "payments.shop", "phx", 3);
    let addr = web.addr("payments.shop:80");
    wait_until(SOON, "the first connection", || echoes(addr));
    let connecting = ConnectionLoad::start(addr, 4);
    connecting.wait_progress(100);

    // In the default run, one gateway of the second cluster is enough.
    let all = if is_measured() { 3 } else { 1 };
    for (cluster, count) in [(&mut iad, 3), (&mut phx, all)] {
        for gateway in cluster.gateways.iter_mut().take(count) {
            let began = Instant::now();
            let exit = gateway.process.terminate(SOON);
            assert_eq!(exit.code(), Some(0), "{}", gateway.process.tail());
            let stopped = began.elapsed();
            connecting.wait_progress(50);
            gateway.restart();
            gateway.wait_ready();
            println!(
                "{} stopped in {stopped:?}, is ready after {:?}",
                gateway.process.name(),
                began.elapsed()
            );
            connecting.wait_progress(50);
        }
    }
    for peer in &mut peers {
        let began = Instant::now();
        assert_eq!(peer.process.terminate(SOON).code(), Some(0), "{}", peer.process.tail());
        let stopped = began.elapsed();
        connecting.wait_progress(50);
        peer.restart();
        peer.wait_ready();
        println!(
            "{} stopped in {stopped:?}, is ready after {:?}",
            peer.process.name(),
            began.elapsed()
        );
        let used =
            || peer.scrape().sum("causeway_sidecar_connections_total", "direction=\"inbound\"");
        wait_until(SOON, "the restarted one is used again", || used() > 0.0);
    }
    connecting.wait_progress(50);
    let (done, slowest) = connecting.assert_no_failures();
    println!("{done} connections, the slowest took {slowest:?}");
}

#[test]
fn only_gateway_stops_quickly_and_streams_resume_after_restart() {
    let mesh = Mesh::new("only-gateway");
    let (mut iad, mut phx) = mesh.pair(1);
    let service = Service::echo();
    let pay = mesh.sidecar(&phx, "pay").serve("payments.shop:80", service.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen("payments.shop:80").start();
    mesh.ok(&["export", "payments.shop", "--context", "phx"]);
    mesh.wait_offer("iad", "payments.shop", "phx", 1);
    let talk = EchoStream::start(web.addr("payments.shop:80"));
    for (cluster, sidecar) in [(&mut phx, &pay), (&mut iad, &web)] {
        let gateway = &mut cluster.gateways[0];
        talk.wait_progress();
        let began = Instant::now();
        assert_eq!(gateway.process.terminate(SOON).code(), Some(0), "{}", gateway.process.tail());
        let stopped = began.elapsed();
        // By this time, retransmissions have backed off to several seconds.
        sidecar.process.wait_log("cannot reattach");
        gateway.restart();
        gateway.wait_ready();
        let resumed = talk.wait_progress();
        println!(
            "{} stopped in {stopped:?}, streams go on {resumed:?} after it is back",
            gateway.process.name()
        );
        assert!(stopped < within(Duration::from_secs(1)), "it took {stopped:?} to stop");
        assert!(resumed < within(Duration::from_secs(1)), "streams go on after {resumed:?} only");
    }
}

#[test]
fn a_port_is_added_to_a_live_service_and_removed_without_a_failed_request() {
    let mesh = Mesh::new("ports-change");
    let iad = mesh.cluster("iad").start();
    let page = Service::http("page");
    let orders = ["token", "create", "--service", "orders.shop:80/http", "--uses", "12"];
    let token = mesh.ok(&[&orders[..], &["--context", "iad"]].concat());
    let start = |name: &str, ports: &[&str]| {
        let serve = |sidecar: SidecarBuilder, port: &&str| {
            let service = format!("orders.shop:{port}");
            sidecar.serve(&service, page.addr())
        };
        ports.iter().fold(mesh.sidecar(&iad, name).token(&token), serve).start()
    };
    let names = |version: &str| [0, 1, 2, 3].map(|at| format!("{version}-{at}"));
    let mut endpoints = names("first").map(|name| start(&name, &["80/http"]));
    let web = mesh.sidecar(&iad, "web").listen("orders.shop:80").listen("orders.shop:9090").start();
    let answers = |port: &str| get(web.addr(port), "/").is_ok_and(|answer| answer.status == 200);
    wait_until(SOON, "the first request", || answers("orders.shop:80"));
    let traffic = Traffic::paced(web.addr("orders.shop:80"), RATE);

    let mut update = |version: &str, ports: &[&str]| {
        let file = mesh.path("orders.yaml");
        let head = "apiVersion: causeway/v1\nkind: Service\nmetadata: { name: orders.shop }";
        let document = format!("{head}\nspec: {{ ports: [{}] }}\n", ports.join(", "));
        fs::write(&file, document).unwrap();
        mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"]);
        for (endpoint, name) in endpoints.iter_mut().zip(names(version)) {
            let mut old = std::mem::replace(endpoint, start(&name, ports));
            assert_eq!(old.process.terminate(SOON).code(), Some(0), "{}", old.process.tail());
            traffic.wait_progress(u64::from(RATE / 2));
        }
    };
    update("second", &["80/http", "9090/http"]);
    wait_until(SOON, "the new port answers", || answers("orders.shop:9090"));
    update("third", &["80/http"]);
    traffic.assert_no_failures();
}

#[test]
fn gateways_that_come_back_at_other_addresses_fail_no_request() {
    move_gateways(&Mesh::new("moving-gateways"));
}

#[test]
fn gateways_whose_names_get_other_addresses_fail_no_request() {
    if !is_measured() {
        let name = "rolling_restart::gateways_whose_names_get_other_addresses_fail_no_request";
        return skip(name, "slow, and much like the one without names: set CAUSEWAY_SLOW=1");
    }
    match Mesh::with_names("moving-names") {
        Ok(mesh) => move_gateways(&mesh),
        Err(why) => skip("gateways whose names get other addresses", &why),
    }
}

/// Restarts the gateways of two clusters at new addresses, one at a time, under load.
fn move_gateways(mesh: &Mesh) {
    let (mut iad, mut phx) = mesh.pair(3);
    let page = Service::http("page");
    let _pay = mesh.sidecar(&phx, "pay").serve("payments.shop:80/http", page.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen("payments.shop:80").start();
    mesh.ok(&["export", "payments.shop", "--context", "phx"]);
    mesh.wait_offer("iad", "payments.shop", "phx", 1);
    let addr = web.addr("payments.shop:80");
    wait_until(SOON, "the first request", || {
        get(addr, "/").is_ok_and(|answer| answer.status == 200)
    });
    let traffic = Traffic::paced(addr, RATE);
    // In the default run, two gateways of one cluster and one of the other are enough.
    let (here, there) = if is_measured() { (3, 3) } else { (2, 1) };
    for (cluster, count) in [(&mut iad, here), (&mut phx, there)] {
        for gateway in cluster.gateways.iter_mut().take(count) {
            let began = Instant::now();
            assert_eq!(
                gateway.process.terminate(SOON).code(),
                Some(0),
                "{}",
                gateway.process.tail()
            );
            let stopped = began.elapsed();
            // About the time that a pod takes to start.
            traffic.wait_progress(u64::from(RATE));
            gateway.restart_at(loopback());
            gateway.wait_ready();
            let ready = began.elapsed();
            println!("{} stopped in {stopped:?}, is ready after {ready:?}", gateway.process.name());
            traffic.wait_progress(u64::from(2 * RATE));
        }
    }
    traffic.assert_no_failures();
}
