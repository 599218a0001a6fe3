//! Virtual addresses stay valid across sidecar restarts. Needs root.

use crate::traffic::{ConnectionLoad, echo, echoes, echoing};
use causeway_test_mesh::{Hosts, Mesh, SOON, Service, skip, uninterrupted, wait_for, wait_until};
use rustix::process::Signal;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

const DNS: &str = "127.0.0.1:5300";
const A: u8 = 1;
const AAAA: u8 = 28;

/// The address of `name`, if it has one.
fn resolve(name: &str, kind: u8) -> Option<IpAddr> {
    let mut question = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        question.push(u8::try_from(label.len()).unwrap());
        question.extend_from_slice(label.as_bytes());
    }
    question.extend_from_slice(&[0, 0, kind, 0, 1]);
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(3))).unwrap();
    socket.connect(DNS).unwrap();
    socket.send(&question).ok()?;
    let mut answer = [0; 512];
    let length = uninterrupted(|| socket.recv(&mut answer)).ok()?;
    let count = answer[7];
    let end = &answer[..length];
    // With one answer and no additional records, the address is at the end of the message.
    let size = if kind == A { 4 } else { 16 };
    if count != 1 || answer[11] != 0 {
        return None;
    }
    let at = length.checked_sub(size)?;
    Some(match kind {
        A => Ipv4Addr::from(<[u8; 4]>::try_from(&end[at..]).unwrap()).into(),
        _ => Ipv6Addr::from(<[u8; 16]>::try_from(&end[at..]).unwrap()).into(),
    })
}

/// Whether a datagram to `addr` is echoed.
fn returns(addr: SocketAddr) -> bool {
    let any: IpAddr =
        if addr.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
    let socket = UdpSocket::bind((any, 0)).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    let mut heard = [0; 8];
    socket.connect(addr).is_ok()
        && socket.send(b"ping").is_ok()
        && uninterrupted(|| socket.recv(&mut heard)).is_ok_and(|length| &heard[..length] == b"ping")
}

fn echo_datagrams() -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let addr = socket.local_addr().unwrap();
    std::thread::spawn(move || {
        let mut buffer = [0; 2048];
        loop {
            if let Ok((length, from)) = uninterrupted(|| socket.recv_from(&mut buffer)) {
                drop(socket.send_to(&buffer[..length], from));
            }
        }
    });
    addr
}

#[test]
fn virtual_addresses_that_are_remembered_work_across_restarts() {
    const NAME: &str = "vips::virtual_addresses_that_are_remembered_work_across_restarts";
    let Some((_hosts, mesh)) = prepared("vips", NAME) else { return };
    let mut iad = mesh.cluster("iad").start();
    let service = Service::echo();
    let datagrams = echo_datagrams();
    let mut pay = mesh
        .sidecar(&iad, "pay")
        .serve("payments.shop:80", service.addr())
        .serve("payments.shop:53/udp", datagrams)
        .start();
    let mut web =
        mesh.sidecar(&iad, "web").flag("--capture", "vip").flag("--dns-listen", DNS).start();
    let resolve =
        |kind| wait_for(SOON, "the name has an address", || resolve("payments.shop.mesh", kind)).0;
    let [v4, v6] = [resolve(A), resolve(AAAA)].map(|ip| SocketAddr::new(ip, 80));
    for addr in [v4, v6] {
        wait_until(SOON, "the first connection", || echoes(addr));
    }
    let flows = [v4, v6].map(|addr| SocketAddr::new(addr.ip(), 53));
    flows.iter().for_each(|addr| assert!(returns(*addr), "{addr}"));

    // The name is not resolved again from here on. First, a hot restart.
    let open = echoing(v4);
    let connecting = ConnectionLoad::start(v4, 2);
    let over_v6 = ConnectionLoad::start(v6, 1);
    connecting.wait_progress(50);
    let mut old = web.hot_restart();
    connecting.wait_progress(50);
    over_v6.wait_progress(20);
    for addr in flows {
        wait_until(SOON, "a flow of the next process", || returns(addr));
    }
    echo(&open).unwrap();
    drop(open);
    assert_eq!(old.wait_exit(SOON).code(), Some(0), "{}", old.tail());
    connecting.wait_progress(50);
    println!(
        "handed over: {:?}, {:?}",
        connecting.assert_no_failures(),
        over_v6.assert_no_failures()
    );
    assert!(
        !web.process.log().contains("cannot listen on a virtual address"),
        "{}",
        web.process.tail()
    );

    // Restart after a graceful stop, then after a kill.
    for kill in [false, true] {
        if !kill {
            assert_eq!(web.process.terminate(SOON).code(), Some(0), "{}", web.process.tail());
            assert!(!echoes(v4), "nobody listens");
        }
        web.restart();
        web.wait_ready();
        assert!(echoes(v4) && echoes(v6), "a restarted one listens at once");
        flows.iter().for_each(|addr| assert!(returns(*addr), "{addr}"));
    }

    // Restart without any endpoint, then also without a gateway.
    assert_eq!(pay.process.terminate(SOON).code(), Some(0), "{}", pay.process.tail());
    mesh.wait_offer("iad", "payments.shop", "iad", 0);
    web.restart();
    web.wait_ready();
    assert!(!echoes(v4));
    iad.gateways[0].process.kill();
    web.restart();
    pay.restart();
    iad.gateways[0].restart();
    iad.gateways[0].wait_ready();
    pay.wait_ready();
    web.wait_ready();
    for addr in [v4, v6] {
        wait_until(SOON, "it is listened on once somebody offers it", || echoes(addr));
    }
}

