//! A gateway undoes a watched change that makes calls fail, and a rollout stops there.

use super::{apply, document, named_route, route_to, try_apply, works, write};
use crate::diagnosis::Callers;
use causeway_test_mesh::{Mesh, SOON, Service, wait_until, within};
use serde_json::json;
use std::time::Duration;

const PAY: &str = "pay.shop:80";
const CLUSTERS: [&str; 4] = ["iad", "phx", "lhr", "fra"];
const UNDONE: Duration = Duration::from_secs(30);
const STEADY: Duration = Duration::from_secs(30);

/// Waits until a watch has an earlier call of each of `callers` to compare with. The server's
/// report of a local caller is not enough, because the caller's first report replaces it.
fn wait_calls(mesh: &Mesh, context: &str, callers: &[&str]) {
    wait_until(SOON, "the gateway knows the calls", || {
        let found = mesh.json(&["edges", "--context", context]);
        let edges = found["edges"].as_array().unwrap().iter();
        let known: Vec<_> = edges
            .filter(|edge| edge["observed_by"] == "client" || edge["caller_cluster"] != context)
            .filter(|edge| edge["traffic"]["success_ratio"].is_number())
            .map(|edge| edge["caller_name"].as_str().unwrap())
            .collect();
        callers.iter().all(|caller| known.contains(caller))
    });
}

#[test]
fn a_bad_route_reaches_only_the_first_of_four_clusters_and_is_undone() {
    let mesh = Mesh::new("watch-fleet");
    let app = Service::http("ok");
    let fleet = CLUSTERS.map(|name| {
        let cluster = mesh.cluster(name).start();
        let sidecar = mesh.sidecar(&cluster, name).serve(PAY, app.addr()).listen(PAY).start();
        wait_until(SOON, "its calls work", || works(sidecar.addr(PAY)));
        (Callers::every(sidecar.addr(PAY), Duration::from_millis(200)), sidecar, cluster)
    });
    CLUSTERS.iter().for_each(|name| wait_calls(&mesh, name, &["pay.shop"]));
    let all = CLUSTERS.join(",");
    let routes = || mesh.ok(&["get", "routes", "-o", "yaml", "--context", &all]);
    let good = try_apply(&mesh, &[route_to("pay.shop")], &["--watch=2s", "--context", &all]);
    assert_eq!(good.stderr.matches("fared as before").count(), 4, "{}", good.stderr);
    assert_eq!(good.ok().matches("route/pay.shop created").count(), 4);
    let before = routes();
    let bad = [route_to("pya.shop")];

    let stopped = ["was undone", "calls to", "stopped at iad", "not tried: phx,lhr,fra"];
    try_apply(&mesh, &bad, &["--watch", "--context", &all]).refused(&stopped);
    assert_eq!(routes(), before);
    let first = fleet[0].1.addr(PAY);
    wait_until(SOON, "calls work again", || works(first));

    let command = ["apply", "-f", &write(&mesh, &bad), "--watch", "--context", &all];
    let mut cli = mesh.process("cli", &command.map(str::to_owned));
    wait_until(SOON, "calls fail", || !works(first));
    cli.kill();
    let took = wait_until(within(UNDONE), "the gateway undoes it", || works(first));
    println!("undone {took:.1?} after the command was killed");
    assert_eq!(routes(), before);
    let changes = CLUSTERS.map(|name| mesh.json(&["history", "route", "--context", name]));
    assert_eq!(changes.each_ref().map(|changes| changes.as_array().unwrap().len()), [5, 1, 1, 1]);
    assert!(changes[0][0]["by"].as_str().unwrap().starts_with("watch of "));
}

#[test]
fn it_notices_one_denied_caller_and_one_that_has_lost_its_export() {
    let mesh = Mesh::new("watch-callers");
    let (iad, phx) = mesh.pair(1);
    let app = Service::http("ok");
    let pay = mesh.sidecar(&iad, "pay").serve(PAY, app.addr()).listen(PAY).start();
    mesh.ok(&["export", "pay.shop", "--context", "iad"]);
    let web = mesh.sidecar(&phx, "web").listen(PAY).start();
    wait_until(SOON, "its calls work", || works(web.addr(PAY)));
    let _busy = Callers::start(pay.addr(PAY));
    let _rare = Callers::every(web.addr(PAY), Duration::from_millis(500));
    wait_calls(&mesh, "iad", &["pay.shop", "web.test"]);
    let remote_calls = |window| {
        let found = mesh.json(&["edges", "--window", window, "--context", "iad"]);
        let mut edges = found["edges"].as_array().unwrap().iter();
        let traffic = &edges.find(|edge| edge["caller_cluster"] == "phx")?["traffic"];
        Some(traffic["requests"].as_u64()? + traffic["connections"].as_u64()?)
    };
    // Its absence only counts if it has called in each of the last two periods of 10 s.
    wait_until(within(STEADY), "the caller is steady", || remote_calls("1m") > remote_calls("12s"));
    let only_local = json!([{ "action": "allow", "from": [{ "cluster": "iad" }] }]);
    for (kind, spec, harm) in [
        ("AccessPolicy", json!({ "service": "pay.shop", "rules": only_local }), "(denied)"),
        ("Export", json!({ "to": ["lhr"] }), "stopped"),
    ] {
        let change = [document(kind, "pay.shop", &spec)];
        let parts = ["was undone", "from web.test in phx", harm];
        // Calls that are reported late may be at most a tenth of those that were due.
        try_apply(&mesh, &change, &["--watch=50s", "--context", "iad"]).refused(&parts);
        wait_until(SOON, "its calls work again", || works(web.addr(PAY)));
    }
}

