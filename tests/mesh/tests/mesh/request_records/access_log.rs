//! Fields, formats and sampling of the access log, and a reader that does not keep up.

use super::span_receiver::read_request;
use crate::http_fixtures::{Client, Web};
use causeway_test_mesh::{Mesh, Process, SOON, Scrape, Service, get, loopback, wait_until};
use rustix::fs::{CWD, FileType, Mode, mknodat};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

const ROUTE: &str = r#"
apiVersion: causeway/v1
kind: Route
metadata: { name: orders.shop }
spec:
  parentRefs: [{ name: orders.shop }]
  rules:
    - hedge: { after: 50ms, budget: { minPerSecond: 1000 } }
      filters: [{ requestMirror: { backendRef: { name: copies.shop } } }]
"#;

/// Ends a gRPC call with status 14: in the head for `/early`, otherwise in the trailers.
fn unavailable_grpc_server() -> Service {
    Service::tcp(|stream| {
        let mut reader = BufReader::new(&stream);
        while let Some((line, _)) = read_request(&mut reader)? {
            let rest = match line.contains("/early") {
                true => "grpc-status: 14\r\nContent-Length: 0\r\n\r\n",
                false => "Transfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\ngrpc-status: 14\r\n\r\n",
            };
            (&stream).write_all(format!("HTTP/1.1 200 OK\r\n{rest}").as_bytes())?;
        }
        Ok(())
    })
}

