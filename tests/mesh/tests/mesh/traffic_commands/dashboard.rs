//! `causeway dashboard` lets only its user read, and follows the cluster's gateways.

use super::spawn;
use causeway_test_mesh::{Mesh, Process, SOON, Service, loopback, wait_for};
use serde_json::json;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;

/// A browser that has opened the printed URL.
struct DashboardVisitor {
    address: String,
    token_path: String,
    /// The `Host` and `Cookie` lines.
    headers: String,
}

impl DashboardVisitor {
    fn sign_in(dashboard: &Process) -> Self {
        dashboard.wait_log("press Ctrl-C");
        let log = dashboard.log();
        let url = log.lines().next().unwrap().strip_prefix("http://").unwrap();
        let (address, path) = url.split_at(url.find('/').unwrap());
        let headers = format!("host: {address}\r\n");
        let mut visitor = Self { address: address.into(), token_path: path.into(), headers };
        let response = visitor.get(path);
        assert!(response.contains("location: /dashboard/\r\n"), "{response}");
        assert!(response.contains("; HttpOnly; SameSite=Strict\r\n"), "{response}");
        let cookie = response.split_once("set-cookie: ").unwrap().1.split(';').next().unwrap();
        visitor.headers.push_str(&format!("cookie: other=1; {cookie}\r\n"));
        visitor
    }

    fn get(&self, path: &str) -> String {
        self.send(&format!("GET {path}"), &self.headers)
    }

    fn send(&self, request: &str, headers: &str) -> String {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        let head = format!("{request} HTTP/1.1\r\n{headers}connection: close\r\n\r\n");
        stream.write_all(head.as_bytes()).unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).unwrap();
        String::from_utf8_lossy(&response).into_owned()
    }

    #[track_caller]
    fn assert_served_by(&self, node: &str) {
        let status = self.get("/v1/status");
        assert!(status.contains(&format!("\"node\":\"{node}\",\"names\"")), "{status}");
    }
}

#[test]
fn only_the_user_can_read_and_nobody_can_write() {
    let mesh = Mesh::new("commands-dashboard");
    let _iad = mesh.cluster("iad").start();
    let mut dashboard = spawn(&mesh, "dashboard", "dashboard --no-open");
    let visitor = DashboardVisitor::sign_in(&dashboard);
    let page = visitor.get("/dashboard/");
    for part in ["200 OK", "content-type: text/html", "script-src", "nosniff"] {
        assert!(page.contains(part), "{part} is not in {page}");
    }

    let own = &visitor.headers;
    let host = format!("host: {}\r\n", visitor.address);
    let other_host = own.replace("host: 127.0.0.1", "host: 127.0.0.1.example.org");
    let other_site = format!("{own}origin: http://127.0.0.1:1\r\nsec-fetch-site: same-site\r\n");
    let wrong_cookie = format!("{}0\r\n", own.trim_end());
    let sign_in = format!("GET {}", visitor.token_path);
    for (request, headers, reason) in [
        ("GET /v1/status", &host, "unauthorized"),
        ("GET /dashboard/", &wrong_cookie, "unauthorized"),
        ("GET /?token=", &host, "unauthorized"),
        (&format!("{sign_in}0"), &host, "unauthorized"),
        (&sign_in, &other_host, "wrong-host"),
        ("GET /v1/status", &other_host, "wrong-host"),
        ("GET /v1/status", &other_site, "cross-origin"),
        ("OPTIONS /v1/status", &other_site, "method-not-allowed"),
        ("POST /v1/links/invite", own, "method-not-allowed"),
        ("GET /v1/backup", own, "not-for-dashboard"),
        ("GET /v1/tokens", own, "not-for-dashboard"),
        ("GET /v1/credentials", own, "not-for-dashboard"),
        ("GET /v1/stats/../backup", own, "not-for-dashboard"),
        ("GET /dashboard/%2e%2e/v1/backup", own, "not-for-dashboard"),
        ("GET /v1/services?watch=true", own, "not-for-dashboard"),
    ] {
        let response = visitor.send(request, headers);
        assert!(response.starts_with("HTTP/1.1 4"), "{request}: {response}");
        assert!(response.contains(&format!("\"reason\":\"{reason}\"")), "{request}: {response}");
        assert!(!response.contains("access-control") && !response.contains("set-cookie"));
    }

    let port = visitor.address.split_once(':').unwrap().1;
    mesh.run(&["dashboard", "--no-open", "--port", port]).refused(&[port, "another --port"]);
    assert!(dashboard.terminate(SOON).success());
}

