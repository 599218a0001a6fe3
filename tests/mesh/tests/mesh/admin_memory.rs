//! The memory of a gateway under concurrent admin requests that are built to need the most.

use crate::admin::{admin_curl, has_curl};
use causeway_test_mesh::{Cluster, Mesh, SOON, get, is_measured, skip, wait_until};
use serde_json::{Value, json};
use std::io::Write;
use std::process::{Child, Command, Stdio};

const MAX_BODY: usize = 16 << 20;
const MAX_MEMORY: u64 = 256 << 20;

/// A request and the response that it must get.
struct CostlyRequest {
    name: &'static str,
    route: &'static str,
    body: String,
    status: &'static str,
    /// A text that the response contains this many times.
    expected: (&'static str, usize),
}

fn joined(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

/// `count` documents. In `spec`, `#` stands for the document's number.
fn documents(count: usize, kind: &str, spec: &Value) -> String {
    let name = json!({ "name": "s#.shop" });
    let one = json!({ "apiVersion": "causeway/v1", "kind": kind, "metadata": name, "spec": spec });
    let one = one.to_string();
    joined(count, |n| one.replace('#', &n.to_string()))
}

/// Dry runs that grow in different stages.
fn dry_runs() -> Vec<CostlyRequest> {
    let routes = |count, rule: Value| {
        let spec = json!({ "parentRefs": [{ "name": "s#.shop" }], "rules": vec![rule; 64] });
        documents(count, "Route", &spec)
    };
    let objects = |count| format!("[{}]", vec![r#"{"a":0}"#; count].join(","));
    let path = json!({ "type": "RegularExpression", "value": "/[a-z]{2000}" });
    let clusters: Vec<_> = (0..1000).map(|n| format!("c{n}")).collect();
    let services = |count| documents(count, "Service", &json!({ "ports": [80] }));
    let exports = services(60) + "," + &documents(60, "Export", &json!({ "to": clusters }));
    let long_keys = joined(15, |_| format!(r#"{{"{}":0}}"#, "\x7f".repeat(1 << 20)));
    [
        ("one-list", objects(2_000_000), "400", ("too-large", 1)),
        ("many-lists", vec![objects(8000); 30].join(","), "400", ("must be a mapping", 30)),
        ("errors", vec!["{}"; 50_000].join(","), "400", ("150000 errors", 1)),
        ("long-keys", long_keys, "400", ("unknown-field", 15)),
        ("services", services(50_000), "200", ("planned", 50_000)),
        ("rules", routes(1000, json!({})), "200", ("planned", 1000)),
        ("patterns", routes(1, json!({ "matches": [{ "path": path }] })), "200", ("planned", 1)),
        ("warnings", exports, "200", ("name-unknown", 60_000)),
    ]
    .map(|(name, documents, status, expected)| {
        let mut body = format!(r#"{{"dry_run":true,"documents":[{documents}]}}"#);
        if name == "services" {
            // The most that is simulated, together with the largest body.
            body += &" ".repeat(MAX_BODY - body.len());
        }
        CostlyRequest { name, route: "POST /v1/apply", body, status, expected }
    })
    .into()
}

fn platform_updates() -> Vec<CostlyRequest> {
    let keys = |value| joined(1_100_000, |n| format!(r#""{n:x}.a":{value}"#));
    let assign = "PUT /v1/assignments";
    let describe = "PUT /v1/descriptions";
    let inventory = format!(r#""instances":{{}},"inventory":{{"services":{{{}}}}}"#, keys("{}"));
    let objects = vec![r#"{"a":0}"#; 2_000_000].join(",");
    [
        ("instances", assign, format!(r#""instances":{{{}}}"#, keys("[]"))),
        ("inventory", assign, inventory),
        ("descriptions", describe, format!(r#""services":{{{}}}"#, keys("{}"))),
        ("description", describe, format!(r#""services":{{"a.b":[{objects}]}}"#)),
    ]
    .map(|(name, route, fields)| {
        let body = format!(r#"{{"revision":1,{fields}}}"#);
        CostlyRequest { name, route, body, status: "400", expected: ("the limit is", 1) }
    })
    .into()
}

/// Starts a gateway, with a context named after each role.
fn start(mesh: &Mesh) -> Cluster {
    let iad = mesh.cluster("iad").start();
    for role in ["viewer", "operator"] {
        let file = mesh.path(&format!("contexts/{role}.toml")).display().to_string();
        mesh.ok(&["credential", "create", role, "--role", role, "-o", &file, "--context", "iad"]);
    }
    iad
}

fn status_of(curl: Child) -> String {
    let output = String::from_utf8(curl.wait_with_output().unwrap().stdout).unwrap();
    output.lines().last().unwrap_or_default().to_owned()
}

#[test]
fn twenty_costly_requests_stay_under_256_mib_while_probes_pass() {
    if !has_curl() {
        return skip("twenty_costly_requests_stay_under_256_mib", "curl is missing");
    }
    let mesh = Mesh::new("admin-memory");
    let iad = start(&mesh);
    let dry_runs = dry_runs();
    let updates = platform_updates();
    let mut requests: Vec<_> = dry_runs.iter().map(|request| ("viewer", request)).collect();
    requests.extend(dry_runs.iter().chain(&updates).map(|request| ("operator", request)));
    assert_eq!(requests.len(), 20);
    let response_file = |role: &str, name: &str| mesh.path(&format!("{role}-{name}.json"));
    let commands = requests.iter().map(|(role, request)| {
        let (method, path) = request.route.split_once(' ').unwrap();
        std::fs::write(mesh.path(request.name), &request.body).unwrap();
        let mut curl = admin_curl(&mesh, role, &iad, method, path);
        curl.arg("-T").arg(mesh.path(request.name));
        curl.arg("-o").arg(response_file(role, request.name)).stdout(Stdio::piped());
        curl.args((*role == "viewer").then_some("--http1.1"));
        curl
    });
    let mut commands: Vec<Command> = commands.collect();
    let gateway = &iad.gateways[0];
    let mut rounds = 0;
    let before = gateway.process.resident();
    let mut running: Vec<Child> = commands.iter_mut().map(|curl| curl.spawn().unwrap()).collect();
    let took = wait_until(30 * SOON, "all requests are answered", || {
        let is_done = running.iter_mut().all(|curl| curl.try_wait().unwrap().is_some());
        let peak = gateway.process.peak_resident();
        assert!(peak < MAX_MEMORY, "the gateway grew to {} MiB", peak >> 20);
        for probe in ["/live", "/ready"] {
            assert_eq!(get(gateway.telemetry(), probe).unwrap().status, 200, "{probe}");
        }
        if rounds % 100 == 0 {
            mesh.ok(&["token", "create", "--service", "a.b:80", "--context", "operator"]);
            mesh.ok(&["get", "services", "--context", "viewer"]);
        }
        rounds += 1;
        is_done
    });
    let [before, peak, after] =
        [before, gateway.process.peak_resident(), gateway.process.resident()]
            .map(|bytes| bytes >> 20);
    println!("MiB: {before} before, {peak} at most, {after} after; {rounds} probes in {took:.0?}");
    for ((role, request), curl) in requests.into_iter().zip(running) {
        let CostlyRequest { name, status, expected: (text, count), .. } = *request;
        let response = std::fs::read_to_string(response_file(role, name)).unwrap();
        let found = (status_of(curl), response.matches(text).count());
        assert_eq!(found, (status.to_owned(), count), "{role}, {name}: {response:.500}");
    }
}

#[test]
fn twenty_replacements_of_the_largest_platform_stay_under_256_mib() {
    if !has_curl() || !is_measured() {
        return skip("twenty_replacements", "it needs curl and CAUSEWAY_SLOW=1");
    }
    let mesh = Mesh::new("admin-platform");
    let pods = 55_000;
    let iad = start(&mesh);
    let assigned = joined(pods, |n| {
        let name = format!("s{}.shop", n / 10);
        let ports = json!([{ "port": "80", "target": 8080 }]);
        format!(
            r#""shop/pod-{n}":[{}]"#,
            json!({ "service": name, "ports": ports, "health": "healthy" })
        )
    });
    let inventory = joined(pods, |n| {
        let pod = json!({
            "namespace": "shop", "account": format!("s{}", n / 10), "node": format!("n{}", n / 50),
            "addresses": [format!("127.200.{}.{}", n / 256, n % 256)],
            "labels": { "app": format!("s{}", n / 10), "pod-template-hash": "5d4b8c7f9d" },
        });
        format!(r#""shop/pod-{n}":{pod}"#)
    });
    let body = format!(
        r#"{{"revision":1,"instances":{{{assigned}}},"inventory":{{"instances":{{{inventory}}}}}}}"#
    );
    std::fs::write(mesh.path("platform"), &body).unwrap();
    let running = [(); 20].map(|()| {
        let mut curl = admin_curl(&mesh, "operator", &iad, "PUT", "/v1/assignments");
        curl.arg("-T").arg(mesh.path("platform")).stdout(Stdio::piped()).spawn().unwrap()
    });
    for curl in running {
        // With other work, the replacements run on different threads, which share no free memory.
        let mut other = admin_curl(&mesh, "viewer", &iad, "POST", "/v1/apply");
        other.args(["-d", r#"{"dry_run":true,"documents":[]}"#]).stdout(Stdio::piped());
        assert_eq!(status_of(other.spawn().unwrap()), "200");
        assert_eq!(status_of(curl), "200");
        assert_eq!(get(iad.gateways[0].telemetry(), "/ready").unwrap().status, 200);
    }
    let peak = iad.gateways[0].process.peak_resident();
    println!("{} MiB at most, with bodies of {} bytes", peak >> 20, body.len());
    assert!(peak < MAX_MEMORY);
}

#[test]
fn stalled_uploads_do_not_block_an_operator() {
    if !has_curl() {
        return skip("stalled_uploads_do_not_block_an_operator", "curl is missing");
    }
    let mesh = Mesh::new("admin-stalled");
    let iad = start(&mesh);
    let upload = |context| {
        let mut curl = admin_curl(&mesh, context, &iad, "POST", "/v1/apply");
        curl.args(["-T", "-", "--max-time", "60"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut curl = curl.spawn().unwrap();
        // More than the buffers hold, so this returns once the request has its slot.
        let body = r#"{"documents":[]}"#.to_owned() + &" ".repeat(MAX_BODY * 3 / 4);
        curl.stdin.as_mut().unwrap().write_all(body.as_bytes()).unwrap();
        curl
    };
    let viewer = upload("viewer");
    let admin = upload("iad");
    assert_eq!(status_of(upload("operator")), "200");
    assert_ne!(status_of(admin), "200", "it had the slot that the operator needed");
    assert_eq!(status_of(viewer), "200", "nobody needed its slot");
}
