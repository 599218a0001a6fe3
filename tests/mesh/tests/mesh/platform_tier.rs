//! The platform's policies come before those of a namespace.

use causeway_test_mesh::{Mesh, SOON, Service, get, wait_until};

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
