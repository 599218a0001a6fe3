//! Random mutations of a working configuration. The clients' own results say which are outages.

use super::{Callers, wait_causes};
use crate::changes::{apply, document, seeded, try_apply, works};
use causeway_test_mesh::{Mesh, SOON, Service, wait_until};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use std::time::Duration;

/// Each gets one mutation.
const SERVICES: usize = 24;
/// An outage is named within this time.
const NAMED: Duration = Duration::from_secs(15);

fn configuration(service: &str) -> [Value; 4] {
    let allowed = json!({
        "action": "allow",
        "from": [{ "namespace": "test", "serviceAccount": "web" }, { "cluster": "phx" }],
        "to": [{ "ports": [80], "methods": ["GET"], "paths": ["/"] }],
    });
    let rule = json!({
        "matches": [{ "path": { "type": "PathPrefix", "value": "/" }, "method": "GET" }],
        "backendRefs": [{ "name": service, "port": 80, "cluster": "iad", "weight": 1 }],
        "timeouts": { "request": "10s" },
        "rateLimit": { "requestsPerSecond": 1000 },
    });
    [
        ("Service", json!({ "ports": ["80/http"] })),
        ("AccessPolicy", json!({ "service": service, "mode": "enforce", "rules": [allowed] })),
        ("Route", json!({ "parentRefs": [{ "name": service, "port": 80 }], "rules": [rule] })),
        ("Export", json!({ "to": ["phx"] })),
    ]
    .map(|(kind, spec)| document(kind, service, &spec))
}

/// Replaces or removes one value.
fn mutate(random: &mut StdRng, value: &mut Value) {
    let words =
        ["deny", "POST", "Exact", "/other", "81/http", "80/udp", "80/opaque", "lhr", "dry-run"];
    match value {
        Value::Object(fields) => {
            let key = fields.keys().nth(random.random_range(0..fields.len())).unwrap().clone();
            if random.random_ratio(1, 8) {
                fields.remove(&key);
            } else {
                mutate(random, &mut fields[&key]);
            }
        }
        Value::Array(items) => {
            let index = random.random_range(0..items.len());
            mutate(random, &mut items[index]);
        }
        Value::String(text) if random.random() => text.insert(0, 'x'),
        Value::String(text) => *text = (*words.choose(random).unwrap()).to_owned(),
        _ => *value = (*[0, 1, 81].choose(random).unwrap()).into(),
    }
}

#[test]
fn every_outage_after_a_random_mutation_names_it() {
    let mut random = seeded();
    let mesh = Mesh::new("diagnose-mutations");
    let (iad, phx) = mesh.pair(1);
    let names = Vec::from_iter((0..SERVICES).map(|index| format!("s{index}.shop")));
    let ports = Vec::from_iter(names.iter().map(|name| format!("{name}:80")));
    // An application port of its own keeps the other services' policies away from each.
    let apps = Vec::from_iter(names.iter().map(|_| Service::http("ok")));
    let served = ports.iter().zip(&apps);
    let server = served.fold(mesh.sidecar(&iad, "server"), |sidecar, (port, app)| {
        sidecar.serve(&format!("{port}/http"), app.addr())
    });
    let _server = server.start();
    apply(&mesh, "iad", &Vec::from_iter(names.iter().flat_map(|name| configuration(name))));
    let clients = [(&iad, "web"), (&phx, "job")].map(|(cluster, name)| {
        ports.iter().fold(mesh.sidecar(cluster, name), |web, port| web.listen(port)).start()
    });
    let addrs = |index: usize| clients.each_ref().map(|client| client.addr(&ports[index]));
    let all_work = |index| addrs(index).into_iter().all(works);
    wait_until(SOON, "all calls work", || (0..SERVICES).all(all_work));
    let mut outages = 0;
    // A few at a time, because each has steady callers.
    for first in (0..SERVICES).step_by(6) {
        let batch = first..first + 6;
        let pause = Duration::from_millis(250);
        let _callers =
            Vec::from_iter(batch.clone().flat_map(addrs).map(|a| Callers::every(a, pause)));
        let mutate_one = |index: usize| loop {
            let mut changed = configuration(&names[index]).choose(&mut random).unwrap().clone();
            mutate(&mut random, &mut changed["spec"]);
            let output = try_apply(&mesh, &[changed.clone()], &["--context", "iad"]);
            if output.code == Some(0) && output.stdout.contains("configured") {
                return changed;
            }
        };
        let mutated = Vec::from_iter(batch.clone().map(mutate_one));
        for (index, changed) in batch.zip(mutated) {
            let kind = changed["kind"].as_str().unwrap().to_lowercase();
            let label = format!("{kind}/{} changed", names[index]);
            let is_named = |causes: &[Value]| causes.iter().any(|c| c.to_string().contains(&label));
            let what = format!("{label} to {} is named, or harmless", changed["spec"]);
            let causes = wait_causes(&mesh, "iad", NAMED, &what, |causes| {
                is_named(causes) || (0..10).all(|_| all_work(index))
            });
            outages += usize::from(is_named(&causes));
        }
    }
    println!("{outages} of {SERVICES} mutations were outages");
    assert!(outages >= 3);
}
