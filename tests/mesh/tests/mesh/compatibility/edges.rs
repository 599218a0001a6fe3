//! Sidecars of the previous release never skip a policy or a check silently.

use super::Releases;
use super::fixture::cli;
use causeway_test_mesh::{SOON, Service, get, wait_until};

const SERVER: &str = "{ protocol: HTTP, backendRef: { name: auth.shop, port: 80 } }";

#[test]
fn old_sidecars_fail_closed() {
    let Some(Releases { old, new }) = Releases::find("old_sidecars_fail_closed") else { return };
    let mesh = &new.mesh;
    let service = Service::http("pay");
    let iad = mesh.cluster("iad").start();
    let _pay = old.mesh.sidecar(&iad, "pay").serve("pay.shop:80", service.addr()).start();
    let web = old.mesh.sidecar(&iad, "web").listen("pay.shop:80").start();
    let is_served = || get(web.addr("pay.shop:80"), "/").unwrap().status == 200;
    let run = |verb: &str, kind: &str, spec: &str| {
        let head = format!("apiVersion: causeway/v1\nkind: {kind}\nmetadata: {{ name: a.shop }}");
        let file = mesh.path("document.yaml");
        std::fs::write(&file, format!("{head}\nspec: {{ {spec} }}\n")).unwrap();
        cli(mesh, "iad", &format!("{verb} -f {}", file.display()));
    };
    let rule = format!("{{ filters: [{{ externalAuth: {SERVER} }}] }}");
    for (kind, spec) in [
        ("AccessPolicy", "service: '*.*'".to_owned()),
        ("Route", format!("parentRefs: [{{ name: pay.shop }}], rules: [{rule}]")),
        ("AccessPolicy", format!("service: pay.shop, externalAuth: {{ server: {SERVER} }}")),
    ] {
        wait_until(SOON, "the service is open", is_served);
        run("apply", kind, &spec);
        wait_until(SOON, &format!("{spec} closes the service"), || !is_served());
        run("delete", kind, &spec);
    }
    run("apply", "EgressPolicy", "allNamespaces: true");
    // Release 0.2 knows the policy, but these sidecars capture no traffic.
    let finding =
        if old.is_0_1() { "ignores a.shop" } else { "does not enforce its egress policy" };
    wait_until(SOON, "the ignored policy is reported", || {
        mesh.run(&["diagnose", "--context", "iad"]).stdout.contains(finding)
    });
}
