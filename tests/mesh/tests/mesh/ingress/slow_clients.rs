//! Clients that stall at each stage, or cancel their requests.

use super::fixture::{Edge, HTTP, HTTPS, WEB, assert_has, read_head, reflector, upgrade_request};
use crate::company_ca::pki::EC;
use causeway_test_mesh::{SOON, Sidecar, is_measured, wait_until};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Instant;

const FLAGS: &str = "--http IP:8080=web.shop:80 --https IP:8443=web.shop:80 --max-per-client 9000";
/// The bound in docs/ingress.md for a connection with one request, in KiB.
const KIB_PER_CLIENT: u64 = 512;
/// Requests per round trip, so that a slow machine still cancels faster than a client may.
const BATCH: u32 = 10;

#[derive(Clone, Copy, Debug)]
enum Stall {
    Handshake,
    Head,
    Upload,
    Download,
    WebSocket,
    Http2Window,
}

const STALLS: [Stall; 6] = [
    Stall::Handshake,
    Stall::Head,
    Stall::Upload,
    Stall::Download,
    Stall::WebSocket,
    Stall::Http2Window,
];

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u8::try_from(payload.len()).unwrap();
    [&[0, 0, length, kind, flags][..], &stream.to_be_bytes(), payload].concat()
}

/// An HTTP/2 connection whose streams have no window.
fn connect_http2(edge: &Edge) -> TcpStream {
    let mut tcp = edge.connect(HTTP);
    tcp.set_nodelay(true).unwrap();
    tcp.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
    tcp.write_all(&frame(4, 0, 0, &[0, 4, 0, 0, 0, 0])).unwrap();
    tcp
}

/// Reads up to a frame of one of these kinds, and returns its kind and payload.
fn read_frame(tcp: &mut TcpStream, kinds: &[u8]) -> (u8, Vec<u8>) {
    loop {
        let mut head = [0; 9];
        tcp.read_exact(&mut head).unwrap();
        let mut payload = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
        tcp.read_exact(&mut payload).unwrap();
        if kinds.contains(&head[3]) {
            return (head[3], payload);
        }
    }
}

fn stall(edge: &Edge, kind: Stall) -> TcpStream {
    let request = match kind {
        Stall::Handshake => {
            let mut tcp = edge.connect(HTTPS);
            tcp.write_all(&[22, 3, 1, 9, 0]).unwrap();
            return tcp;
        }
        Stall::Http2Window => {
            let mut tcp = connect_http2(edge);
            tcp.write_all(&frame(1, 5, 1, b"\x82\x86\x04\x08/endless\x01\x01a")).unwrap();
            assert_eq!(read_frame(&mut tcp, &[1]).1[0], 0x88, "status 200");
            return tcp;
        }
        Stall::Head => format!("GET / HTTP/1.1\r\nx: {}", "x".repeat(60_000)).into(),
        Stall::Upload => b"PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\nx".into(),
        Stall::Download => b"GET /endless HTTP/1.1\r\nhost: a\r\n\r\n".into(),
        Stall::WebSocket => upgrade_request("/endless"),
    };
    let mut tls = edge.connect_tls("a.test");
    tls.write_all(&request).and_then(|()| tls.flush()).unwrap();
    if matches!(kind, Stall::Download | Stall::WebSocket) {
        assert!(!read_head(&mut tls).unwrap().contains("causeway-reason"));
    }
    tls.sock
}

fn open_requests(ingress: &Sidecar) -> f64 {
    ingress.scrape().sum("causeway_sidecar_requests_open", "")
}

