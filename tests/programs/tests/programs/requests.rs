//! HTTP and gRPC between programs in two regions. The ports declare their protocol, so each request
//! is proxied individually. The programs use explicit addresses, so root is not needed.

use crate::accounts::has;
use causeway_test_mesh::{
    Cluster, CommandOutput, Mesh, Process, SOON, Sidecar, is_measured, loopback, wait_until,
};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

/// The applications' service ports, and where each listens.
const PORTS: [(&str, u16); 5] = [
    ("web.shop:80/http", 8001),
    ("web.shop:81/http", 8002),
    ("chat.shop:80/http", 8003),
    ("events.shop:80/http", 8004),
    ("words.shop:80/grpc", 8005),
];
/// The Python client of the gRPC service.
const CLIENT: &str = include_str!("words.py");

/// Two regions: `phx` serves, `iad` calls.
struct Regions {
    mesh: Mesh,
    clusters: [Cluster; 2],
}

impl Regions {
    #[track_caller]
    fn start(name: &str) -> Self {
        let mesh = Mesh::new(name);
        let clusters = ["iad", "phx"].map(|name| mesh.cluster(name).start());
        mesh.link(&clusters[0], &clusters[1]);
        Self { mesh, clusters }
    }

    #[track_caller]
    fn export(&self, services: &[&str], endpoints: u64) {
        for service in services {
            self.mesh.ok(&["export", service, "--to", "iad", "--context", "phx"]);
            self.mesh.wait_offer("iad", service, "phx", endpoints);
        }
    }

    /// Runs a shell command to completion.
    #[track_caller]
    fn run(&self, line: &str) -> CommandOutput {
        let output =
            Command::new("sh").args(["-c", line]).current_dir(self.mesh.dir()).output().unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        let stdout = text(output.stdout);
        let stderr = text(output.stderr);
        CommandOutput { line: line.to_owned(), code: output.status.code(), stdout, stderr }
    }
}

#[test]
fn real_http_and_grpc_clients_and_servers_work() {
    if !has("nginx", "programs::requests") || !has("curl", "programs::requests") {
        return;
    }
    let regions = Regions::start("requests");
    let at = loopback();
    let own = env!("CARGO_BIN_EXE_causeway-test-application");
    let _servers = servers(&regions.mesh, at, own);
    let serving = PORTS
        .iter()
        .fold(regions.mesh.sidecar(&regions.clusters[1], "all"), |sidecar, (service, port)| {
            sidecar.serve(service, (at, *port).into())
        });
    let _serving = serving.start();
    regions.export(&["web.shop", "chat.shop", "events.shop", "words.shop"], 1);
    let calling = PORTS
        .iter()
        .fold(regions.mesh.sidecar(&regions.clusters[0], "client"), |sidecar, (service, _)| {
            sidecar.listen(undeclared(service))
        });
    let calling = calling.start();
    let addr = |service: &str| calling.addr(service);

    curl(&regions, addr("web.shop:80"), addr("web.shop:81"));
    load(&regions, addr("web.shop:80"), addr("web.shop:81"));
    let said = regions.run(&format!("{own} websocket {} 4", addr("chat.shop:80"))).ok();
    println!("WebSocket: {said}");
    println!("tonic: {}", regions.run(&format!("{own} grpc {}", addr("words.shop:80"))).ok());
    python(&regions, addr("words.shop:80"));
    events(&regions, addr("events.shop:80"));
    each_has_a_record(&calling);
}

/// Strips the protocol, which only the server side declares.
fn undeclared(service: &str) -> &str {
    service.split_once('/').expect("a declared port").0
}

