//! Applying many documents at once: limit, duration and retained memory.

use causeway_test_mesh::{Mesh, SOON, is_measured, skip, wait_until, within};
use std::time::{Duration, Instant};

/// Maximum gateway memory growth after applying documents that change nothing, in bytes.
const KEPT: u64 = 16 << 20;
const SERVICES: usize = 3_000;
/// Maximum number of services per token.
const OF_A_TOKEN: usize = 32;

/// A document for each service, as JSON.
fn documents(count: usize, kind: &str, spec: &str) -> String {
    let document = |n| {
        let head = format!(r#""apiVersion":"causeway/v1","kind":"{kind}""#);
        format!(r#"{{{head},"metadata":{{"name":"s{n}.shop"}},"spec":{spec}}}"#)
    };
    format!("[{}]", (0..count).map(document).collect::<Vec<_>>().join(","))
}

/// Creates tokens for the services. A service that no identity may serve is not exported.
fn grant(mesh: &Mesh, context: &str, count: usize) {
    let services: Vec<String> = (0..count).map(|n| format!("s{n}.shop:80/http")).collect();
    for some in services.chunks(OF_A_TOKEN) {
        let named = some.iter().flat_map(|service| ["--service", service]);
        let create = ["token", "create", "--context", context].into_iter();
        mesh.ok(&create.chain(named).collect::<Vec<_>>());
    }
}

#[test]
fn memory_used_to_apply_documents_is_released() {
    let mesh = Mesh::new("documents");
    let iad = mesh.cluster("iad").start();
    let path = |name: &str| mesh.path(name).display().to_string();
    let empty = path("empty.json");
    let many = path("many.json");
    let all = path("all.yaml");
    let apply = |file: &str| mesh.run(&["apply", "-f", file, "--context", iad.name()]);
    let resident = || iad.gateways[0].process.anonymous_pss();
    let given_back = |before: u64, after: &str| {
        wait_until(SOON, &format!("the gateway gives back what {after} needed"), || {
            resident() < before + KEPT
        });
    };

    let before = resident();
    std::fs::write(&empty, format!("[{}{{}}]", "{},".repeat(49_999))).unwrap();
    let refused = apply(&empty);
    given_back(before, "50,000 empty documents");
    refused.refused(&["errors in the documents", "nothing was changed"]);
    std::fs::write(&empty, format!("[{}{{}}]", "{},".repeat(50_000))).unwrap();
    apply(&empty).refused(&["exceed the limit of 50000 per request"]);

    std::fs::write(&many, documents(SERVICES, "Service", r#"{"ports":["80/http"]}"#)).unwrap();
    apply(&many).ok();
    let before = resident();
    // The output of `get` can be applied again.
    std::fs::write(&all, mesh.ok(&["get", "all", "-o", "yaml", "--context", iad.name()])).unwrap();
    let again = apply(&all).ok();
    assert_eq!(again.lines().filter(|line| line.ends_with("unchanged")).count(), SERVICES);
    given_back(before, "documents that changed nothing");
}

#[test]
fn thousands_of_exports_are_applied_in_seconds() {
    let mesh = Mesh::new("exports");
    let _iad = mesh.cluster("iad").start();
    grant(&mesh, "iad", SERVICES);
    let file = mesh.path("exports.json");
    std::fs::write(&file, documents(SERVICES, "Export", "{}")).unwrap();
    let began = Instant::now();
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"]);
    let took = began.elapsed();
    println!("{SERVICES} exports were applied in {took:?}");
    assert!(took < within(Duration::from_secs(5)), "{took:?}");
}

#[test]
fn ten_thousand_services_delay_no_change() {
    const NAME: &str = "documents::ten_thousand_services_delay_no_change";
    if !is_measured() {
        return skip(NAME, "slow: set CAUSEWAY_SLOW=1");
    }
    let mesh = Mesh::new("growth");
    let _clusters = mesh.pair(1);
    let file = mesh.path("documents.json");
    let apply = |kind: &str, spec: &str| {
        std::fs::write(&file, documents(10_000, kind, spec)).unwrap();
        let began = Instant::now();
        mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "phx"]);
        began.elapsed()
    };
    let services = apply("Service", r#"{"ports":["80/http"]}"#);
    grant(&mesh, "phx", 10_000);
    let applied = services + apply("Export", "{}");
    let is_imported = || {
        let ran = mesh.run(&["services", "show", "s9999.shop", "--context", "iad"]);
        ran.stdout.contains("phx")
    };
    wait_until(SOON, "the last service is imported", is_imported);
    // Each delay includes the command that looks for the change.
    let change = |verb: &str| {
        mesh.ok(&[verb, "s9999.shop", "--context", "phx"]);
        wait_until(SOON, verb, || is_imported() == (verb == "export"))
    };
    let mut delays: Vec<_> = ["unexport", "export"].repeat(25).into_iter().map(change).collect();
    delays.sort();
    let median = delays[25];
    let longest = delays[49];
    println!("applied in {applied:?}; changes seen after {median:?}, at most {longest:?}");
    assert!(applied < Duration::from_secs(5) && median < Duration::from_millis(100));
}
