//! A sidecar reports its problems while they last, and measures its paths.

use causeway_test_mesh::{Mesh, SOON, Service, Sidecar, get, loopback, uninterrupted, wait_until};
use std::net::{SocketAddr, UdpSocket};

#[track_caller]
fn wait_problems(sidecar: &Sidecar, reason: &str, count: f64) {
    let label = format!("reason=\"{reason}\"");
    wait_until(SOON, &format!("{count} problems with {label}"), || {
        sidecar.scrape().sum("causeway_sidecar_problems", &label) == count
    });
}

#[test]
fn a_wrong_port_is_a_problem_until_the_application_listens() {
    let mesh = Mesh::new("wrong-port");
    let addr = SocketAddr::from((loopback(), 9000));
    let iad = mesh.cluster("iad").start();
    let server = mesh.sidecar(&iad, "orders").serve("orders.shop:80", addr).start();
    wait_problems(&server, "wrong-local-port", 1.0);
    let _app = Service::http_at(addr, "orders");
    wait_problems(&server, "wrong-local-port", 0.0);

    mesh.wait_offer("iad", "orders.shop", "iad", 1);
    let web = mesh.sidecar(&iad, "web").listen("orders.shop:80").start();
    assert_eq!(get(web.addr("orders.shop:80"), "/").unwrap().text(), "orders");
    let gauge = |name: &str| {
        let labels = "peer_cluster=\"iad\",path=\"direct\"";
        web.scrape().sum(&format!("causeway_sidecar_path_{name}"), labels)
    };
    wait_until(SOON, "the direct path is measured", || gauge("mtu_bytes") >= 1200.0);
    assert!(gauge("rtt_seconds") > 0.0 && gauge("congestion_window_bytes") >= 2400.0);
    assert!(web.scrape().sum("causeway_sidecar_gateway_rtt_seconds", "transport=\"udp\"") > 0.0);
}

#[test]
fn a_dns_upstream_that_forwards_back_is_a_problem() {
    let mesh = Mesh::new("dns-problem");
    let own = SocketAddr::from((loopback(), 15053));
    let iad = mesh.cluster("iad").start();
    let upstream = UdpSocket::bind((loopback(), 0)).unwrap();
    let builder = mesh.sidecar(&iad, "web").names(own, upstream.local_addr().unwrap());
    upstream.set_read_timeout(Some(SOON)).unwrap();
    std::thread::spawn(move || {
        let mut buffer = [0; 1500];
        let mut asker = own;
        while let Ok((length, from)) = uninterrupted(|| upstream.recv_from(&mut buffer)) {
            let to = if from == own { asker } else { own };
            asker = if from == own { asker } else { from };
            let _ = upstream.send_to(&buffer[..length], to);
        }
    });
    wait_problems(&builder.start(), "dns-loop", 1.0);
}
