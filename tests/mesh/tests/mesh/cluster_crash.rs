//! All gateways crash after a change, and one returns without a quorum.

use causeway_test_mesh::{Mesh, SOON, Service, get, wait_for, wait_until};

const PAY: &str = "pay.shop:80";
const POLICY: &str = "\
apiVersion: causeway/v1
kind: AccessPolicy
metadata: { name: nobody.shop }
spec: { service: pay.shop, rules: [{ action: deny }] }
";

#[test]
fn a_gateway_that_returns_alone_has_the_last_policy() {
    let mesh = Mesh::new("cluster-crash");
    // On a busy machine, a follower must not count as absent.
    let mut iad = mesh.cluster("iad").gateways(3).flag("--election-timeout", "1s").start();
    mesh.wait_voters("iad", 3);
    let app = Service::http("pay");
    let mut pay = mesh.sidecar(&iad, "pay").serve("pay.shop:80/http", app.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen(PAY).start();
    let status = || get(web.addr(PAY), "/").ok().map(|response| response.status);
    wait_until(SOON, "the service is open", || status() == Some(200));
    // This sidecar misses the policy, so it depends on the gateway that returns.
    assert_eq!(pay.process.terminate(SOON).code(), Some(0));

    let file = mesh.path("policy.yaml");
    std::fs::write(&file, POLICY).unwrap();
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"]);
    for gateway in &mut iad.gateways {
        gateway.process.kill();
    }

    for gateway in &mut iad.gateways {
        gateway.restart();
        gateway.wait_ready();
        let policies = mesh.ok(&["get", "accesspolicies", "--context", &gateway.context]);
        assert!(policies.contains("nobody.shop"), "{} has lost the policy", gateway.context);
        gateway.process.kill();
    }

    iad.gateways[0].restart();
    iad.gateways[0].wait_ready();
    pay.restart();
    pay.wait_ready();
    mesh.wait_offer("iad", "pay.shop", "iad", 1);
    let decided = || status().filter(|status| *status < 500);
    assert_eq!(wait_for(SOON, "a call reaches the server's sidecar", decided).0, 403);
}
