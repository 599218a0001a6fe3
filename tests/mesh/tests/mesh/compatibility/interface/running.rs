//! The interface of a running mesh: JSON fields, table columns, admin routes, metrics, access log
//! fields and exit codes.

use super::Interface;
use crate::admin::admin_request;
use crate::attestation::apply_attestor;
use crate::compatibility::fixture::{Backend, READ_COMMANDS, apply, cli, cli_json, document};
use crate::compatibility::is_0_1;
use crate::dns_names::DnsSidecar;
use crate::kubernetes::Kubernetes;
use causeway_test_mesh::{Cluster, Mesh, SOON, Scrape, Sidecar, wait_until};
use serde_json::{Value, json};

/// Commands that must fail, each in a different way.
const FAILURES: [&str; 13] = [
    "no-such-command",
    "status --no-such-flag",
    "status --context nowhere",
    "gateway --check",
    "sidecar --check",
    "link invite --ttl 5 --context iad",
    "link accept not-a-token --context iad",
    "link show nowhere --context iad",
    "services show nothing.shop --context iad",
    "get service nothing.shop --context iad",
    "token revoke 0000000000000000 --context iad",
    "apply -f /nonexistent.yaml --context iad",
    "policy test --from shop/web --to pay.shop:80 --path /private --context iad",
];

pub(super) fn collect(mesh: &Mesh, interface: &mut Interface) {
    let (iad, phx) = mesh.pair(1);
    let pay = Backend::start("pay");
    let stock = Backend::start("stock");
    let near = pay.served_by(mesh.sidecar(&iad, "pay").flag("--health", "pay.shop:80=tcp"));
    let near = DnsSidecar::start(stock.called_by(near));
    let far = pay.called_by(stock.served_by(mesh.sidecar(&phx, "stock"))).start();
    let spec = json!({ "service": "pay.shop", "mode": "dry-run", "rules": [] });
    let dry_run = document("AccessPolicy", "nobody.shop", &spec);
    apply(mesh, "iad", &[pay.policy(), dry_run, stock.route()]);
    apply(mesh, "phx", &[stock.policy(), pay.route()]);
    apply_attestor(mesh, &Kubernetes::new("one"));
    cli(mesh, "iad", &format!("revoke --key key:{}", "ab".repeat(32)));
    cli(mesh, "phx", "export stock.shop");
    for command in ["export pay.shop", "link set phx --stale eject --eject-after 30s"] {
        add_fields(&cli_json(mesh, "iad", command), &format!("json {command}: "), interface);
    }
    pay.wait_reachable(&far);
    stock.wait_reachable(&near.sidecar);
    near.vip("stock.shop.mesh.");
    wait_until(SOON, "the link's paths are measured", || {
        let link = cli_json(mesh, "iad", "link show phx");
        !link["gateways"][0]["loss_out"].is_null() && link["paths"] != json!([])
    });
    if !is_0_1(mesh) {
        wait_until(SOON, "the periodic gauges are set", || {
            let text = [iad.gateways[0].scrape().text(), near.sidecar.scrape().text()].concat();
            let gauges = ["link_pair_mtu_bytes{", "path_mtu_bytes{", "gateway_rtt_seconds{"];
            gauges.iter().all(|gauge| text.contains(gauge))
        });
    }

    add_output(mesh, interface);
    add_metrics(&iad.gateways[0].scrape(), "gateway", interface);
    add_metrics(&near.sidecar.scrape(), "sidecar", interface);
    add_access_log(&near.sidecar, interface);
    add_exit_codes(mesh, interface);
    AdminApi { mesh, cluster: &iad, interface }.add_routes();
}

/// Adds the path of every field in `value`.
fn add_fields(value: &Value, path: &str, interface: &mut Interface) {
    for item in value.as_array().into_iter().flatten() {
        add_fields(item, &format!("{path}[]"), interface);
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        let path = format!("{path}.{name}");
        // a link that was just made or changed may have no paths yet
        let may_be_empty = name == "paths" && !path.starts_with("json link show");
        // the keys of `dropped` and `names` are data, and `offline` covers schemas
        if !may_be_empty && !["dropped", "names", "schema"].contains(&name.as_str()) {
            add_fields(field, &path, interface);
        }
        interface.insert(path);
    }
}

fn add_output(mesh: &Mesh, interface: &mut Interface) {
    let more = ["services show stock.shop", "resolve stock.shop", "check"];
    for command in READ_COMMANDS.into_iter().chain(more) {
        // `check` also inspects this machine, so its exit code varies
        let run = |format: &str| {
            let args = command.split(' ').chain(["--context", "iad", "-o", format]);
            mesh.run(&args.collect::<Vec<_>>()).stdout
        };
        let output = serde_json::from_str(&run("json")).unwrap();
        add_fields(&output, &format!("json {command}: "), interface);
        let table = run("table");
        let is_heading = |line: &&str| line.chars().all(|c| c.is_uppercase() || " -/".contains(c));
        for column in table.lines().filter(is_heading).flat_map(|line| line.split("  ")) {
            if !column.trim().is_empty() {
                interface.insert(format!("column {command}: {}", column.trim()));
            }
        }
    }
    add_fields(&mesh.json(&["explain"]), "json explain: ", interface);
}

