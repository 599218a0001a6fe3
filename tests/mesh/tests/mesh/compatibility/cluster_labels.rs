//! A sidecar of the previous release enforces policies that select clusters by label.

use super::Releases;
use super::fixture::cli;
use crate::traffic::{echoes, echoing, ended};
use causeway_test_mesh::{SOON, Service, wait_until};

const POLICY: &str = "\
apiVersion: causeway/v1
kind: AccessPolicy
metadata: { name: callers.shop }
spec:
  service: pay.shop
  rules:
    - { action: allow, from: [{ clusterSelector: env=prod }] }
    - { action: deny, from: [{ clusterSelector: quarantine }] }
";

#[test]
fn an_old_sidecar_follows_labels() {
    let Some(Releases { old, new }) = Releases::find("an_old_sidecar_follows_labels") else {
        return;
    };
    let mesh = &new.mesh;
    let service = Service::echo();
    let [iad, phx] = ["iad", "phx"].map(|name| mesh.cluster(name).start());
    mesh.federate(&[&iad, &phx]);
    let _pay = old.mesh.sidecar(&phx, "pay").serve("pay.shop:80", service.addr()).start();
    let web = old.mesh.sidecar(&iad, "web").listen("pay.shop:80").start();
    let addr = web.addr("pay.shop:80");
    let file = mesh.path("policy.yaml");
    std::fs::write(&file, POLICY).unwrap();
    cli(mesh, "phx", &format!("apply -f {}", file.display()));
    cli(mesh, "phx", "export pay.shop -l env");
    for (grant, withdraw) in [("env=prod", "quarantine=yes"), ("quarantine-", "env=dev")] {
        cli(mesh, "iad", &format!("federation label iad {grant}"));
        wait_until(SOON, "the call is allowed", || echoes(addr));
        let open = echoing(addr);
        cli(mesh, "iad", &format!("federation label iad {withdraw}"));
        ended(&open);
        assert!(!echoes(addr));
    }
}