/// A mesh in its own namespace, with virtual addresses routed to the sidecar. Returns `None` if the
/// test is skipped.
fn prepared(name: &str, test: &str) -> Option<(Hosts, Mesh)> {
    let hosts = match Hosts::new(&[name]) {
        Ok(hosts) => hosts,
        Err(why) => {
            skip(test, &why);
            return None;
        }
    };
    hosts.enter(name);
    let mesh = Mesh::new(name);
    mesh.ok(&["sidecar", "init", "--capture", "vip"]);
    Some((hosts, mesh))
}

#[test]
fn an_address_that_would_lead_elsewhere_is_not_given_out() {
    const NAME: &str = "vips::an_address_that_would_lead_elsewhere_is_not_given_out";
    let Some((_hosts, mesh)) = prepared("vip-taken", NAME) else { return };
    let iad = mesh.cluster("iad").start();
    let service = Service::echo();
    let _orders = mesh.sidecar(&iad, "orders").serve("orders.shop:8000", service.addr()).start();
    let web = mesh.sidecar(&iad, "web").flag("--capture", "vip").flag("--dns-listen", DNS).start();

    // The application listens on the wildcard address, so it would connect to itself.
    let own = TcpListener::bind("0.0.0.0:8000").unwrap();
    wait_until(SOON, "the name is known, and has no answer", || {
        resolve("orders.shop.mesh", A).is_none() && web.process.log().contains("the port is in use")
    });
    assert_eq!(resolve("orders.shop.mesh", AAAA), None);
    drop(own);
    // The address is still withheld, because the application may only be restarting.
    assert_eq!(resolve("orders.shop.mesh", A), None);
    // A child process of another test shares the socket between fork and exec.
    wait_until(SOON, "the application gets its port back", || {
        TcpListener::bind("0.0.0.0:8000").is_ok()
    });
}

#[test]
fn an_address_for_which_there_is_no_descriptor_is_not_given_out() {
    const NAME: &str = "vips::an_address_for_which_there_is_no_descriptor_is_not_given_out";
    let Some((_hosts, mesh)) = prepared("vip-room", NAME) else { return };
    let iad = mesh.cluster("iad").start();
    let service = Service::echo();
    let _orders = mesh.sidecar(&iad, "orders").serve("orders.shop:8000", service.addr()).start();
    let _many = mesh
        .sidecar(&iad, "many")
        .serve("many.shop:8001", service.addr())
        .serve("many.shop:8002", service.addr())
        .serve("many.shop:8003", service.addr())
        .start();
    // 128 descriptors are reserved and each port needs two per address family, so only one of the
    // services fits.
    let web = mesh.sidecar(&iad, "web").flag("--capture", "vip").flag("--dns-listen", DNS);
    let web = web.descriptors("-n 138").start();

    let addr = wait_for(SOON, "the name has an address", || resolve("orders.shop.mesh", A)).0;
    assert!(echoes(SocketAddr::new(addr, 8000)), "it is listened on before anybody learns of it");

    wait_until(SOON, "the other one has no answer", || {
        resolve("many.shop.mesh", A).is_none() && web.process.log().contains("LimitNOFILE")
    });
    assert!(echoes(SocketAddr::new(addr, 8000)), "connections have what is left");
}

#[test]
fn a_name_that_comes_into_use_while_the_next_process_starts_works_there() {
    const NAME: &str = "vips::a_name_that_comes_into_use_while_the_next_process_starts_works_there";
    let Some((_hosts, mesh)) = prepared("vip-late", NAME) else { return };
    let iad = mesh.cluster("iad").start();
    let service = Service::echo();
    let _orders = mesh.sidecar(&iad, "orders").serve("orders.shop:8000", service.addr()).start();
    mesh.wait_offer("iad", "orders.shop", "iad", 1);
    let mut web =
        mesh.sidecar(&iad, "web").flag("--capture", "vip").flag("--dns-listen", DNS).start();
    let mut next = web.start_next();
    wait_until(SOON, "it has the listeners", || {
        next.assert_running();
        next.log().contains("starting handover to a new process")
    });
    next.signal(Signal::STOP);
    let addr = wait_for(SOON, "the name has an address", || resolve("orders.shop.mesh", A)).0;
    let addr = SocketAddr::new(addr, 8000);
    wait_until(SOON, "the first connection", || echoes(addr));
    let connecting = ConnectionLoad::start(addr, 2);
    connecting.wait_progress(20);
    next.signal(Signal::CONT);
    next.wait_log("took over; the previous process drains");
    assert_eq!(web.process.wait_exit(SOON).code(), Some(0), "{}", web.process.tail());
    connecting.wait_progress(50);
    connecting.assert_no_failures();
}
