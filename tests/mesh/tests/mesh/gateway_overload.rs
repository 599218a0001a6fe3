//! A gateway with too many new connections sheds them visibly, and keeps its sessions.

use causeway_identity::{BundleStore, ServerRule, client_config};
use causeway_model::NodeId;
use causeway_test_mesh::{Gateway, Mesh, SOON, Service, StoredIdentity, get, loopback, wait_until};
use causeway_transport::{
    BootstrapEndpoint, TransportSettings, close_reason_text, is_refused_handshake,
};
use causeway_wire::alpn;
use rustix::process::Signal;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Each address has its own rate limit.
const ADDRESSES: usize = 40;
/// In all, three times as many as may wait or be in their handshake.
const CLIENTS_PER_ADDRESS: usize = 15;
/// Longer than a lease, so that a gateway that neglects its sidecars would lose them.
const OVERLOAD: Duration = Duration::from_secs(3);
/// The gateway alternates between these until it refuses a client. Clients need as much CPU time as
/// it does, so it might keep up otherwise.
const PAUSED: Duration = Duration::from_millis(60);
const RUNNING: Duration = Duration::from_millis(10);

/// Lets clients connect again and again until the runtime ends. Returns the first refusal, after
/// the overload has lasted a while.
async fn overload(gateway: &Gateway) -> String {
    let StoredIdentity { cluster, bundle, .. } = StoredIdentity::from_gateway(&gateway.data_dir);
    let bundles = BundleStore::new();
    let addr = gateway.overlay();
    let id = cluster.id;
    bundles.set(bundle).unwrap();
    let rule = ServerRule::GatewayOf(cluster.trust_domain);
    let tls = client_config(rule, &bundles, None, alpn::CTL).unwrap();
    let settings = TransportSettings { tcp_fallback: false, ..TransportSettings::default() };
    let (refused, refusal) = watch::channel(String::new());
    for _ in 0..ADDRESSES {
        let endpoint = BootstrapEndpoint::bind(loopback().into(), &settings).unwrap();
        for _ in 0..CLIENTS_PER_ADDRESS {
            let endpoint = endpoint.clone();
            let tls = tls.clone();
            let refused = refused.clone();
            tokio::spawn(async move {
                while let Ok(dial) = endpoint.connect(addr, id, NodeId::ANY, tls.clone(), "gateway")
                {
                    if let Some(error) = dial.await.err().filter(is_refused_handshake) {
                        refused.send_replace(close_reason_text(&error));
                    }
                }
            });
        }
    }
    let deadline = Instant::now() + SOON;
    while refusal.borrow().is_empty() {
        assert!(Instant::now() < deadline, "no client is refused");
        for (signal, time) in [(Signal::STOP, PAUSED), (Signal::CONT, RUNNING)] {
            gateway.process.signal(signal);
            // the runtime's timers wait for the clients
            std::thread::sleep(time);
        }
    }
    let first = refusal.borrow().clone();
    tokio::time::sleep(OVERLOAD).await;
    first
}

#[test]
fn an_overloaded_gateway_sheds_new_connections_and_keeps_its_sessions() {
    let mesh = Mesh::new("gateway-overload");
    let iad = mesh.cluster("iad").start();
    let gateway = &iad.gateways[0];
    let service = Service::http("pay");
    let serve = |name| mesh.sidecar(&iad, name).serve("payments.shop:80/http", service.addr());
    let pay = serve("pay").start();
    let mut leaving = serve("leaving").start();
    let web = mesh.sidecar(&iad, "web").listen("payments.shop:80").start();
    mesh.wait_offer("iad", "payments.shop", "iad", 2);
    let shed = || gateway.scrape().sum("causeway_handshakes_shed_total", "");
    assert_eq!(shed(), 0.0);

    let clients = causeway_runtime::control_runtime(1).unwrap();
    let refusal = clients.block_on(overload(gateway));
    assert!(refusal.contains("overloaded"), "{refusal}");
    assert!(shed() > 0.0);
    gateway.process.wait_log("refusing new connections");
    let updates = || web.scrape().sum("causeway_control_service_updates_total", "");
    let before = updates();
    leaving.process.terminate(SOON);
    wait_until(SOON, "a change arrives during the overload", || updates() > before);
    assert_eq!(get(web.addr("payments.shop:80"), "/").unwrap().text(), "pay");
    let mut late = serve("late").spawn();
    drop(clients);

    late.wait_ready();
    mesh.wait_offer("iad", "payments.shop", "iad", 2);
    for sidecar in [&pay, &web] {
        let metrics = sidecar.scrape();
        assert!(metrics.text().contains("causeway_control_reconnects_total 0"), "a session ended");
    }
}
