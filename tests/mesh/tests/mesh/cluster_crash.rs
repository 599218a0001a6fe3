//! All gateways crash after a change, and one returns without a quorum.

use crate::attestation::{apply_attestor, mount, now};
use crate::kubernetes::{Kubernetes, claims};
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

#[test]
fn a_gateway_that_has_missed_a_policy_does_not_open_its_service() {
    let mesh = Mesh::new("missed-policy");
    let mut iad = mesh.cluster("iad").gateways(3).flag("--election-timeout", "1s").start();
    mesh.wait_voters("iad", 3);
    let app = Service::http("pay");
    let serve = |name, service| mesh.sidecar(&iad, name).serve(service, app.addr()).start();
    let mut informed = serve("informed", "pay.shop:80/http");
    let mut late = serve("late", "pay.shop:80/http");
    let mut unrelated = serve("unrelated", "cart.shop:80/http");
    let web = mesh.sidecar(&iad, "web").listen(PAY).listen("cart.shop:80").start();
    let status = |service| get(web.addr(service), "/").ok().map(|response| response.status);
    wait_until(SOON, "the service is open", || status(PAY) == Some(200));
    late.process.terminate(SOON);
    unrelated.process.terminate(SOON);

    let lagging = if iad.leader("iad") == 2 { 1 } else { 2 };
    iad.gateways[lagging].process.kill();
    let file = mesh.path("policy.yaml");
    std::fs::write(&file, POLICY).unwrap();
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"]);
    wait_until(SOON, "the service is closed", || status(PAY) == Some(403));
    iad.gateways[0].process.kill();
    iad.gateways[3 - lagging].process.kill();
    iad.gateways[lagging].restart();
    iad.gateways[lagging].process.wait_log("has missed a change of access policies");

    informed.process.terminate(SOON);
    late.restart();
    unrelated.restart();
    late.process.wait_log("refusing calls");
    wait_until(SOON, "another service works", || status("cart.shop:80") == Some(200));
    wait_until(SOON, "a call reaches the sidecar without the policy", || {
        assert_ne!(status(PAY), Some(200));
        late.process.log().contains("not been received")
    });

    iad.gateways[0].restart();
    wait_until(2 * SOON, "the policy arrives with the quorum", || {
        let status = status(PAY);
        assert_ne!(status, Some(200));
        status == Some(403)
    });
}

#[test]
fn new_pods_wait_for_a_quorum_only_if_the_gateway_has_restarted_without_one() {
    let mesh = Mesh::new("unconfirmed");
    let cluster = mesh.cluster("iad").gateways(3).flag("--defaults", "0.3");
    let mut iad = cluster.flag("--election-timeout", "1s").start();
    mesh.wait_voters("iad", 3);
    let kubernetes = Kubernetes::new("one");
    apply_attestor(&mesh, &kubernetes);
    let token = mount(&mesh, "token", &kubernetes.sign(&claims("shop", "pay", "iad", now())));
    let app = Service::http("pay");
    let pod = mesh.sidecar(&iad, "pay").service_account(&token);
    let mut pay = pod.serve("pay.shop:80/http", app.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen(PAY).start();
    let status = || get(web.addr(PAY), "/").ok().map(|response| response.status);
    wait_until(SOON, "the service is open", || status() == Some(200));
    pay.process.terminate(SOON);

    // Nothing that runs after this has seen the policy.
    iad.gateways[0].process.terminate(SOON);
    let file = mount(&mesh, "policy.yaml", POLICY);
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", &iad.gateways[1].context]);
    iad.gateways[1].process.kill();
    iad.gateways[2].process.kill();
    iad.gateways[0].restart();
    iad.gateways[0].wait_ready();

    for has_saved_policies in [true, false] {
        if !has_saved_policies {
            pay.process.kill();
            std::fs::remove_dir_all(&pay.state_dir).unwrap();
        }
        pay.restart();
        wait_until(2 * SOON, "the pod is told why it must wait", || {
            assert_ne!(status(), Some(200));
            pay.process.log().contains("no quorum since it started")
        });
    }
    let is_denied = || {
        let status = status();
        assert_ne!(status, Some(200));
        status == Some(403)
    };
    iad.gateways[1].restart();
    wait_until(2 * SOON, "it joins with the quorum", is_denied);

    pay.process.terminate(SOON);
    iad.gateways[1].process.kill();
    std::fs::remove_dir_all(&pay.state_dir).unwrap();
    pay.restart();
    wait_until(2 * SOON, "a gateway that has stayed up admits the next pod", is_denied);
}