#[test]
fn it_notices_calls_that_move_to_another_route_or_hang() {
    let mesh = Mesh::new("watch-routes");
    let iad = mesh.cluster("iad").start();
    let app = Service::http("ok");
    let pay = mesh.sidecar(&iad, "pay").serve(PAY, app.addr()).listen(PAY).start();
    let main = json!({ "matches": [{ "method": "GET" }], "backendRefs": [{ "name": "pay.shop" }] });
    let rest = route_to("missing.shop");
    apply(&mesh, "iad", &[named_route("main.shop", &main), rest.clone()]);
    let _callers = [(); 3].map(|()| Callers::every(pay.addr(PAY), Duration::from_millis(200)));
    wait_calls(&mesh, "iad", &["pay.shop"]);

    try_apply(&mesh, &[rest], &["--prune", "--watch"]).refused(&["was undone"]);
    wait_until(SOON, "calls work again", || works(pay.addr(PAY)));
    let diagnosis = mesh.run(&["diagnose", "-o", "json"]).stdout;
    assert!(!diagnosis.contains("watch of") && !diagnosis.contains("causeway undo"), "{diagnosis}");

    let mut delayed = main;
    delayed["filters"] = json!([{ "faultInjection": { "delay": { "duration": "60s" } } }]);
    try_apply(&mesh, &[named_route("main.shop", &delayed)], &["--watch"]).refused(&["was undone"]);
}

#[test]
fn a_caller_that_was_always_denied_does_not_count_when_the_others_finish() {
    let mesh = Mesh::new("watch-mix");
    let iad = mesh.cluster("iad").start();
    let app = Service::http("ok");
    let _pay = mesh.sidecar(&iad, "pay").serve(PAY, app.addr()).start();
    let rules = json!([{ "action": "allow", "from": [{ "serviceAccount": "web" }] }]);
    let policy =
        document("AccessPolicy", "a.shop", &json!({ "service": "pay.shop", "rules": rules }));
    apply(&mesh, "iad", &[policy]);
    let [web, job] = ["web", "job"].map(|name| mesh.sidecar(&iad, name).listen(PAY).start());
    wait_until(SOON, "the policy is in effect", || works(web.addr(PAY)) && !works(job.addr(PAY)));
    let _denied = Callers::every(job.addr(PAY), Duration::from_millis(200));
    // With many more, the watch would report that nine in ten calls have stopped.
    assert!((0..50).all(|_| works(web.addr(PAY))));
    wait_calls(&mesh, "iad", &["web.test", "job.test"]);
    try_apply(&mesh, &[route_to("pay.shop")], &["--watch=4s"]).ok();
}

#[test]
fn a_mistake_for_the_last_cluster_changes_none() {
    let mesh = Mesh::new("watch-validation");
    let _clusters = ["iad", "phx"].map(|name| mesh.cluster(name).start());
    let export = [document("Export", "pay.shop", &json!({ "to": ["phx"] }))];
    try_apply(&mesh, &export, &["--context", "iad,phx"]).refused(&["this concerns phx"]);
    assert_eq!(mesh.json(&["history", "--context", "iad"]), json!([]));
    mesh.run(&["status", "--context", "iad,phx"]).refused(&["takes one context"]);
    let idle = try_apply(&mesh, &export, &["--watch=1s", "--context", "iad"]);
    assert!(idle.stderr.contains("too few affected calls"), "{}", idle.stderr);
    idle.ok();
    let both = mesh.path("both.yaml");
    std::fs::write(&both, mesh.ok(&["get", "all", "-o", "yaml", "--context", "iad,phx"])).unwrap();
    let apply = ["apply", "-f", both.to_str().unwrap(), "--context", "iad"];
    mesh.run(&apply).refused(&["several contexts", "one file for each"]);
}
