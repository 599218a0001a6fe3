//! Idle sidecars send little, and failures are still noticed in time.

use causeway_test_mesh::{
    Cluster, Mesh, SOON, Service, Sidecar, get, is_measured, wait_until, within,
};
use rustix::process::Signal;
use std::time::{Duration, Instant};

const SERVICE: &str = "page.shop:80";
/// One period of the slowest timers: keep-alives and status reports.
const WINDOW: Duration = Duration::from_secs(10);

fn probes(sidecar: &Sidecar) -> f64 {
    sidecar.scrape().sum("causeway_overlay_probes_sent_total", "")
}

/// Waits until `sidecar` probes less often than one with streams, which sends two per second to
/// each of the `gateways`.
fn wait_idle(sidecar: &Sidecar, gateways: f64) {
    let mut window = (Instant::now(), probes(sidecar));
    wait_until(2 * SOON, "the sidecar is idle", || {
        let seconds = window.0.elapsed().as_secs_f64();
        seconds >= 2.0 && {
            let (_, before) = std::mem::replace(&mut window, (Instant::now(), probes(sidecar)));
            window.1 - before < 1.4 * gateways * seconds
        }
    });
}

fn call(client: &Sidecar) -> Duration {
    let began = Instant::now();
    assert_eq!(get(client.addr(SERVICE), "/").unwrap().text(), "page");
    began.elapsed()
}

fn sessions(cluster: &Cluster) -> f64 {
    cluster.gateways[0].scrape().sum("causeway_control_connections", "")
}

#[test]
fn idle_peers_with_three_gateways_send_few_packets_and_keep_their_sessions() {
    let mesh = Mesh::new("idle-packets");
    let page = Service::http("page");
    let iad = mesh.cluster("iad").gateways(3).start();
    let server = mesh.sidecar(&iad, "server").serve(SERVICE, page.addr()).start();
    let client = mesh.sidecar(&iad, "client").listen(SERVICE).start();
    call(&client);
    let both = [&client, &server];
    both.iter().for_each(|sidecar| wait_idle(sidecar, 3.0));
    let count = || {
        let scrapes = both.map(Sidecar::scrape);
        [
            "overlay_probes_sent",
            "overlay_probes_missed",
            "overlay_sent_datagrams",
            "control_reconnects",
        ]
        .map(|name| format!("causeway_{name}_total"))
        .map(|name| scrapes.iter().map(|scrape| scrape.sum(&name, "")).sum::<f64>())
    };
    let began = Instant::now();
    let before = count();
    std::thread::sleep(WINDOW);
    let after = count();
    let seconds = began.elapsed().as_secs_f64();
    let [probes, missed, quic, reconnects] =
        std::array::from_fn(|at| (after[at] - before[at]) / seconds / 2.0);
    println!("per sidecar and second: {probes:.1} probes, {missed:.1} missed, {quic:.1} QUIC");
    // On busy cores, late replies cause more probes and retransmissions.
    let (max_probes, max_quic) = if is_measured() { (3.8, 0.8) } else { (5.5, 1.8) };
    assert!(probes > 2.0 && probes - missed < max_probes && quic < max_quic);
    assert!(reconnects <= 0.0, "{}", client.process.tail());
    call(&client);
}

#[test]
fn the_first_call_after_idleness_avoids_gateways_that_have_just_died() {
    let mesh = Mesh::new("idle-failover");
    let page = Service::http("page");
    let (mut iad, mut phx) = mesh.pair(2);
    let server = mesh.sidecar(&phx, "server").serve(SERVICE, page.addr()).start();
    mesh.ok(&["export", "page.shop", "--context", "phx"]);
    mesh.wait_offer("iad", "page.shop", "phx", 1);
    // Connections are hashed over the gateways, so several make it likely that one is hit.
    let clients = ["a", "b", "c"].map(|name| mesh.sidecar(&iad, name).listen(SERVICE).start());
    clients.iter().for_each(|client| _ = call(client));
    wait_idle(&server, 2.0);
    iad.gateways[1].process.kill();
    phx.gateways[1].process.kill();
    let times = std::thread::scope(|scope| {
        clients
            .each_ref()
            .map(|client| scope.spawn(|| call(client)))
            .map(|thread| thread.join().unwrap())
    });
    println!("the first calls took {times:?}");
    assert!(times.iter().all(|time| *time < within(Duration::from_millis(600))), "{times:?}");
}

#[test]
fn a_silent_idle_sidecar_loses_its_lease_and_session_and_returns() {
    let mesh = Mesh::new("idle-silence");
    let page = Service::http("page");
    let iad = mesh.cluster("iad").start();
    let server = mesh.sidecar(&iad, "server").serve(SERVICE, page.addr()).start();
    wait_idle(&server, 1.0);
    assert!(sessions(&iad) > 0.0);
    // Right after a probe, the lease has the longest time left.
    let before = probes(&server);
    wait_until(SOON, "the next probe", || probes(&server) > before);
    server.process.signal(Signal::STOP);
    let stopped = Instant::now();
    mesh.wait_offer("iad", "page.shop", "iad", 0);
    let gone = stopped.elapsed();
    wait_until(Duration::from_secs(20), "the session ends", || sessions(&iad) < 1.0);
    println!("gone after {gone:?}, without a session after {:?}", stopped.elapsed());
    assert!(gone < within(Duration::from_secs(2)), "{gone:?}");
    server.process.signal(Signal::CONT);
    let resumed = Instant::now();
    mesh.wait_offer("iad", "page.shop", "iad", 1);
    assert!(resumed.elapsed() < within(Duration::from_secs(2)), "{:?}", resumed.elapsed());
}
