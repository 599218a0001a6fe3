//! Two clusters connected by a lossy WAN. Slow: runs only with `CAUSEWAY_SLOW=1`.

use causeway_test_mesh::{Cluster, Mesh, Service, get, is_measured, loopback, skip};
use causeway_wan::{Impairment, Relay};
use std::time::{Duration, Instant};

const DOWNLOADS: usize = 8;
const SIZE: usize = 24 << 20;
/// Minimum combined goodput of the downloads, in bits per second.
const GOODPUT: f64 = 100e6;

/// Starts iad and phx, and links them over `path`.
pub(crate) fn linked_over(mesh: &Mesh, path: Impairment) -> ([Cluster; 2], Vec<Relay>) {
    let mut relays = Vec::new();
    let [iad, phx] = ["iad", "phx"].map(|name| {
        let ip = loopback();
        // Traffic to this cluster passes through its relay.
        let relay =
            Relay::start((loopback(), 7443).into(), (ip, 7443).into(), path, path, 1).unwrap();
        let [far, near] = [format!("link={}", relay.local_addr()), format!("cluster={ip}:7443")];
        relays.push(relay);
        mesh.cluster(name).at(&[ip]).flag("--advertise", &far).flag("--advertise", &near).start()
    });
    mesh.link(&iad, &phx);
    ([iad, phx], relays)
}

#[test]
fn link_bench_reports_the_rate_and_rtt_of_a_known_link() {
    const RATE: u64 = 50_000_000;
    if !is_measured() {
        return skip(
            "wan::link_bench_reports_the_rate_and_rtt_of_a_known_link",
            "slow: set CAUSEWAY_SLOW=1",
        );
    }
    let mesh = Mesh::new("wan-bench");
    let path = Impairment::CLEAR.with_delay(Duration::from_millis(40)).with_loss(0.01);
    let _linked = linked_over(&mesh, path.with_rate(RATE.try_into().unwrap(), 500_000));
    let bench = mesh.json(&["link", "bench", "phx", "--duration", "6s", "--context", "iad"]);
    println!("{bench}");
    let share = bench["bits_per_second"].as_f64().unwrap() / RATE as f64;
    assert!((0.8..=1.0).contains(&share), "{bench}");
    assert!((80_000..100_000).contains(&bench["idle_rtt_us"].as_u64().unwrap()), "{bench}");
    assert!(bench["loss_ratio"].as_f64() > Some(0.005), "{bench}");
}

#[test]
fn downloads_over_a_lossy_wan_are_whole_and_fast() {
    if !is_measured() {
        return skip(
            "wan::downloads_over_a_lossy_wan_are_whole_and_fast",
            "slow: set CAUSEWAY_SLOW=1",
        );
    }
    let mesh = Mesh::new("wan");
    let path = Impairment::CLEAR.with_delay(Duration::from_millis(40)).with_loss(0.01);
    let ([iad, phx], _relays) = linked_over(&mesh, path);
    let service = Service::http("payments");
    let _pay = mesh.sidecar(&phx, "pay").serve("payments.shop:80", service.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen("payments.shop:80").start();
    mesh.ok(&["export", "payments.shop", "--context", "phx"]);
    mesh.wait_offer("iad", "payments.shop", "phx", 1);
    let addr = web.addr("payments.shop:80");
    let began = Instant::now();
    assert_eq!(get(addr, "/").unwrap().text(), "payments");
    assert!(began.elapsed() >= Duration::from_millis(80), "no delay: {:?}", began.elapsed());

    let began = Instant::now();
    let downloads: Vec<_> = (0..DOWNLOADS)
        .map(|_| {
            std::thread::spawn(move || {
                get(addr, &format!("/bytes/{SIZE}")).map(|answer| answer.body.len())
            })
        })
        .collect();
    let outcomes: Vec<_> = downloads.into_iter().map(|thread| thread.join().unwrap()).collect();
    let took = began.elapsed();
    assert!(outcomes.iter().all(|outcome| matches!(outcome, Ok(SIZE))), "{outcomes:?}");
    let goodput = (DOWNLOADS * SIZE * 8) as f64 / took.as_secs_f64();
    let seen = format!("{DOWNLOADS} downloads, none broken, {:.0} Mbit/s in all", goodput / 1e6);
    println!("{seen}");
    assert!(goodput >= GOODPUT, "{seen}");
}
