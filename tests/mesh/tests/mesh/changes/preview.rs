//! A dry run names the callers that a change would cut off. The oracle is what they then get.

use super::{apply, document, route_to, seeded, try_apply, works};
use crate::diagnosis::Callers;
use causeway_test_mesh::{Cluster, Mesh, SOON, Service, Sidecar, get, wait_until};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const PAY: &str = "pay.shop:80";
const PATHS: [&str; 3] = ["/", "/admin", "/orders"];

/// The reason of each caller's warning in the JSON of a dry run.
fn named_callers(output: &str) -> BTreeMap<String, String> {
    let result: Value = serde_json::from_str(output).unwrap();
    let documents = result["documents"].as_array().unwrap().iter();
    let warnings = documents.flat_map(|one| one["warnings"].as_array().into_iter().flatten());
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let of_calls = warnings.filter(|warning| warning["path"] == "spec");
    of_calls.map(|warning| (text(&warning["name"]), text(&warning["reason"]))).collect()
}

fn preview(mesh: &Mesh, context: &str, documents: &[Value]) -> BTreeMap<String, String> {
    named_callers(
        &try_apply(mesh, documents, &["--dry-run", "-o", "json", "--context", context]).ok(),
    )
}

/// Starts `ACCOUNT.NAMESPACE`, and returns it with its name in warnings.
fn client(mesh: &Mesh, cluster: &Cluster, name: &str) -> (String, Sidecar) {
    let (account, namespace) = name.split_once('.').unwrap();
    let create = ["token", "create", "--account", account, "--namespace", namespace, "--context"];
    let token = mesh.ok(&[&create[..], &[cluster.name()]].concat());
    let process = format!("{}-{account}-{namespace}", cluster.name());
    let sidecar = mesh.sidecar(cluster, &process).token(&token).listen(PAY).start();
    wait_until(SOON, "its calls work", || works(sidecar.addr(PAY)));
    (format!("{name} in {}", cluster.name()), sidecar)
}

fn random_policy(random: &mut StdRng) -> Value {
    let callers = [
        json!({ "namespace": "shop" }),
        json!({ "namespace": "bank" }),
        json!({ "serviceAccount": "web" }),
        json!({ "serviceAccount": "j*" }),
        json!({ "cluster": "phx" }),
        json!({ "cluster": "iad", "namespace": "shop", "serviceAccount": "job" }),
    ];
    let operations =
        [json!({ "paths": ["/admin"] }), json!({ "ports": [80] }), json!({ "ports": [81] })];
    let count = random.random_range(1..4);
    let rules = (0..count).map(|_| {
        let mut rule =
            json!({ "action": if random.random_ratio(3, 4) { "allow" } else { "deny" } });
        if random.random_ratio(5, 6) {
            let count = random.random_range(1..3);
            rule["from"] = callers.sample(random, count).cloned().collect();
        }
        if random.random_ratio(1, 4) {
            rule["to"] = json!([operations.choose(random).unwrap()]);
        }
        rule
    });
    let rules = Vec::from_iter(rules);
    let service = ["pay.shop", "pay.shop", "*.shop", "other.shop"].choose(random).unwrap();
    let mode = if random.random_ratio(1, 8) { "dry-run" } else { "enforce" };
    let name = ["a.shop", "b.shop"].choose(random).unwrap();
    document("AccessPolicy", name, &json!({ "service": service, "mode": mode, "rules": rules }))
}

/// Denies a caller of its own by rule 0 or 1. Its error shows which change is in effect.
fn marker(round: usize) -> Value {
    let deny = |namespace| json!({ "action": "deny", "from": [{ "namespace": namespace }] });
    let mut rules = [deny("marker"), deny("nobody")];
    rules.rotate_left(round % 2);
    let spec = json!({ "service": "pay.shop", "tier": "platform", "rules": rules });
    document("AccessPolicy", "marker.shop", &spec)
}

