//! The platform's policies come before those of a namespace.

use causeway_test_mesh::{Mesh, SOON, Service, get, wait_until};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

const POLICIES: &str = "
apiVersion: causeway/v1
kind: AccessPolicy
metadata: { name: sandbox.platform }
spec:
  tier: platform
  service: '*.*'
  namespaces: { include: ['sh*'] }
  rules: [{ action: deny, from: [{ serviceAccount: sandbox }] }]
---
apiVersion: causeway/v1
kind: AccessPolicy
metadata: { name: everyone.shop }
spec: { service: pay.shop, rules: [{ action: allow }] }
---
apiVersion: causeway/v1
kind: EgressPolicy
metadata: { name: outside.platform }
spec: { tier: platform, allNamespaces: true, allow: [] }
---
apiVersion: causeway/v1
kind: EgressPolicy
metadata: { name: outside.shop }
spec: { allow: [{ hosts: ['*.invalid'] }] }
";

#[test]
fn a_namespace_cannot_allow_what_the_platform_denies() {
    let mesh = Mesh::new("platform-tier");
    let mut iad = mesh.cluster("iad").start();
    let app = Service::http("ok");
    let servers = mesh.sidecar(&iad, "pay").serve("pay.shop:80", app.addr());
    let _servers = servers.serve("stock.shop:80", app.addr()).start();
    let _bank = mesh.sidecar(&iad, "bank").serve("ledger.bank:80", app.addr()).start();
    let names = ["pay.shop:80", "stock.shop:80", "ledger.bank:80"];
    let client = |account| {
        names.iter().fold(mesh.sidecar(&iad, account), |client, name| client.listen(name)).start()
    };
    let clients = [client("web"), client("sandbox")];
    let statuses = || {
        clients.each_ref().map(|client| {
            names.map(|name| get(client.addr(name), "/").map_or(0, |answer| answer.status))
        })
    };
    wait_until(SOON, "all calls succeed", || statuses() == [[200; 3]; 2]);

    let file = mesh.path("policies.yaml");
    std::fs::write(&file, POLICIES).unwrap();
    let apply = ["apply", "-f", file.to_str().unwrap(), "--context", "iad"];
    mesh.ok(&apply);
    wait_until(SOON, "only the platform's rule", || statuses() == [[200; 3], [403, 403, 200]]);

    iad.gateways[0].process.terminate(SOON);
    iad.gateways[0].restart();
    iad.gateways[0].wait_ready();
    assert_eq!(mesh.ok(&apply).matches("unchanged").count(), 4, "they were stored completely");
    let tier = |from: &str| {
        let test = ["policy", "test", "--from", from, "--to", "pay.shop:80", "--context", "iad"];
        mesh.run(&test).stdout
    };
    assert!(tier("test/sandbox").contains("(deny); decided by the platform tier"));
    assert!(tier("test/web").contains("(allow); decided by the namespace tier"));
}

const SANDBOX_IS_DENIED: &str = "
apiVersion: causeway/v1
kind: AccessPolicy
metadata: { name: sandbox.platform }
spec:
  tier: platform
  service: '*.*'
  namespaces: { include: [shop] }
  rules: [{ action: deny, from: [{ serviceAccount: sandbox }] }]
";

/// A rule that leads to `pay.shop` in at least one way.
fn detour(rng: &mut StdRng) -> Value {
    let pay = json!({ "name": "pay.shop", "port": 80 });
    let own = json!({ "name": "toy.lab", "port": 80 });
    let server = json!({ "protocol": "HTTP", "backendRef": pay });
    let ways = [
        json!({ "backendRefs": [pay] }),
        json!({ "backendRefs": [pay, own] }),
        json!({ "backendRefs": [{ "name": "pay.shop", "port": 80, "cluster": "iad" }] }),
        json!({ "backendRefs": [own], "filters": [{ "requestMirror": { "backendRef": pay } }] }),
        json!({ "backendRefs": [own], "filters": [{ "externalAuth": server }] }),
    ];
    let mut rule = ways.choose(rng).unwrap().clone();
    let header = json!({ "name": "x-forwarded-for", "value": "10.0.0.1" });
    let disguises = [
        json!({ "urlRewrite": { "hostname": "toy.lab" } }),
        json!({ "requestHeaderModifier": { "set": [header] } }),
    ];
    let mut filters = rule["filters"].as_array().cloned().unwrap_or_default();
    let count = rng.random_range(0..=disguises.len());
    filters.extend(disguises.sample(rng, count).cloned());
    rule["filters"] = filters.into();
    let options = [
        ("retry", json!({ "attempts": 2, "on": ["5xx"] })),
        ("hedge", json!({ "after": "1ms" })),
        ("timeouts", json!({ "request": "10s" })),
    ];
    for (field, value) in options {
        if rng.random() {
            rule[field] = value;
        }
    }
    rule
}

#[test]
fn no_route_leads_a_denied_caller_to_the_application() {
    static REQUESTS: AtomicU64 = AtomicU64::new(0);
    let seed = std::env::var("CAUSEWAY_SEED")
        .map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("seed {seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let mesh = Mesh::new("platform-routes");
    let iad = mesh.cluster("iad").start();
    let protected = Service::tcp(|mut stream| {
        if stream.read(&mut [0; 8192])? > 0 {
            REQUESTS.fetch_add(1, Relaxed);
        }
        stream.write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
    });
    let toy = Service::http("toy");
    let _pay = mesh.sidecar(&iad, "pay").serve("pay.shop:80/http", protected.addr()).start();
    let _toy = mesh.sidecar(&iad, "toy").serve("toy.lab:80/http", toy.addr()).start();
    let names = ["toy.lab:80", "pay.shop:80"];
    let sandbox = mesh.sidecar(&iad, "sandbox").listen(names[0]).listen(names[1]).start();
    let apply = |text: &str| {
        let file = mesh.path("document.yaml");
        std::fs::write(&file, text).unwrap();
        mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"]);
    };
    let status = |name, path: &str| get(sandbox.addr(name), path).map_or(0, |answer| answer.status);
    wait_until(SOON, "the control: it is served", || status(names[1], "/") == 200);
    apply(SANDBOX_IS_DENIED);
    wait_until(SOON, "it is denied", || status(names[1], "/") == 403);
    let before = REQUESTS.load(Relaxed);
    assert!(before > 0);

    for round in 0..40 {
        let name = *names.choose(&mut rng).unwrap();
        let marker = format!("/round/{round}");
        let shows_round = json!({
            "matches": [{ "path": { "type": "Exact", "value": marker } }],
            "filters": [{ "requestRedirect": { "statusCode": 302 } }],
        });
        let parent = json!({ "name": name.trim_end_matches(":80") });
        let spec = json!({ "parentRefs": [parent], "rules": [shows_round, detour(&mut rng)] });
        let route = json!({
            "apiVersion": "causeway/v1", "kind": "Route", "metadata": { "name": "detour.lab" },
            "spec": spec,
        });
        apply(&route.to_string());
        // The marker takes the previous detour until the new route is in use.
        wait_until(SOON, "the route is in use", || status(name, &marker) == 302);
        for _ in 0..5 {
            assert!(matches!(status(name, "/"), 200 | 403 | 503), "{route}");
        }
        assert_eq!(REQUESTS.load(Relaxed), before, "{route}");
    }
}