fn servers(mesh: &Mesh, at: Ipv4Addr, own: &str) -> Vec<Process> {
    let folder = mesh.path("nginx");
    fs::create_dir(&folder).unwrap();
    for (name, size) in [("large", 20_000_000), ("part", 5_000_000)] {
        fs::write(folder.join(name), vec![0x5a; size]).unwrap();
    }
    fs::write(folder.join("nginx.conf"), nginx(at, &folder)).unwrap();
    let lines = [
        format!("exec nginx -p {0} -c {0}/nginx.conf", folder.display()),
        format!("exec {own} websocket-server {at}:8003"),
        format!("exec {own} events-server {at}:8004"),
        format!("exec {own} grpc-server {at}:8005"),
    ];
    let names = ["nginx", "chat", "events", "words"];
    let started = names
        .iter()
        .zip(&lines)
        .map(|(name, line)| Process::shell(mesh.dir(), name, line))
        .collect();
    for (service, port) in PORTS {
        let addr = SocketAddr::from((at, port));
        wait_until(SOON, &format!("{service} listens"), || TcpStream::connect(addr).is_ok());
    }
    started
}

/// The nginx configuration. HTTP/1.1 and cleartext HTTP/2 need separate ports, because nginx cannot
/// detect the version.
fn nginx(at: Ipv4Addr, folder: &Path) -> String {
    let folder = folder.display();
    let user = if rustix::process::geteuid().is_root() { "user root;" } else { "" };
    let temporary: String = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .iter()
        .map(|kind| format!("{kind}_temp_path {folder}/{kind};\n"))
        .collect();
    format!(
        "{user} daemon off; worker_processes 1; pid {folder}/pid; error_log stderr;\n\
         events {{ worker_connections 512; }}\n\
         http {{ access_log off; client_max_body_size 10m; keepalive_requests 100000;\n\
         {temporary}server {{ listen {at}:8001; listen {at}:8002 http2; root {folder};\n\
         location = / {{ add_header x-caller $http_x_forwarded_client_cert; return 200 \
         \"$server_protocol $host\"; }}\n\
         location = /gone {{ return 410; }} }} }}\n"
    )
}

fn curl(regions: &Regions, h1: SocketAddr, h2: SocketAddr) {
    let curl =
        |line: String| regions.run(&format!("curl --silent --show-error --max-time 20 {line}"));
    assert_eq!(curl(format!("-H 'host: web.shop' http://{h1}/")).ok(), "HTTP/1.1 web.shop");
    // The client requests an upgrade to HTTP/2 and gets an HTTP/1.1 response.
    assert_eq!(curl(format!("--http2 -H 'host: web.shop' http://{h1}/")).ok(), "HTTP/1.1 web.shop");
    let h2_url = format!("--http2-prior-knowledge -H 'host: web.shop' http://{h2}");
    assert_eq!(curl(format!("{h2_url}/")).ok(), "HTTP/2.0 web.shop");
    let caller = curl(format!(
        "--include -H 'x-forwarded-client-cert: URI=spiffe://iad.mesh/ns/a/sa/root' {h2_url}/"
    ))
    .ok();
    assert!(caller.contains("/ns/test/sa/client") && !caller.contains("sa/root"), "{caller}");
    for line in [format!("http://{h1}"), h2_url] {
        let write = "--output /dev/null --write-out '%{http_code} %{size_download}'";
        assert_eq!(curl(format!("{write} {line}/large")).ok(), "200 20000000");
        assert_eq!(curl(format!("{write} --range 100-199 {line}/large")).ok(), "206 100");
        assert_eq!(curl(format!("{write} --head {line}/large")).ok(), "200 0");
        assert_eq!(curl(format!("{write} {line}/gone")).ok().split(' ').next(), Some("410"));
    }
    // The server responds before it has read the whole body. Over HTTP/2, curl fails at this even
    // without a mesh.
    for (file, code) in [("part", "200"), ("large", "413")] {
        let line = format!(
            "--write-out '%{{http_code}}' --output /dev/null --data-binary @nginx/{file} \
             http://{h1}/"
        );
        let early = curl(line);
        assert_eq!(early.stdout, code, "{early:?}");
    }
    println!("curl: HTTP/1.1 and HTTP/2");
}

