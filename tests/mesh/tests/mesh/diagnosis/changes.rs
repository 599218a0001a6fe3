//! Outages that follow a change of the configuration.

use super::{Callers, NAMED, apply, wait_causes};
use causeway_test_mesh::{Mesh, SOON, Service, SidecarBuilder, get, wait_until};

/// Waits for a cause that names `change`, and returns its detail.
#[track_caller]
fn wait_named(mesh: &Mesh, change: &str) -> String {
    let find = |causes: &[serde_json::Value]| {
        let mut details = causes.iter().filter_map(|cause| cause["detail"].as_str());
        details.find(|detail| detail.contains(&format!("began after {change}"))).map(str::to_owned)
    };
    find(&wait_causes(mesh, "iad", NAMED, change, |causes| find(causes).is_some())).unwrap()
}

#[test]
fn each_outage_names_its_own_change_and_no_other() {
    let mesh = Mesh::new("diagnose-changes");
    let iad = mesh.cluster("iad").start();
    let app = Service::http("ok");
    let route = |rule: &str| format!("{{ parentRefs: [{{ name: SERVICE }}], rules: [{rule}] }}");
    let changes = [
        ("AccessPolicy", "{ service: SERVICE }".to_owned()),
        ("Route", route("{ matches: [{ path: { type: Exact, value: /x } }] }")),
        ("Route", route("{ backendRefs: [{ name: missing.shop }] }")),
    ];
    let names = ["s0.shop:80", "s1.shop:80", "s2.shop:80"];
    let serve = |sidecar: SidecarBuilder, name| sidecar.serve(name, app.addr());
    let _server = names.into_iter().fold(mesh.sidecar(&iad, "server"), serve).start();
    let web = names.iter().fold(mesh.sidecar(&iad, "web"), |web, name| web.listen(name)).start();
    let _callers = names.map(|name| Callers::start(web.addr(name)));
    for (index, (kind, spec)) in changes.iter().enumerate() {
        let service = format!("s{index}.shop");
        apply(&mesh, "iad", kind, &format!("c{index}.shop"), &spec.replace("SERVICE", &service));
    }
    for (index, (kind, _)) in changes.iter().enumerate() {
        let detail = wait_named(&mesh, &format!("{}/c{index}.shop", kind.to_lowercase()));
        assert_eq!(detail.matches(" ago)").count(), 1, "{detail}");
    }
}

#[test]
fn a_label_that_ends_an_export_is_named() {
    let mesh = Mesh::new("diagnose-label");
    let [iad, phx] = ["iad", "phx"].map(|name| mesh.cluster(name).start());
    mesh.federate(&[&iad, &phx]);
    let app = Service::http("ok");
    let _pay = mesh.sidecar(&phx, "pay").serve("pay.shop:80", app.addr()).start();
    mesh.ok(&["export", "pay.shop", "--selector", "env!=test", "--context", "phx"]);
    let web = mesh.sidecar(&iad, "web").listen("pay.shop:80").start();
    let addr = web.addr("pay.shop:80");
    wait_until(SOON, "calls work", || get(addr, "/").is_ok_and(|answer| answer.status == 200));
    let _callers = Callers::start(addr);
    mesh.ok(&["federation", "label", "iad", "env=test", "--context", "iad"]);
    assert!(wait_named(&mesh, "label-member iad").contains("env=test"));
}