fn add_metrics(scrape: &Scrape, process: &str, interface: &mut Interface) {
    for line in scrape.text().lines() {
        if let Some(name_and_type) = line.strip_prefix("# TYPE ") {
            interface.insert(format!("metric {process} {name_and_type}"));
        } else if !line.starts_with('#')
            && let Some((name, labels)) = line.split_once('{')
        {
            for (label, _) in labels.split("\",").filter_map(|pair| pair.split_once("=\"")) {
                interface.insert(format!("metric {process} {name} {{{label}}}"));
            }
        }
    }
}

fn add_access_log(sidecar: &Sidecar, interface: &mut Interface) {
    for direction in ["inbound", "outbound"] {
        for port in [80, 7000] {
            let record = sidecar.process.wait_access("a successful call", |record| {
                record["direction"] == direction
                    && record["dst.port"] == port
                    && record["reason"] == "done"
            });
            add_fields(&record, &format!("access-log {direction} {port}: "), interface);
        }
    }
}

fn add_exit_codes(mesh: &Mesh, interface: &mut Interface) {
    for command in FAILURES {
        let output = mesh.run(&command.split(' ').collect::<Vec<_>>());
        interface.insert(format!("exit {command}: {}", output.code.unwrap()));
        if let Some(reason) = output.stderr.lines().find(|line| line.starts_with("reason: ")) {
            interface.insert(format!("exit {command}: {reason}"));
        }
    }
}

struct AdminApi<'a> {
    mesh: &'a Mesh,
    cluster: &'a Cluster,
    interface: &'a mut Interface,
}

impl AdminApi<'_> {
    /// Calls every route. The calls that remove something come last.
    fn add_routes(&mut self) {
        let lists = "status services workloads gateways tokens links exports ca revocations check";
        let items = "services/pay.shop resolve/stock.shop links/phx access/report backup \
            resources/services resources/links/phx no-such-route";
        for path in lists.split(' ').chain(items.split(' ')) {
            self.call(&format!("GET /v1/{path}"), "", &Value::Null);
        }
        let node = self.cluster.gateways[0].node();
        self.call("GET /v1/gateways/{}", &node, &Value::Null);
        self.call("PUT /v1/gateways/{}/drain", &node, &json!({ "draining": false }));
        self.call("DELETE /v1/gateways/{}", "00000000000000ff", &Value::Null);

        let token = self.call("POST /v1/tokens", "", &json!({ "role": "gateway", "uses": 2 }));
        self.call("DELETE /v1/tokens/{}", token["id"].as_str().unwrap(), &Value::Null);
        let _lhr = self.mesh.cluster("lhr").start();
        let invitation = cli(self.mesh, "lhr", "link invite");
        cli(self.mesh, "iad", "token create --service idle.shop");
        let service = document("Service", "idle.shop", &json!({ "ports": ["80/http"] }));
        let invalid = document("Service", "idle.shop", &json!({ "ports": 80 }));
        let key = format!("key:{}", "cd".repeat(32));
        for (route, body) in [
            ("POST /v1/links/invite", json!({ "for_cluster": "fra", "ttl_seconds": 60 })),
            ("POST /v1/links/accept", json!({ "token": invitation, "merge_namespaces": [] })),
            ("PUT /v1/links/lhr/policy", json!({ "merge_namespaces": ["shop"], "transit": true })),
            ("PUT /v1/links/lhr/pause", json!({ "paused": true })),
            ("PUT /v1/exports/pay.shop", json!({ "to": ["phx"] })),
            ("POST /v1/access/test", json!({ "from": "shop/web", "to": "pay.shop:7000" })),
            ("POST /v1/apply", json!({ "documents": [service], "dry_run": false })),
            ("POST /v1/apply", json!({ "documents": [invalid] })),
            ("POST /v1/revocations", json!({ "key": key })),
            ("POST /v1/ca/activate", Value::Null),
            ("POST /v1/ca/rotate", json!({ "keep_seconds": 3600 })),
        ] {
            self.call(route, "", &body);
        }
        self.call("DELETE /v1/revocations?subject={}", &key, &Value::Null);
        self.call("DELETE /v1/ca/roots/{}", &"ef".repeat(32), &Value::Null);
        for path in ["resources/services/idle.shop", "exports/pay.shop", "links/lhr"] {
            self.call(&format!("DELETE /v1/{path}"), "", &Value::Null);
        }
    }

    /// Calls `METHOD PATH` with `id` in place of `{}`, and adds the response's status and fields.
    fn call(&mut self, route: &str, id: &str, body: &Value) -> Value {
        let (method, path) = route.split_once(' ').unwrap();
        let path = path.replace("{}", id);
        let (status, text) = admin_request(self.mesh, "iad", self.cluster, method, &path, body);
        let response = serde_json::from_str(&text).unwrap_or(Value::Null);
        add_fields(&response, &format!("route {route} {status}: "), self.interface);
        if let Some(reason) = response["reason"].as_str() {
            self.interface.insert(format!("route {route} {status}: .reason = {reason}"));
        }
        self.interface.insert(format!("route {route} {status}"));
        response
    }
}
