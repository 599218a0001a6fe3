//! Hot restart: a new sidecar process takes over the listeners without a failed connection.

use crate::traffic::{ConnectionLoad, echo, echoes, echoing, ended};
use causeway_test_mesh::{Mesh, SOON, Service, uninterrupted, wait_until};
use std::net::{TcpListener, UdpSocket};
use std::time::Duration;

#[test]
fn a_sidecar_is_replaced_and_no_connection_is_refused() {
    let mesh = Mesh::new("succession");
    let iad = mesh.cluster("iad").start();
    let service = Service::echo();
    let mut pay = mesh.sidecar(&iad, "pay").serve("payments.shop:80", service.addr()).start();
    let mut web = mesh.sidecar(&iad, "web").listen("payments.shop:80").start();
    let addr = web.addr("payments.shop:80");
    wait_until(SOON, "the first connection", || echoes(addr));
    let first = echoing(addr);
    let connecting = ConnectionLoad::start(addr, 4);
    connecting.wait_progress(100);

    // Client sidecar: the old process keeps its open connections while the new one accepts.
    let mut old = web.hot_restart();
    connecting.wait_progress(100);
    echo(&first).unwrap();
    assert!(old.exit().is_none(), "it waits for what is open");
    drop(first);
    assert_eq!(old.wait_exit(SOON).code(), Some(0), "{}", old.tail());
    assert!(!web.process.log().contains("could not hand over"), "{}", web.process.tail());

    // Server sidecar: restart twice, so that a process that took over also hands over.
    for _ in 0..2 {
        let mut old = pay.hot_restart();
        connecting.wait_progress(200);
        assert_eq!(old.wait_exit(SOON).code(), Some(0), "{}", old.tail());
    }
    connecting.wait_progress(100);
    connecting.assert_no_failures();
    // The new process holds the state directory exclusively.
    let error =
        mesh.run(&["sidecar", "--state-dir", pay.state_dir.to_str().unwrap(), "--no-handover"]);
    error.refused(&["is in use by process", &pay.process.pid().to_string()]);
    assert_eq!(pay.process.terminate(SOON).code(), Some(0), "{}", pay.process.tail());
    assert!(!pay.state_dir.join("handover.sock").exists());
}

#[test]
fn udp_flows_keep_their_source_port_across_handovers() {
    const GAME: &str = "game.shop:80/udp";
    let socket = || {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_read_timeout(Some(SOON)).unwrap();
        socket
    };
    let mesh = Mesh::new("udp-handover");
    let iad = mesh.cluster("iad").flag("--defaults", "0.3").start();
    let server = socket();
    let mut game = mesh.sidecar(&iad, "game").serve(GAME, server.local_addr().unwrap()).start();
    let mut web = mesh.sidecar(&iad, "web").listen(GAME).start();
    let addr = web.addr(GAME);
    let exchange = |client: &UdpSocket, size| {
        let mut buffer = vec![0; 1 << 16];
        client.send_to(&buffer[..size], addr).unwrap();
        let (received, source) = uninterrupted(|| server.recv_from(&mut buffer)).unwrap();
        server.send_to(&buffer[..received], source).unwrap();
        assert_eq!(uninterrupted(|| client.recv_from(&mut buffer)).unwrap(), (size, addr));
        source
    };
    let mut flows = Vec::new();
    let mut replaced = Vec::new();
    for size in [0, 60_000] {
        let client = socket();
        flows.push((exchange(&client, 1), client));
        replaced.extend([web.hot_restart(), game.hot_restart()]);
        // a pause that would end a flow in a drain
        flows[0].1.set_read_timeout(Some(Duration::from_secs(3))).unwrap();
        assert!(uninterrupted(|| flows[0].1.recv(&mut [0])).is_err());
        for (source, client) in &flows {
            assert_eq!(exchange(client, size), *source);
        }
    }
    // without its process, a flow starts again and loses nothing
    assert_eq!(replaced[0].terminate(SOON).code(), Some(0));
    assert_ne!(exchange(&flows[0].1, 1), flows[0].0);
    assert_eq!(exchange(&flows[1].1, 1), flows[1].0);
}

