//! Connections outlast a pause and a handover, but not a death or a policy.

use crate::traffic::{echo, echoes, echoing, ended};
use causeway_test_mesh::{Mesh, SOON, Service, get, uninterrupted, wait_until};
use rustix::process::Signal;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

const PAY: &str = "pay.shop:80";

pub(crate) fn deny_all(mesh: &Mesh) {
    let file = mesh.path("policy.yaml");
    let policy = "{ apiVersion: causeway/v1, kind: AccessPolicy, metadata: { name: nobody.shop }, \
        spec: { service: pay.shop, rules: [{ action: deny }] } }";
    std::fs::write(&file, format!("---\n{policy}")).unwrap();
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"]);
}

#[test]
fn a_connection_survives_the_lease_and_ends_when_the_port_closes() {
    let mesh = Mesh::new("silence");
    let iad = mesh.cluster("iad").start();
    let service = Service::echo();
    let mut pay = mesh.sidecar(&iad, "pay").serve(PAY, service.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen(PAY).start();
    wait_until(SOON, "the first connection", || echoes(web.addr(PAY)));
    let open = echoing(web.addr(PAY));

    pay.process.signal(Signal::STOP);
    wait_until(SOON, "the lease ends", || {
        !mesh.ok(&["workloads", "--context", "iad"]).contains("pay.shop")
    });
    assert!(!echoes(web.addr(PAY)));
    pay.process.signal(Signal::CONT);
    echo(&open).unwrap();

    pay.process.kill();
    wait_until(SOON, "the connection ends", || web.process.log().contains("instance-gone"));
    assert!(echo(&open).is_err());
}

#[test]
fn new_calls_wait_for_the_only_endpoint_until_it_returns_or_is_dead() {
    let mesh = Mesh::new("silence-wait");
    let iad = mesh.cluster("iad").flag("--defaults", "0.3").start();
    let service = Service::http("pay");
    let mut pay = mesh.sidecar(&iad, "pay").serve("pay.shop:80/http", service.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen(PAY).start();
    let addr = web.addr(PAY);
    wait_until(SOON, "the first call", || get(addr, "/").is_ok_and(|got| got.status == 200));
    let send = |method: &str| {
        let mut tcp = TcpStream::connect(addr).unwrap();
        write!(tcp, "{method} / HTTP/1.1\r\nHost: pay\r\nContent-Length: 0\r\n\r\n").unwrap();
        tcp
    };
    let status = |mut tcp: &TcpStream, timeout| {
        let mut line = [0; 10];
        tcp.set_read_timeout(Some(timeout)).unwrap();
        tcp.read_exact(&mut line).ok().map(|()| char::from(line[9]))
    };

    for (signal, class) in [(Signal::CONT, '2'), (Signal::KILL, '5')] {
        pay.process.signal(Signal::STOP);
        let early = ["GET", "POST"].map(send);
        wait_until(SOON, "the lease ends", || {
            !mesh.ok(&["workloads", "--context", "iad"]).contains("pay.shop")
        });
        let late = send("POST");
        assert_eq!(status(&late, Duration::from_secs(6)), None);
        pay.process.signal(signal);
        for tcp in early.iter().chain([&late]) {
            assert_eq!(status(tcp, SOON), Some(class));
        }
    }
    pay.process.kill();
}

#[test]
fn a_paused_only_endpoint_runs_each_request_once() {
    let mesh = Mesh::new("silence-once");
    let iad = mesh.cluster("iad").start();
    let service = Service::http("pay");
    let pay = mesh.sidecar(&iad, "pay").serve("pay.shop:80/http", service.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen(PAY).flag("--log", "debug").start();
    let addr = web.addr(PAY);
    wait_until(SOON, "the first call", || get(addr, "/").is_ok_and(|got| got.status == 200));
    let copies = || web.process.log().matches("opening a stream").count();
    wait_until(SOON, "it is logged", || copies() > 0);
    let before = copies();

    pay.process.signal(Signal::STOP);
    let mut tcp = TcpStream::connect(addr).unwrap();
    tcp.write_all(b"DELETE /once HTTP/1.1\r\nHost: pay\r\n\r\n").unwrap();
    tcp.set_read_timeout(Some(Duration::from_millis(2500))).unwrap();
    assert_eq!(uninterrupted(|| tcp.read(&mut [0])).unwrap_err().kind(), ErrorKind::WouldBlock);
    pay.process.signal(Signal::CONT);
    tcp.set_read_timeout(Some(SOON)).unwrap();
    let mut status = [0; 12];
    tcp.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    assert_eq!(copies(), before + 1);
}

#[test]
fn an_accepted_get_waits_for_the_only_endpoint_in_another_cluster() {
    let mesh = Mesh::new("silence-remote");
    let (iad, phx) = mesh.pair(1);
    let (arrived_tx, arrived_rx) = sync_channel(8);
    let slow = Service::tcp(move |mut tcp| {
        tcp.read_exact(&mut [0])?;
        arrived_tx.send(tcp).unwrap();
        Ok(())
    });
    let pay = mesh.sidecar(&phx, "pay").serve("pay.shop:80/http", slow.addr()).start();
    mesh.ok(&["export", "pay.shop", "--context", "phx"]);
    mesh.wait_offer("iad", "pay.shop", "phx", 1);
    let web = mesh.sidecar(&iad, "web").listen(PAY).start();
    let mut client = TcpStream::connect(web.addr(PAY)).unwrap();
    client.write_all(b"GET / HTTP/1.1\r\nHost: pay\r\n\r\n").unwrap();
    let mut unanswered = arrived_rx.recv_timeout(SOON).unwrap();
    let mut status = |timeout| {
        let mut line = [0; 12];
        client.set_read_timeout(Some(timeout)).unwrap();
        client.read_exact(&mut line).ok().map(|()| line)
    };

    assert_eq!(status(Duration::from_secs(1)), None);
    pay.process.signal(Signal::STOP);
    assert_eq!(status(Duration::from_secs(6)), None);
    pay.process.signal(Signal::CONT);
    unanswered.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
    assert_eq!(status(SOON), Some(*b"HTTP/1.1 204"));
}

#[test]
fn a_first_call_waits_for_a_paused_endpoint() {
    let mesh = Mesh::new("silence-first");
    let iad = mesh.cluster("iad").flag("--defaults", "0.3").start();
    let phx = mesh.cluster("phx").flag("--defaults", "0.3").start();
    mesh.link(&iad, &phx);
    let service = Service::echo();
    let pay = mesh.sidecar(&iad, "pay").serve("pay.shop:80/opaque", service.addr()).start();
    mesh.ok(&["export", "pay.shop", "--context", "iad"]);
    pay.process.signal(Signal::STOP);
    let clients = [(&iad, "near"), (&phx, "far")]
        .map(|(cluster, name)| mesh.sidecar(cluster, name).listen(PAY).start());
    let calls = clients.each_ref().map(|client| TcpStream::connect(client.addr(PAY)).unwrap());
    for mut call in &calls {
        call.set_read_timeout(Some(Duration::from_secs(4))).unwrap();
        assert_eq!(
            uninterrupted(|| call.read(&mut [0])).unwrap_err().kind(),
            ErrorKind::WouldBlock
        );
    }
    pay.process.signal(Signal::CONT);
    for call in &calls {
        call.set_read_timeout(Some(SOON)).unwrap();
        echo(call).unwrap();
    }
}

#[test]
fn an_accepted_get_leaves_a_paused_endpoint() {
    let mesh = Mesh::new("silence-get");
    let iad = mesh.cluster("iad").start();
    let (arrived_tx, arrived_rx) = sync_channel(8);
    let slow = Service::tcp(move |mut tcp| {
        tcp.read_exact(&mut [0])?;
        arrived_tx.send(tcp).unwrap();
        Ok(())
    });
    let paused = mesh.sidecar(&iad, "paused").serve("pay.shop:80/http", slow.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen(PAY).start();
    let addr = web.addr(PAY);
    let request = std::thread::spawn(move || get(addr, "/").unwrap().status);
    let _unanswered = arrived_rx.recv_timeout(SOON).unwrap();
    let fast = Service::http("other");
    let _other = mesh.sidecar(&iad, "other").serve("pay.shop:80/http", fast.addr()).start();
    paused.process.signal(Signal::STOP);
    assert_eq!(request.join().unwrap(), 200);
}

#[test]
fn a_replaced_process_keeps_its_connection_until_a_policy_denies_it() {
    let mesh = Mesh::new("silence-handover");
    let iad = mesh.cluster("iad").flag("--defaults", "0.3").start();
    let service = Service::echo();
    let mut pay =
        mesh.sidecar(&iad, "pay").serve(PAY, service.addr()).flag("--drain", "1s").start();
    let web = mesh.sidecar(&iad, "web").listen(PAY).start();
    wait_until(SOON, "the first connection", || echoes(web.addr(PAY)));
    let open = echoing(web.addr(PAY));

    let mut old = pay.hot_restart();
    let replaced = Instant::now();
    wait_until(SOON, "the drain period is long over", || {
        echo(&open).unwrap();
        replaced.elapsed() > Duration::from_secs(4)
    });
    // it does not keep its successor from restarting
    pay.process.kill();
    pay.restart();
    pay.wait_ready();
    echo(&open).unwrap();
    deny_all(&mesh);
    println!("{:?}", ended(&open));
    assert_eq!(old.wait_exit(SOON).code(), Some(0));
}

#[test]
fn a_paused_server_applies_a_new_policy_before_the_data_that_has_waited() {
    // the longer pause also ends its session
    for seconds in [3, 8] {
        let mesh = Mesh::new("silence-deny");
        let iad = mesh.cluster("iad").start();
        let (received_tx, received_rx) = sync_channel(8);
        let service = Service::tcp(move |mut tcp| {
            let mut byte = [0];
            while tcp.read_exact(&mut byte).is_ok() {
                received_tx.send(Some(byte[0])).unwrap();
            }
            received_tx.send(None).unwrap();
            Ok(())
        });
        let pay = mesh.sidecar(&iad, "pay").serve("pay.shop:80/opaque", service.addr()).start();
        let web = mesh.sidecar(&iad, "web").listen(PAY).start();
        let mut open = TcpStream::connect(web.addr(PAY)).unwrap();
        open.write_all(&[1]).unwrap();
        assert_eq!(received_rx.recv_timeout(SOON), Ok(Some(1)));

        pay.process.signal(Signal::STOP);
        deny_all(&mesh);
        open.write_all(&[2]).unwrap();
        assert!(received_rx.recv_timeout(Duration::from_secs(seconds)).is_err());
        pay.process.signal(Signal::CONT);
        assert_eq!(received_rx.recv_timeout(SOON), Ok(None), "after {seconds} s");
    }
}