#[test]
fn both_sides_log_a_failure_with_one_trace_id_and_leave_the_headers_alone() {
    let mesh = Mesh::new("log-fields");
    let app = Web::start("a");
    let grpc = unavailable_grpc_server();
    let iad = mesh.cluster("iad").start();
    let token = mesh.ok(&["token", "create", "--service", "orders.shop", "--context", "iad"]);
    let server = mesh.sidecar(&iad, "orders").token(&token).serve("orders.shop:80", app.addr());
    let server = server.serve("orders.shop:81", grpc.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen("orders.shop:80").listen("orders.shop:81").start();

    let answer = Client::new(web.addr("orders.shop:80")).ask("GET /fail", &[]);
    assert!(!answer.body.contains("trace") && !answer.body.contains("b3:"), "{answer:?}");
    for path in ["/early", "/late"] {
        let mut call = TcpStream::connect(web.addr("orders.shop:81")).unwrap();
        let fields =
            "Host: a\r\nContent-Type: application/grpc\r\nTE: trailers\r\nConnection: close";
        call.write_all(format!("POST {path} HTTP/1.1\r\n{fields}\r\n\r\n").as_bytes()).unwrap();
        call.set_read_timeout(Some(SOON)).unwrap();
        call.read_to_end(&mut Vec::new()).unwrap();
    }
    let mut ids = Vec::new();
    for (path, failure, grpc_status) in [
        ("/fail", "http-503", Value::Null),
        ("/early", "grpc-14", json!(14)),
        ("/late", "grpc-14", json!(14)),
    ] {
        let lines = [&web, &server]
            .map(|sidecar| sidecar.process.wait_access(path, |line| line["http.path"] == path));
        for line in &lines {
            let found = ["reason", "failure", "failure_hop", "grpc.status"].map(|key| &line[key]);
            assert_eq!(
                json!(found),
                json!(["done", failure, "application", grpc_status]),
                "{line}"
            );
        }
        assert_eq!(lines[0]["trace_id"], lines[1]["trace_id"]);
        assert!(!ids.contains(&lines[0]["trace_id"]) && lines[0]["trace_id"].is_string());
        ids.push(lines[0]["trace_id"].clone());
    }
}

#[test]
fn hedges_and_mirrors_are_logged_but_are_not_counted_as_requests() {
    let mesh = Mesh::new("hedge-counts");
    let app = Web::start("a");
    let copies = Web::start("b");
    let iad = mesh.cluster("iad").start();
    let _server = mesh.sidecar(&iad, "orders").serve("orders.shop:80", app.addr()).start();
    let _copies = mesh.sidecar(&iad, "copies").serve("copies.shop:80", copies.addr()).start();
    std::fs::write(mesh.path("route.yaml"), ROUTE).unwrap();
    mesh.ok(&["apply", "-f", &mesh.path("route.yaml").display().to_string(), "--context", "iad"]);
    let web = mesh.sidecar(&iad, "web").listen("orders.shop:80").start();

    assert_eq!(Client::new(web.addr("orders.shop:80")).ask("GET /slow", &[]).status, 200);
    web.process.wait_access("the mirror", |line| line["route"] == "copy");
    web.process.wait_access("the hedge", |line| line["reason"] == "outrun");
    let lines = web.process.access();
    assert!(lines.len() == 3 && lines.iter().all(|line| line["trace_id"] == lines[0]["trace_id"]));
    let metrics = web.scrape();
    let counts = ["requests", "retries", "connections"]
        .map(|name| metrics.sum(&format!("causeway_traffic_{name}_total"), ""));
    assert_eq!(counts, [1.0, 1.0, 0.0], "{}", metrics.text());
}

#[test]
fn the_format_and_the_sampling_can_be_chosen() {
    let mesh = Mesh::new("log-formats");
    let app = Web::start("a");
    let iad = mesh.cluster("iad").start();
    let server = mesh.sidecar(&iad, "orders").serve("orders.shop:80", app.addr());
    let server = server.flag("--access-log-format", "text").start();
    let web = mesh.sidecar(&iad, "web").listen("orders.shop:80");
    let web = web.flag("--access-log-format", "combined");
    let web = web.flag("--access-log-sampling", "failed=1,all=0").start();

    let mut client = Client::new(web.addr("orders.shop:80"));
    client.ask("GET /fine", &[]);
    let size = client.ask("GET /fail?key=secret", &[("User-Agent", "a \"b\"")]).body.len();
    web.process.wait_log(&format!(r#" +0000] "GET /fail HTTP/1.1" 503 {size} "-" "a \"b\"""#));
    assert!(!web.process.log().contains("/fine"));
    let skipped = "causeway_sidecar_access_log_skipped_lines_total";
    assert_eq!(web.scrape().sum(skipped, "cause=\"sampling\""), 1.0);
    server.process.wait_log(r#" failure="http-503" failure_hop="application" trace_id=""#);
    assert!(!server.process.records().is_empty(), "the other lines are still JSON");
}

#[test]
fn a_full_pipe_drops_lines_and_delays_no_request() {
    let mesh = Mesh::new("full-pipe");
    let app = Web::start("a");
    let ip = loopback();
    let iad = mesh.cluster("iad").start();
    let _server = mesh.sidecar(&iad, "orders").serve("orders.shop:80", app.addr()).start();
    mknodat(CWD, mesh.path("pipe"), FileType::Fifo, Mode::RWXU, 0).unwrap();
    // open, but never read
    let _pipe = std::fs::File::options().read(true).write(true).open(mesh.path("pipe")).unwrap();
    let token = mesh.ok(&["token", "create", "--context", "iad"]);
    let line = format!(
        "exec causeway sidecar --token {token} --overlay {ip}:7443 --telemetry {ip}:7446 \
         --listen {ip}:8080=orders.shop:80 2>pipe"
    );
    let mut web = Process::shell(mesh.dir(), "web", &line);
    let listen = (ip, 8080).into();
    let telemetry = (ip, 7446).into();
    wait_until(SOON, "the sidecar is ready", || {
        web.assert_running();
        get(telemetry, "/ready").is_ok_and(|response| response.status == 200)
    });

    // The sidecar itself refuses requests without a host, which fills the queue fastest.
    let stream = TcpStream::connect(listen).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    let mut lines = BufReader::new(&stream).lines().map(Result::unwrap);
    for _ in 0..5_000 {
        (&stream).write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
        assert!(lines.any(|line| line.starts_with("bad-request: ")));
    }
    assert_eq!(get(listen, "/").unwrap().status, 200);
    let dropped = Scrape::of(telemetry).sum("causeway_access_log_dropped_lines_total", "");
    assert!(dropped > 0.0 && dropped < 5_000.0, "{dropped}");
    drop(lines);
    drop(stream);
    assert!(web.terminate(SOON).success());
}