#[test]
fn old_process_continues_if_the_new_one_dies() {
    let mesh = Mesh::new("no-succession");
    let mut iad = mesh.cluster("iad").start();
    let service = Service::echo();
    let pay = mesh.sidecar(&iad, "pay").serve("payments.shop:80", service.addr()).start();
    let mut web = mesh.sidecar(&iad, "web").listen("payments.shop:80").start();
    let addr = web.addr("payments.shop:80");
    wait_until(SOON, "the first connection", || echoes(addr));
    // Without a gateway, the new process cannot become ready.
    iad.gateways[0].process.kill();
    let stream = echoing(addr);
    for attempt in 0..2 {
        let mut next = web.start_next();
        wait_until(SOON, "it asks for the listeners", || {
            web.process.log().matches("starting handover to a new process").count() > attempt
        });
        assert!(echoes(addr));
        next.kill();
        wait_until(SOON, "the old one goes on", || {
            web.process.log().matches("exited before it was ready; this process continues").count()
                > attempt
        });
        assert!(echoes(addr));
    }
    iad.gateways[0].restart();
    iad.gateways[0].wait_ready();
    let connecting = ConnectionLoad::start(addr, 2);
    let mut old = web.hot_restart();
    connecting.wait_progress(50);
    echo(&stream).unwrap();
    drop(stream);
    assert_eq!(old.wait_exit(SOON).code(), Some(0), "{}", old.tail());
    connecting.assert_no_failures();
    drop(pay);
}

#[test]
fn rolling_drain_of_endpoints_fails_no_connection() {
    let mesh = Mesh::new("rolling");
    let iad = mesh.cluster("iad").start();
    let service = Service::echo();
    let mut peers: Vec<_> = (0..2)
        .map(|at| {
            mesh.sidecar(&iad, &format!("pay-{at}"))
                .serve("payments.shop:80", service.addr())
                .start()
        })
        .collect();
    let web = mesh.sidecar(&iad, "web").listen("payments.shop:80").start();
    let addr = web.addr("payments.shop:80");
    wait_until(SOON, "the first connection", || echoes(addr));
    let connecting = ConnectionLoad::start(addr, 4);
    connecting.wait_progress(100);
    for peer in &mut peers {
        assert_eq!(peer.process.terminate(SOON).code(), Some(0), "{}", peer.process.tail());
        connecting.wait_progress(50);
        peer.restart();
        peer.wait_ready();
        let used =
            || peer.scrape().sum("causeway_sidecar_connections_total", "direction=\"inbound\"");
        wait_until(SOON, "the restarted one is used again", || used() > 0.0);
    }
    connecting.assert_no_failures();
}

#[test]
fn application_that_stops_listening_is_ejected_and_later_restored() {
    let mesh = Mesh::new("passive-health");
    let iad = mesh.cluster("iad").start();
    let good = Service::echo();
    let stops = Service::echo();
    let bad = stops.addr();
    let steady = mesh.sidecar(&iad, "pay-0").serve("payments.shop:80", good.addr()).start();
    let flaky = mesh.sidecar(&iad, "pay-1").serve("payments.shop:80", bad).start();
    let web = mesh.sidecar(&iad, "web").listen("payments.shop:80").start();
    let addr = web.addr("payments.shop:80");
    wait_until(SOON, "the first connection", || echoes(addr));
    let refused = || {
        let labels = "direction=\"inbound\",reason=\"upstream-refused\"";
        flaky.scrape().sum("causeway_sidecar_outcomes_total", labels)
    };
    drop(stops);
    // A connection in the backlog of a closing listener would be reset, not refused.
    wait_until(SOON, "the listener is closed", || std::net::TcpStream::connect(bad).is_err());
    // Refused connections are retried on another endpoint, so none fails.
    let connecting = ConnectionLoad::start(addr, 4);
    let healthy = || {
        let state =
            flaky.scrape().sum("causeway_sidecar_health_state", "service=\"payments.shop\"");
        state > 0.0
    };
    // The sidecar notices a refused connection or the missing socket, whichever comes first.
    wait_until(SOON, "it is unhealthy", || !healthy());
    wait_until(SOON, "callers are not sent there any more", || {
        let before = refused();
        connecting.wait_progress(200);
        refused() <= before
    });
    // Listen on the same port again.
    let listener = TcpListener::bind(bad).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || std::io::copy(&mut stream.try_clone()?, &mut stream));
        }
    });
    wait_until(SOON, "it is healthy again", healthy);
    let done = || {
        let labels = "direction=\"inbound\",reason=\"done\"";
        flaky.scrape().sum("causeway_sidecar_outcomes_total", labels)
    };
    wait_until(SOON, "it is used again", || done() > 10.0);
    connecting.assert_no_failures();
    let stream = echoing(addr);
    drop((steady, flaky));
    ended(&stream);
}
