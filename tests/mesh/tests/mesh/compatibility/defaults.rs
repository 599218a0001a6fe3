//! New defaults wait for gateways of the previous release, and do not prevent a rollback.

use super::Releases;
use super::fixture::{Backend, apply, cli, document};
use crate::defaults::{restart_with, wait_defaults};
use causeway_test_mesh::{SOON, Service, get, wait_until};
use serde_json::json;

#[test]
fn new_defaults_wait_for_old_gateways_and_allow_a_rollback() {
    let Some(Releases { old, new }) = Releases::find("defaults") else { return };
    let mut iad = old.mesh.cluster("iad").gateways(2).start();
    let backend = Backend::start("pay");
    let _pay = backend.served_by(old.mesh.sidecar(&iad, "pay")).start();
    apply(&old.mesh, "iad", &[backend.policy(), backend.route()]);

    for (gateway, (value, state)) in
        iad.gateways.iter_mut().zip([("0.2", "warning"), ("0.3", "ok")])
    {
        gateway.set_binary(&new.binary);
        restart_with(gateway, Some("0.3"));
        wait_defaults(&new.mesh, "iad", value, state);
    }
    backend.wait_reachable(&backend.called_by(old.mesh.sidecar(&iad, "web")).start());
    let backup = new.mesh.path("iad.backup");
    cli(&new.mesh, "iad", &format!("backup -o {}", backup.display()));

    // The old release replays the log.
    for gateway in &mut iad.gateways {
        gateway.set_binary(&old.binary);
        restart_with(gateway, None);
    }
    assert!(cli(&old.mesh, "iad", "revocations").contains("defaults setting"));
    backend.wait_reachable(&backend.called_by(old.mesh.sidecar(&iad, "late")).start());

    // It also reads the catalog as a snapshot.
    for gateway in &mut iad.gateways {
        gateway.process.kill();
    }
    let ip = iad.gateways[0].ip;
    let seal_key = iad.gateways[0].data_dir.join("seal.key");
    iad.set_binary(&new.binary);
    let restored = iad.restore_at(ip, &backup, &seal_key);
    wait_defaults(&new.mesh, "iad", "0.2", "ok");
    restored.set_binary(&old.binary);
    restart_with(restored, None);
    assert!(cli(&old.mesh, "iad", "get accesspolicies").contains("pay.shop"));
}

#[test]
fn an_old_sidecar_opens_no_further_service_through_a_gateway_that_returns_alone() {
    let Some(Releases { old, new }) = Releases::find("unconfirmed") else { return };
    let mut iad = new.mesh.cluster("iad").gateways(3).flag("--defaults", "0.3").start();
    new.mesh.wait_voters("iad", 3);
    let app = Service::http("shop");
    let token = cli(
        &new.mesh,
        "iad",
        "token create --account shop --service cart.shop:80/http --service pay.shop:80/http",
    );
    let serve =
        |service| old.mesh.sidecar(&iad, "shop").token(token.trim()).serve(service, app.addr());
    let mut first = serve("cart.shop:80/http").start();
    let second = serve("pay.shop:80/http");
    let web = new.mesh.sidecar(&iad, "web").listen("pay.shop:80").start();
    first.process.terminate(SOON);
    // The gateway cannot know whether this policy is still current when it returns.
    let spec = json!({ "service": "pay.shop", "rules": [{ "action": "allow" }] });
    apply(&new.mesh, "iad", &[document("AccessPolicy", "pay.shop", &spec)]);

    for gateway in &mut iad.gateways {
        gateway.process.kill();
    }
    iad.gateways[0].restart();
    iad.gateways[0].wait_ready();
    let second = second.spawn();
    let is_served = || get(web.addr("pay.shop:80"), "/").is_ok_and(|answer| answer.status == 200);
    wait_until(2 * SOON, "the sidecar is told why it must wait", || {
        assert!(!is_served());
        second.process.log().contains("no quorum since it started")
    });
    iad.gateways[1].restart();
    wait_until(2 * SOON, "the service opens with the quorum", is_served);
}

#[test]
fn an_old_sidecar_calls_an_unexported_service_with_the_new_defaults() {
    let Some(Releases { old, new }) = Releases::find("local-name") else { return };
    let iad = new.mesh.cluster("iad").flag("--defaults", "0.3").start();
    let app = Service::http("pay");
    let _pay = new.mesh.sidecar(&iad, "pay").serve("pay.shop:80/http", app.addr()).start();
    let token = cli(&new.mesh, "iad", "token create --account web");
    let web = old.mesh.sidecar(&iad, "web").token(token.trim()).listen("pay.shop:80").start();
    let is_served = || get(web.addr("pay.shop:80"), "/").is_ok_and(|answer| answer.status == 200);
    wait_until(SOON, "the first call", is_served);
}
