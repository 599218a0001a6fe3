//! A sidecar at its limits refuses new connections with a reason, and keeps existing ones.

use crate::traffic::{echo, echoes, echoing};
use causeway_test_mesh::{Cluster, Mesh, SOON, Service, Sidecar, get, wait_until, within};
use socket2::{Domain, Socket, Type};
use std::fs;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// Descriptors that connections cannot use.
const RESERVED: usize = 128;
/// The sidecar's descriptor limit.
const DESCRIPTORS: usize = RESERVED + 60;

fn outcomes(sidecar: &Sidecar, direction: &str, reason: &str) -> f64 {
    let labels = format!("direction=\"{direction}\",reason=\"{reason}\"");
    sidecar.scrape().sum("causeway_sidecar_outcomes_total", &labels)
}

/// Opens connections until one is refused.
fn fill(addr: SocketAddr, most: usize) -> Vec<TcpStream> {
    let mut open = Vec::new();
    while let Ok(stream) = TcpStream::connect(addr) {
        stream.set_read_timeout(Some(SOON)).unwrap();
        if echo(&stream).is_err() {
            return open;
        }
        open.push(stream);
        assert!(open.len() <= most, "{} connections, and none is refused", open.len());
    }
    panic!("a connection was refused before it was accepted");
}

/// Asserts that a sidecar at its descriptor limit stays ready and keeps its connections.
fn goes_on(sidecar: &mut Sidecar, open: &[TcpStream]) {
    open.iter().for_each(|stream| echo(stream).unwrap());
    assert_eq!(get(sidecar.telemetry(), "/ready").unwrap().status, 200);
    sidecar.process.assert_running();
    let descriptors = fs::read_dir(format!("/proc/{}/fd", sidecar.process.pid())).unwrap().count();
    println!("{}: {} connections, {descriptors} descriptors", sidecar.process.name(), open.len());
    assert!(descriptors < DESCRIPTORS, "some are left for everything else: {descriptors}");
}

#[test]
fn the_descriptor_limit_refuses_only_new_connections_on_either_side() {
    let limit = format!("-n {DESCRIPTORS}");
    let mesh = Mesh::new("bounds");
    let iad = mesh.cluster("iad").start();
    let service = Service::echo();
    let serve = || mesh.sidecar(&iad, "pay").serve("payments.shop:80", service.addr());
    let call = || mesh.sidecar(&iad, "web").listen("payments.shop:80");

    // The limit of the client's sidecar.
    let mut pay = serve().start();
    let mut web = call().descriptors(&limit).start();
    let addr = web.addr("payments.shop:80");
    wait_until(SOON, "the first connection", || echoes(addr));
    wait_until(SOON, "it has ended", || outcomes(&web, "outbound", "done") >= 1.0);
    let open = fill(addr, DESCRIPTORS - RESERVED);
    wait_until(SOON, "the refusal is counted", || {
        outcomes(&web, "outbound", "no-descriptors") >= 1.0
    });
    let record =
        web.process.wait_access("the refusal", |record| record["reason"] == "no-descriptors");
    let detail = record["detail"].as_str().unwrap();
    assert!(
        detail.contains(&DESCRIPTORS.to_string()) && detail.contains("LimitNOFILE"),
        "{detail}"
    );
    goes_on(&mut web, &open);
    drop(open);
    wait_until(SOON, "there is room again", || echoes(addr));

    // The limit of the server's sidecar, which clients see as `overloaded`.
    web.process.kill();
    pay.process.kill();
    let mut pay = serve().descriptors(&limit).start();
    let web = call().start();
    let addr = web.addr("payments.shop:80");
    mesh.wait_offer("iad", "payments.shop", "iad", 1);
    wait_until(SOON, "the first connection", || echoes(addr));
    wait_until(SOON, "it has ended", || outcomes(&pay, "inbound", "done") >= 1.0);
    let open = fill(addr, DESCRIPTORS - RESERVED);
    web.process.wait_access("the refusal", |record| record["reason"] == "overloaded");
    goes_on(&mut pay, &open);
    drop(open);
    wait_until(SOON, "there is room again", || echoes(addr));
    drop(echoing(addr));
}

