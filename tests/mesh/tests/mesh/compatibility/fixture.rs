//! A workload with an HTTP, a TCP and a UDP port, and the documents that configure it.

use crate::gateway_outages::echo_datagrams;
use crate::traffic::echoes;
use causeway_test_mesh::{
    Mesh, SOON, Service, Sidecar, SidecarBuilder, get, uninterrupted, wait_until,
};
use serde_json::{Value, json};
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

/// The application behind the service `NAME.shop`.
pub(super) struct Backend {
    pub(super) service: String,
    http: Service,
    tcp: Service,
    udp: SocketAddr,
}

impl Backend {
    pub(super) fn start(name: &str) -> Self {
        let service = format!("{name}.shop");
        let http = Service::http(&service);
        Self { service, http, tcp: Service::echo(), udp: echo_datagrams() }
    }

    /// Makes `sidecar` serve all ports.
    pub(super) fn served_by(&self, sidecar: SidecarBuilder) -> SidecarBuilder {
        sidecar
            .serve(&self.port("80/http"), self.http.addr())
            .serve(&self.port("7000/opaque"), self.tcp.addr())
            .serve(&self.port("5300/udp"), self.udp)
    }

    /// Makes `sidecar` listen for all ports.
    pub(super) fn called_by(&self, sidecar: SidecarBuilder) -> SidecarBuilder {
        sidecar.listen(&self.port("80")).listen(&self.port("7000")).listen(&self.port("5300/udp"))
    }

    pub(super) fn http_addr(&self, client: &Sidecar) -> SocketAddr {
        client.addr(&self.port("80"))
    }

    pub(super) fn tcp_addr(&self, client: &Sidecar) -> SocketAddr {
        client.addr(&self.port("7000"))
    }

    fn port(&self, port: &str) -> String {
        format!("{}:{port}", self.service)
    }

    /// An access policy that denies every path but `/`. The server's sidecar enforces it.
    pub(super) fn policy(&self) -> Value {
        let rules = json!([
            { "action": "allow", "to": [{ "ports": [80], "methods": ["GET"], "paths": ["/"] }] },
            { "action": "allow", "to": [{ "ports": [7000, "5300/udp"] }] },
        ]);
        document("AccessPolicy", &self.service, &json!({ "service": self.service, "rules": rules }))
    }

    /// A route that redirects `/moved`. The client's sidecar applies it.
    pub(super) fn route(&self) -> Value {
        let redirect = json!({
            "matches": [{ "path": { "type": "Exact", "value": "/moved" } }],
            "filters": [{ "requestRedirect": { "hostname": "example.org", "statusCode": 301 } }],
        });
        let rest = json!({ "backendRefs": [{ "name": self.service }] });
        let parent = json!({ "name": self.service, "port": 80 });
        document(
            "Route",
            &self.service,
            &json!({ "parentRefs": [parent], "rules": [redirect, rest] }),
        )
    }

    /// Waits until `client` reaches every port, and the policy and the route are in effect.
    #[track_caller]
    pub(super) fn wait_reachable(&self, client: &Sidecar) {
        let what = |how: &str| format!("{} to {}: {how}", client.process.name(), self.service);
        let http = self.http_addr(client);
        wait_until(SOON, &what("HTTP"), || {
            get(http, "/").is_ok_and(|response| response.text() == self.service)
        });
        for (path, status) in [("/private", 403), ("/moved", 301)] {
            wait_until(SOON, &what(&format!("{path} gets {status}")), || {
                get(http, path).is_ok_and(|response| response.status == status)
            });
        }
        wait_until(SOON, &what("TCP"), || echoes(self.tcp_addr(client)));
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        udp.connect(client.addr(&self.port("5300/udp"))).unwrap();
        udp.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
        wait_until(SOON, &what("UDP"), || {
            let mut reply = [0; 4];
            udp.send(b"ping").and_then(|_| uninterrupted(|| udp.recv(&mut reply))).is_ok()
                && &reply == b"ping"
        });
    }
}

pub(super) fn document(kind: &str, name: &str, spec: &Value) -> Value {
    json!({ "apiVersion": "causeway/v1", "kind": kind, "metadata": { "name": name }, "spec": spec })
}

/// Applies `documents` through the gateway of `context`.
#[track_caller]
pub(super) fn apply(mesh: &Mesh, context: &str, documents: &[Value]) {
    let file = mesh.path("documents.yaml");
    let documents: Vec<String> = documents.iter().map(Value::to_string).collect();
    std::fs::write(&file, documents.join("\n---\n")).unwrap();
    cli(mesh, context, &format!("apply -f {}", file.display()));
}

/// Runs a command, given as words separated by spaces, which must succeed. Returns its output.
#[track_caller]
pub(super) fn cli(mesh: &Mesh, context: &str, command: &str) -> String {
    mesh.ok(&command.split(' ').chain(["--context", context]).collect::<Vec<_>>())
}

/// Like [`cli`], with JSON output.
#[track_caller]
pub(super) fn cli_json(mesh: &Mesh, context: &str, command: &str) -> Value {
    serde_json::from_str(&cli(mesh, context, &format!("{command} -o json"))).unwrap()
}

/// Commands that only read, and that work in a cluster with the service `pay.shop` and a link to
/// `phx`. All of them have JSON output.
pub(super) const READ_COMMANDS: [&str; 21] = [
    "status",
    "gateways",
    "workloads",
    "services",
    "services show pay.shop",
    "resolve pay.shop",
    "exports",
    "token list",
    "link list",
    "link show phx",
    "ca show",
    "revocations",
    "policy report",
    "policy test --from shop/web --to pay.shop:80 --path /",
    "get service pay.shop",
    "get services",
    "get accesspolicies",
    "get routes",
    "get exports",
    "get links",
    "get attestors",
];
