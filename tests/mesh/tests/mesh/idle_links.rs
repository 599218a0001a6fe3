//! A link without traffic sends few packets, and still reacts to failures in time.

use crate::traffic::Traffic;
use causeway_test_mesh::{Gateway, Mesh, SOON, Service, get, wait_until, within};
use rustix::process::Signal;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

const PROBES: &str = "causeway_forwarder_probes_sent_total";
const RECEIVED: &str = "causeway_forwarder_packets_received_total";
/// The probe interval of an idle link.
const WINDOW: Duration = Duration::from_secs(5);
/// Stalls of a busy machine look like faults, and delay idleness.
const IDLE_LIMIT: Duration = Duration::from_secs(90);

/// Waits until the `counter` of `gateway` has grown by at most `limit` in a whole [`WINDOW`].
#[track_caller]
fn wait_at_most(gateway: &Gateway, counter: &str, limit: f64) {
    let mut samples = VecDeque::new();
    wait_until(IDLE_LIMIT, &format!("at most {limit} of {counter} in {WINDOW:?}"), || {
        let before = Instant::now();
        let count = gateway.scrape().sum(counter, "");
        assert!(count > 0.0, "no {counter}");
        samples.push_back((Instant::now(), count));
        samples.retain(|(_, earlier)| count - earlier <= limit);
        before >= samples[0].0 + WINDOW
    });
}

#[test]
fn an_idle_link_sends_few_packets_and_its_failure_shows_in_time() {
    let mesh = Mesh::new("idle-link");
    let [iad, phx] = ["iad", "phx"].map(|name| mesh.cluster(name).flag("--threads", "2").start());
    mesh.link(&iad, &phx);
    // each gateway of an active link receives about 80
    wait_at_most(&phx.gateways[0], RECEIVED, 16.0);
    let state = || mesh.json(&["link", "show", "phx", "--context", "iad"])["state"].clone();
    assert_eq!(state(), "up");

    phx.gateways[0].process.signal(Signal::STOP);
    wait_until(within(Duration::from_millis(2500)), "the link is down", || state() == "down");
    phx.gateways[0].process.signal(Signal::CONT);
    wait_until(SOON, "the link is up", || state() == "up");
}

#[test]
fn the_first_request_on_an_idle_link_avoids_a_gateway_that_has_just_died() {
    let mesh = Mesh::new("idle-link-failover");
    let iad = mesh.cluster("iad").flag("--threads", "2").start();
    let mut phx = mesh.cluster("phx").gateways(2).start();
    mesh.link(&iad, &phx);
    let service = Service::http("payments");
    let _pay = mesh.sidecar(&phx, "pay").serve("payments.shop:80", service.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen("payments.shop:80").start();
    mesh.ok(&["export", "payments.shop", "--context", "phx"]);
    mesh.wait_offer("iad", "payments.shop", "phx", 1);
    let forwarded =
        |gateway: &Gateway| gateway.scrape().sum("causeway_forwarder_packets_forwarded_total", "");
    let traffic = Traffic::start(web.addr("payments.shop:80"));
    traffic.wait_progress(50);
    assert!(traffic.end().is_empty());
    let busiest = usize::from(forwarded(&phx.gateways[1]) > forwarded(&phx.gateways[0]));

    // the four paths of an active link get 40
    wait_at_most(&iad.gateways[0], PROBES, 16.0);
    phx.gateways[busiest].process.kill();
    let began = Instant::now();
    assert_eq!(get(web.addr("payments.shop:80"), "/").unwrap().status, 200);
    let elapsed = began.elapsed();
    println!("the first request took {elapsed:?}");
    assert!(elapsed < within(Duration::from_millis(400)), "{elapsed:?}");
}