/// Starts a client and a server sidecar, each with its own `[limits]` table.
fn limited(
    mesh: &Mesh,
    iad: &Cluster,
    service: &Service,
    [call, serve]: [&str; 2],
) -> [Sidecar; 2] {
    let config = |name: &str, limits: &str| {
        let path = mesh.path(name);
        fs::write(&path, format!("[limits]\n{limits}\n")).unwrap();
        path.display().to_string()
    };
    let pay = mesh.sidecar(iad, "pay").serve("payments.shop:80/opaque", service.addr());
    let pay = pay.flag("--config", &config("serve.toml", serve)).start();
    let web = mesh.sidecar(iad, "web").listen("payments.shop:80");
    [web.flag("--config", &config("call.toml", call)).start(), pay]
}

#[test]
fn a_limit_refusal_names_the_limit_and_ejects_no_endpoint() {
    for (name, limits, key) in [
        ("bounds-caller", ["max-connections = 3", ""], "limits.max-connections"),
        (
            "bounds-peer",
            ["connect-timeout = \"1s\"", "max-streams-per-peer = 3"],
            "limits.max-streams-per-peer",
        ),
    ] {
        let mesh = Mesh::new(name);
        let iad = mesh.cluster("iad").start();
        let service = Service::echo();
        let [web, _pay] = limited(&mesh, &iad, &service, limits);
        let addr = web.addr("payments.shop:80");
        wait_until(SOON, "the first connection", || echoes(addr));
        wait_until(SOON, "all have ended", || {
            web.scrape().sum("causeway_sidecar_connections_open", "direction=\"outbound\"") == 0.0
        });
        let open = fill(addr, 3);
        assert_eq!(open.len(), 3);
        let record =
            web.process.wait_access("the refusal", |record| record["reason"] == "overloaded");
        assert!(record["detail"].as_str().unwrap().contains(key), "{record}");
        assert_eq!(web.scrape().sum("causeway_sidecar_balance_ejections_total", ""), 0.0);
        open.iter().for_each(|stream| echo(stream).unwrap());
        drop(open);
        wait_until(SOON, "there is room again", || echoes(addr));
    }
}

#[test]
fn downloads_that_are_paused_leave_room_for_new_connections() {
    /// More than the connection window holds, which is 16 streams of 2 MiB.
    const PAUSED: usize = 24;
    const QUICK: Duration = Duration::from_secs(2);
    let mesh = Mesh::new("bounds-paused");
    let iad = mesh.cluster("iad").start();
    let service = Service::http("pay");
    let [web, _pay] = limited(&mesh, &iad, &service, ["", ""]);
    let addr = web.addr("payments.shop:80");
    wait_until(SOON, "the first answer", || get(addr, "/").is_ok());
    let paused: Vec<Socket> = std::iter::repeat_with(|| {
        let mut socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        // A small buffer fills quickly.
        socket.set_recv_buffer_size(4096).unwrap();
        socket.connect(&addr.into()).unwrap();
        socket.write_all(b"GET /bytes/16000000 HTTP/1.1\r\n\r\n").unwrap();
        socket
    })
    .take(PAUSED)
    .collect();
    let carried = || web.scrape().sum("causeway_sidecar_from_mesh_bytes_total", "");
    let mut before = 0.0;
    let mut since = Instant::now();
    wait_until(SOON, "nothing moves any more", || {
        let now = carried();
        if now != before {
            (before, since) = (now, Instant::now());
        }
        now > 0.0 && since.elapsed() > Duration::from_secs(1)
    });
    for _ in 0..10 {
        let began = Instant::now();
        assert_eq!(get(addr, "/").unwrap().text(), "pay");
        assert!(began.elapsed() < within(QUICK), "{:?}", began.elapsed());
    }
    drop(paused);
}