#[test]
fn slow_clients_use_bounded_memory_and_others_are_served() {
    let Some(edge) = Edge::new("ingress-slow", "curl") else { return };
    causeway_runtime::limits::raise_nofile().unwrap();
    let app = reflector();
    let _web = edge.serve(WEB, &app);
    edge.certify("a.test", EC);
    // Otherwise few clients could not fill the window that they share.
    let (count, window) = if is_measured() { (5000, 32 << 20) } else { (120, 1 << 20) };
    let flags =
        format!("{FLAGS} --client-timeout 1h --transport.connection-receive-window {window}");
    let ingress = edge.start(&["a.test"], &flags);
    assert_has(&edge.curl("https://a.test:8443"), &[" 200"]);
    let before = ingress.process.anonymous_pss();
    // Those that get only 10 s come last.
    let kinds = (0..count).rev().map(|number| STALLS[number * STALLS.len() / count]);
    let clients: Vec<TcpStream> = kinds.map(|kind| stall(&edge, kind)).collect();
    let times = [(); 10].map(|()| {
        let start = Instant::now();
        assert_has(&edge.curl("https://a.test:8443"), &[" 200"]);
        start.elapsed()
    });
    // This needs more than the window that is left.
    std::fs::write(edge.mesh.path("body"), "x".repeat(window)).unwrap();
    assert!(edge.curl("-d @body https://a.test:8443").len() > window);
    let grown = ingress.process.anonymous_pss().saturating_sub(before) >> 10;
    let open = open_requests(&ingress);
    let slowest = times.iter().max().unwrap();
    println!(
        "{count} slow clients, {open} open requests: {grown} KiB; curl took {slowest:?} at most"
    );
    assert!(open >= (count * 4 / 6) as f64 && grown < clients.len() as u64 * KIB_PER_CLIENT);
}

#[test]
fn every_stalled_client_is_released() {
    let Some(edge) = Edge::new("ingress-timeouts", "curl") else { return };
    let app = reflector();
    let _web = edge.serve(WEB, &app);
    edge.certify("a.test", EC);
    let ingress =
        edge.start(&["a.test"], &format!("{FLAGS} --client-timeout 1s --keep-alive-timeout 2s"));
    let _clients = STALLS.map(|kind| stall(&edge, kind));
    let connections = || ingress.scrape().sum("causeway_sidecar_connections_open", "");
    wait_until(3 * SOON, "nothing is open", || open_requests(&ingress) + connections() == 0.0);
}

/// Sends `frames` and a ping. Returns whether the ping is answered before `ENHANCE_YOUR_CALM`.
fn is_tolerated(tcp: &mut TcpStream, frames: &[u8]) -> bool {
    // fails once the ingress has closed the connection
    let _ = tcp.write_all(&[frames, &frame(6, 0, 0, b"accepted")].concat());
    loop {
        match read_frame(tcp, &[6, 7]) {
            (6, payload) if payload == b"accepted" => return true,
            (7, payload) if payload[7] == 0xb => return false,
            _ => {}
        }
    }
}

#[test]
fn a_client_that_cancels_all_its_requests_loses_its_connection() {
    let Some(edge) = Edge::new("ingress-resets", "curl") else { return };
    let app = reflector();
    let _web = edge.serve(WEB, &app);
    let _ingress = edge.start(&[], "--http IP:8080=web.shop:80");
    let mut tcp = connect_http2(&edge);
    let began = Instant::now();
    let mut cancelled = 0;
    let mut streams = Vec::new();
    loop {
        // POSTs whose bodies never come, after the resets of the previous ones
        let resets = streams.iter().map(|&stream| frame(3, 0, stream, &[0, 0, 0, 8]));
        let mut frames: Vec<Vec<u8>> = resets.collect();
        cancelled += u32::try_from(streams.len()).unwrap();
        streams = (cancelled..cancelled + BATCH).map(|number| 2 * number + 1).collect();
        let post = b"\x83\x86\x84\x01\x01a\x0f\x0d\x019";
        frames.extend(streams.iter().map(|&stream| frame(1, 4, stream, post)));
        if !is_tolerated(&mut tcp, &frames.concat()) {
            break;
        }
        // Each 5 ms that pass allow one more.
        let allowed = 500 + began.elapsed().as_millis() / 5;
        assert!(u128::from(cancelled) < allowed && began.elapsed() < 3 * SOON, "{cancelled}");
    }
    assert!(cancelled >= 400, "{cancelled}");
    assert_has(&edge.curl("a.test:8080"), &[" 200 "]);
}