#[test]
fn for_a_hundred_policy_changes_it_names_exactly_the_denied_callers() {
    let mut random = seeded();
    let mesh = Mesh::new("preview-policies");
    let (iad, phx) = mesh.pair(1);
    let app = Service::http("ok");
    let _pay = mesh.sidecar(&iad, "pay").serve("pay.shop:80/http", app.addr()).start();
    mesh.ok(&["export", "pay.shop", "--context", "iad"]);
    let callers = [(&iad, "web.shop"), (&iad, "job.shop"), (&iad, "web.bank"), (&phx, "job.shop")];
    let callers = callers.map(|(cluster, name)| client(&mesh, cluster, name));
    let (_, marked) = client(&mesh, &iad, "probe.marker");
    let pause = Duration::from_millis(200);
    let _steady = callers.each_ref().map(|(_, sidecar)| Callers::every(sidecar.addr(PAY), pause));
    let deny_all = [document("AccessPolicy", "a.shop", &json!({ "service": "pay.shop" }))];
    wait_until(SOON, "all callers are known", || preview(&mesh, "iad", &deny_all).len() == 5);
    let passes = |sidecar: &Sidecar| {
        PATHS.map(|path| {
            let response = get(sidecar.addr(PAY), path).unwrap();
            assert!(matches!(response.status, 200 | 403), "{path}: {}", response.text());
            response.status == 200
        })
    };
    let mut outcomes = BTreeMap::<String, usize>::new();
    let mut stored = BTreeMap::new();
    let has_paths =
        |all: &BTreeMap<String, String>| all.values().any(|spec| spec.contains("paths"));
    for round in 0..100 {
        let policy = random_policy(&mut random);
        let had_paths = has_paths(&stored);
        stored.insert(policy["metadata"]["name"].to_string(), policy["spec"].to_string());
        let before = callers.each_ref().map(|(_, sidecar)| passes(sidecar));
        let named = preview(&mesh, "iad", std::slice::from_ref(&policy));
        apply(&mesh, "iad", &[policy, marker(round)]);
        wait_until(SOON, "it is in effect", || {
            let error = get(marked.addr(PAY), "/").unwrap().text();
            error.contains(&format!("marker.shop rule {}", round % 2))
        });
        for ((name, sidecar), before) in callers.iter().zip(before) {
            let after = passes(sidecar);
            let loses_calls = before.iter().zip(after).any(|(before, after)| *before && !after);
            let said = named.get(name).map_or("nothing", String::as_str);
            let is_right = match said {
                // Rules for paths may have denied its calls already, which the preview cannot know.
                "calls-denied" => after == [false; 3] && (loses_calls || had_paths),
                "effect-unknown" => has_paths(&stored),
                _ => !loses_calls,
            };
            assert!(is_right, "{name}: {said}, {before:?} to {after:?} with {stored:?}");
            *outcomes.entry(said.to_owned()).or_default() += 1;
        }
    }
    println!("{outcomes:?}");
    assert!(outcomes["calls-denied"] >= 10 && outcomes["nothing"] >= 100);
}

#[test]
fn it_names_the_callers_that_lose_their_destination() {
    let mesh = Mesh::new("preview-destinations");
    let (iad, phx) = mesh.pair(1);
    let app = Service::http("ok");
    let _pay = mesh.sidecar(&iad, "pay").serve("pay.shop:80/http", app.addr()).start();
    mesh.ok(&["export", "pay.shop", "--context", "iad"]);
    let _clients = [&iad, &phx].map(|cluster| client(&mesh, cluster, "web.shop"));
    let [near, far] = ["web.shop in iad", "web.shop in phx"];
    let lost = |names: &[&str]| {
        BTreeMap::from_iter(
            names.iter().map(|name| (name.to_string(), "calls-without-destination".into())),
        )
    };
    let other_port = [document("Service", "pay.shop", &json!({ "ports": ["81/http"] }))];
    wait_until(SOON, "both are known", || preview(&mesh, "iad", &other_port) == lost(&[near, far]));
    let paused = |peer| document("Link", peer, &json!({ "paused": true }));
    for (change, callers) in [
        (route_to("pya.shop"), &[near][..]),
        (route_to("pay.shop"), &[]),
        (document("Export", "pay.shop", &json!({ "to": ["lhr"] })), &[far]),
        (paused("phx"), &[far]),
    ] {
        assert_eq!(preview(&mesh, "iad", std::slice::from_ref(&change)), lost(callers), "{change}");
    }
    wait_until(SOON, "phx knows it too", || {
        preview(&mesh, "phx", &[paused("iad")]) == lost(&[far])
    });
    let deletion = mesh.run(&["delete", "export/pay.shop", "--dry-run", "--context", "iad"]);
    assert!(deletion.stderr.contains(far), "{}", deletion.stderr);
    assert_eq!(deletion.ok(), "export/pay.shop deleted (dry run)");
    assert_eq!(mesh.ok(&["get", "exports", "-o", "name", "--context", "iad"]), "export/pay.shop");
}