#[test]
fn the_next_gateway_of_the_context_takes_over() {
    let mesh = Mesh::new("commands-dashboard-failover");
    let mut iad = mesh.cluster("iad").gateways(2).start();
    let path = mesh.path("contexts/iad.toml");
    let context = std::fs::read_to_string(&path).unwrap();
    let also = format!("also = [\"https://{}\"]\n", iad.gateways[1].admin());
    std::fs::write(&path, also + &context).unwrap();
    let nodes = [0, 1].map(|index| iad.gateways[index].node());
    let dashboard = spawn(&mesh, "dashboard", "dashboard --no-open --context iad");
    let visitor = DashboardVisitor::sign_in(&dashboard);
    for (gateway, node) in iad.gateways.iter_mut().zip(nodes) {
        visitor.assert_served_by(&node);
        gateway.process.kill();
    }
    let response = visitor.get("/v1/status");
    assert!(response.starts_with("HTTP/1.1 502") && response.contains("gateway-unreachable"));
}

/// Stands in for `kubectl port-forward`.
fn forward_to(admin: SocketAddr) -> Service {
    Service::tcp(move |mut client| {
        let mut gateway = TcpStream::connect(admin)?;
        let mut from = client.try_clone()?;
        let mut to = gateway.try_clone()?;
        std::thread::spawn(move || std::io::copy(&mut from, &mut to));
        let _ = std::io::copy(&mut gateway, &mut client);
        client.shutdown(Shutdown::Both)
    })
}

fn write_program(mesh: &Mesh, name: &str, script: &str) {
    std::fs::write(mesh.path(name), format!("#!/bin/sh\n{script}\n")).unwrap();
    std::fs::set_permissions(mesh.path(name), PermissionsExt::from_mode(0o700)).unwrap();
}

#[test]
fn a_broken_port_forward_is_replaced_and_the_browser_gets_a_private_file() {
    let mesh = Mesh::new("commands-dashboard-kubernetes");
    let mut iad = mesh.cluster("iad").start();
    // As in a pod, the certificates of these two are valid for 127.0.0.1.
    let forwards = [(); 2].map(|()| {
        let context = &iad.add_at(loopback(), &["--admin", "127.0.0.1:0"]).context;
        let text = std::fs::read_to_string(mesh.path(&format!("contexts/{context}.toml"))).unwrap();
        let admin = text.split_once("https://").unwrap().1.split('"').next().unwrap();
        forward_to(admin.parse().unwrap())
    });
    let context = std::fs::read(mesh.path("contexts/iad.toml")).unwrap();
    let data = json!({ "context": data_encoding::BASE64.encode(&context) });
    let secrets = json!({ "metadata": { "name": "cw-admin" }, "data": data });
    let status =
        json!({ "containerStatuses": [{ "name": "gateway", "state": { "running": {} } }] });
    let pods = json!([{ "metadata": { "name": "cw-gateway-0" }, "status": status }]);
    let pods = json!({ "apiVersion": "v1", "kind": "PodList", "items": pods });
    let kubectl = format!(
        "case \"$*\" in *port-forward*) cat forward;; *secrets*) echo '{secrets}';; \
         *) echo '{pods}';; esac"
    );
    write_program(&mesh, "kubectl", &kubectl);
    write_program(&mesh, "browser", "echo \"$@\" > opening; mv opening opened");
    let nodes = [1, 2].map(|index| iad.gateways[index].node());
    let select = |index: usize| {
        let line = format!("Forwarding from {} -> 7444\n", forwards[index].addr());
        std::fs::write(mesh.path("forward"), line).unwrap();
    };
    select(0);
    // Without a kubeconfig, the command leaves everything to kubectl.
    let line = "PATH=$PWD:$PATH BROWSER=browser KUBECONFIG=none \
        exec causeway dashboard --kube-context prod";
    let mut dashboard = Process::shell(mesh.dir(), "dashboard", line);
    let visitor = DashboardVisitor::sign_in(&dashboard);
    visitor.assert_served_by(&nodes[0]);
    select(1);
    iad.gateways[1].process.kill();
    visitor.assert_served_by(&nodes[1]);

    let (opened, _) =
        wait_for(SOON, "the browser starts", || std::fs::read_to_string(mesh.path("opened")).ok());
    let page = std::path::Path::new(opened.trim());
    assert_eq!(page.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(std::fs::read_to_string(page).unwrap().contains(&visitor.token_path));
    assert!(dashboard.terminate(SOON).success() && !page.exists());
}