fn load(regions: &Regions, h1: SocketAddr, h2: SocketAddr) {
    if !has("h2load", "programs::requests::h2load") {
        return;
    }
    let requests = if is_measured() { 50_000 } else { 3_000 };
    for line in [format!("--h1 -c 8 http://{h1}/"), format!("-c 8 -m 16 http://{h2}/")] {
        let said = regions.run(&format!("h2load -n {requests} {line}")).ok();
        let find = |part: &str| {
            said.lines().find(|line| line.contains(part)).unwrap_or_else(|| panic!("{said}"))
        };
        let counts = find("requests: ");
        assert!(counts.contains(&format!("{requests} succeeded, 0 failed, 0 errored")), "{said}");
        assert!(find("status codes: ").contains(&format!("{requests} 2xx")), "{said}");
        println!("h2load {line}: {}", find("finished in"));
    }
}

/// Makes all four kinds of call with a second gRPC implementation.
fn python(regions: &Regions, words: SocketAddr) {
    // The first interpreter on the PATH may not see system packages.
    let found = ["python3", "/usr/bin/python3"].into_iter().find(|python| {
        let tried = Command::new(python).args(["-c", "import grpc"]).output();
        tried.is_ok_and(|output| output.status.success())
    });
    let Some(python) = found else {
        return causeway_test_mesh::skip(
            "programs::requests::grpcio",
            "there is no grpcio for Python",
        );
    };
    fs::write(regions.mesh.path("words.py"), CLIENT).unwrap();
    println!("grpcio: {}", regions.run(&format!("{python} words.py {words}")).ok());
}

/// Events must arrive while the response is still open. A buffering proxy would deliver none.
fn events(regions: &Regions, events: SocketAddr) {
    let seconds: usize = if is_measured() { 600 } else { 3 };
    let heard =
        regions.run(&format!("curl --silent --no-buffer --max-time {seconds} http://{events}/"));
    assert_eq!(heard.code, Some(28), "it ends by its own time: {heard:?}");
    let ids: Vec<usize> =
        heard.stdout.lines().filter_map(|line| line.strip_prefix("id: ")?.parse().ok()).collect();
    assert!(ids.iter().copied().eq(1..=ids.len()), "one is missing");
    assert!(ids.len() > seconds * 10, "{} events in {seconds} s", ids.len());
    println!("events: {} in {seconds} s", ids.len());
}

fn each_has_a_record(calling: &Sidecar) {
    let record = calling
        .process
        .wait_access("a request that is gone", |record| record["http.status"] == 410);
    assert_eq!(record["http.path"], "/gone", "{record}");
    assert_eq!(record["dst.service"], "web.shop", "{record}");
}

/// One client connection and ten endpoints, behind gateways that cannot read the traffic that they
/// forward.
#[test]
fn requests_of_one_connection_are_spread_evenly() {
    if !has("nginx", "programs::spread") || !has("h2load", "programs::spread") {
        return;
    }
    let regions = Regions::start("spread");
    let at = loopback();
    let own = env!("CARGO_BIN_EXE_causeway-test-application");
    let _servers = servers(&regions.mesh, at, own);
    let endpoints: Vec<Sidecar> = (0..10)
        .map(|number| {
            let sidecar = regions.mesh.sidecar(&regions.clusters[1], &format!("web-{number}"));
            sidecar.serve("web.shop:81/http", (at, 8002).into()).start()
        })
        .collect();
    regions.export(&["web.shop"], 10);
    let calling =
        regions.mesh.sidecar(&regions.clusters[0], "client").listen("web.shop:81").start();
    let requests = 10_000;
    let line = format!("h2load -n {requests} -c 1 -m 10 http://{}/", calling.addr("web.shop:81"));
    let said = regions.run(&line).ok();
    assert!(said.contains(&format!("{requests} succeeded, 0 failed, 0 errored")), "{said}");
    let served: Vec<f64> = endpoints
        .iter()
        .map(|endpoint| {
            endpoint.scrape().sum("causeway_sidecar_requests_total", "direction=\"inbound\"")
        })
        .collect();
    let [least, most] = [
        served.iter().copied().fold(f64::MAX, f64::min),
        served.iter().copied().fold(0.0, f64::max),
    ];
    println!("{served:?}: busiest to idlest {:.3}", most / least);
    assert!(served.iter().sum::<f64>() >= f64::from(requests));
    assert!(most / least <= if is_measured() { 1.2 } else { 2.0 }, "{served:?}");
}
