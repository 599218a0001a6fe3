//! Services that are configured wrongly or are gone.

use super::{
    Callers, apply, checked_state, wait_affecting, wait_cause, wait_healthy, wait_ranked, workload,
};
use causeway_test_mesh::{Mesh, SOON, Service, get, loopback, wait_until};
use rustix::process::Signal;

const WEB: &[&str] = &["web.test in iad"];

#[test]
fn configuration_faults_are_named() {
    let mesh = Mesh::new("diagnose-configuration");
    let iad = mesh.cluster("iad").start();
    let application = Service::http("shop");
    let [denied, routed, gone] = ["denied.shop:80", "routed.shop:80", "gone.shop:80"];
    let [_denied, _routed, mut last] = [("a", denied), ("b", routed), ("c", gone)]
        .map(|(name, port)| mesh.sidecar(&iad, name).serve(port, application.addr()).start());
    let web = mesh.sidecar(&iad, "web").listen(denied).listen(routed).listen(gone).start();
    wait_healthy(&mesh, "iad");

    let rules = "[{ action: deny, from: [{ namespace: test }] }]";
    let policy = format!("{{ service: denied.shop, mode: enforce, rules: {rules} }}");
    apply(&mesh, "iad", "AccessPolicy", "closed.shop", &policy);
    let callers = Callers::start(web.addr(denied));
    let cause = wait_affecting(&mesh, "iad", "denied-by-policy service denied.shop iad", WEB);
    assert!(cause["detail"].as_str().unwrap().contains("closed.shop"), "{cause}");
    assert_eq!(checked_state(&mesh, "iad", &cause), "warning");
    drop(callers);

    let route =
        "{ parentRefs: [{ name: routed.shop }], rules: [{ backendRefs: [{ name: v2.shop }] }] }";
    apply(&mesh, "iad", "Route", "canary.shop", route);
    let callers = Callers::start(web.addr(routed));
    let cause = wait_affecting(&mesh, "iad", "route-to-unknown-service service v2.shop iad", WEB);
    assert!(cause["detail"].as_str().unwrap().contains("route canary.shop"), "{cause}");
    assert_eq!(checked_state(&mesh, "iad", &cause), "warning");
    drop(callers);
    apply(
        &mesh,
        "iad",
        "Route",
        "canary.shop",
        &route.replace("v2.shop", "gone.shop, cluster: fra"),
    );
    wait_cause(&mesh, "iad", "unlinked-cluster cluster fra fra");
    mesh.ok(&["delete", "route", "canary.shop", "--context", "iad"]);

    last.process.terminate(SOON);
    let _callers = Callers::start(web.addr(gone));
    wait_affecting(&mesh, "iad", "no-endpoints service gone.shop iad", WEB);
}

#[test]
fn a_wrong_local_port_comes_before_the_missing_endpoints() {
    let mesh = Mesh::new("diagnose-port");
    let iad = mesh.cluster("iad").start();
    let application = Service::http_at((loopback(), 8000).into(), "pay");
    let wrong = (application.addr().ip(), 8001).into();
    let web = mesh.sidecar(&iad, "web").listen("pay.shop:80").start();
    let serve = || mesh.sidecar(&iad, "pay").serve("pay.shop:80", wrong).start();
    let (_pay, id) = workload(&mesh, "iad", serve);
    let _callers = Callers::start(web.addr("pay.shop:80"));
    let wanted = format!("wrong-local-port sidecar {id} iad");
    let cause = wait_affecting(&mesh, "iad", &wanted, WEB);
    assert!(cause["detail"].as_str().unwrap().contains("8001"), "{cause}");
    wait_ranked(&mesh, "iad", &wanted, "no-endpoints service pay.shop iad");
}

#[test]
fn a_stale_import_and_a_removed_link_are_named() {
    let mesh = Mesh::new("diagnose-imports");
    let (iad, phx) = mesh.pair(1);
    let application = Service::http("pay");
    let _pay = mesh.sidecar(&phx, "pay").serve("pay.shop:80", application.addr()).start();
    mesh.ok(&["export", "pay.shop", "--context", "phx"]);
    mesh.wait_offer("iad", "pay.shop", "phx", 1);
    let web = mesh.sidecar(&iad, "web").listen("pay.shop:80").start();
    let addr = web.addr("pay.shop:80");

    phx.gateways[0].process.signal(Signal::STOP);
    wait_ranked(&mesh, "iad", "link-down link phx iad", "stale-import link phx iad");
    phx.gateways[0].process.signal(Signal::CONT);
    wait_healthy(&mesh, "iad");
    wait_until(SOON, "calls work", || get(addr, "/").is_ok_and(|answer| answer.status == 200));

    let _callers = Callers::start(addr);
    mesh.ok(&["link", "remove", "iad", "--context", "phx"]);
    let wanted = "unlinked-cluster cluster phx phx";
    wait_affecting(&mesh, "iad", wanted, WEB);
    wait_ranked(&mesh, "iad", wanted, "unknown-service service pay.shop iad");
}
