//! Previews, the history and watched changes of documents.

mod deletions;
mod history;
mod preview;
mod watch;

use causeway_test_mesh::{CommandOutput, Mesh, get};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use std::net::SocketAddr;

/// Prints its seed, which `SEED` sets.
pub(crate) fn seeded() -> StdRng {
    let seed = std::env::var("SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    StdRng::seed_from_u64(seed)
}

pub(crate) fn document(kind: &str, name: &str, spec: &Value) -> Value {
    json!({ "apiVersion": "causeway/v1", "kind": kind, "metadata": { "name": name }, "spec": spec })
}

/// Writes `documents` to a file, and returns its path.
fn write(mesh: &Mesh, documents: &[Value]) -> String {
    let file = mesh.path("documents.json");
    std::fs::write(&file, serde_json::to_string_pretty(documents).unwrap()).unwrap();
    file.to_str().unwrap().to_owned()
}

pub(crate) fn try_apply(mesh: &Mesh, documents: &[Value], flags: &[&str]) -> CommandOutput {
    mesh.run(&[&["apply", "-f", &write(mesh, documents)], flags].concat())
}

#[track_caller]
pub(crate) fn apply(mesh: &Mesh, context: &str, documents: &[Value]) -> String {
    try_apply(mesh, documents, &["--context", context]).ok()
}

pub(crate) fn works(addr: SocketAddr) -> bool {
    get(addr, "/").is_ok_and(|response| response.status == 200)
}

/// A route of `pay.shop` to `backend`.
fn route_to(backend: &str) -> Value {
    named_route("pay.shop", &json!({ "backendRefs": [{ "name": backend }] }))
}

fn named_route(name: &str, rule: &Value) -> Value {
    document("Route", name, &json!({ "parentRefs": [{ "name": "pay.shop" }], "rules": [rule] }))
}
