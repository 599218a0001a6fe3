//! Access policies are enforced by the server's sidecar, and re-evaluated when they change.

use crate::traffic::{echo, echoes, echoing, ended};
use causeway_test_mesh::{Mesh, SOON, Service, reset, wait_until};
use serde_json::Value;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// How long a committed policy change may take to have effect.
const WITHIN: Duration = Duration::from_secs(1);

/// Applies a policy for `payments.shop` that allows only the workload `web`.
fn only_web(mesh: &Mesh, mode: &str) {
    let text = format!(
        "apiVersion: causeway/v1\nkind: AccessPolicy\nmetadata: {{ name: callers.shop }}\nspec:\n  \
         service: payments.shop\n  mode: {mode}\n  rules:\n    - action: allow\n      from: \
         [{{ cluster: iad, serviceAccount: web }}]\n"
    );
    let file = mesh.path("policy.yaml");
    std::fs::write(&file, text).unwrap();
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", "iad"]);
}

/// Whether `record` is an inbound connection from `account` whose `field` names the policy.
fn tells(record: &Value, account: &str, field: &str) -> bool {
    let has =
        |field: &str, part: &str| record[field].as_str().is_some_and(|text| text.contains(part));
    record["direction"] == "inbound" && has("src.identity", account) && has(field, "access polic")
}

/// The report of clients that dry runs would have refused.
fn report(mesh: &Mesh) -> String {
    mesh.ok(&["authz", "report", "--context", "iad"])
}

fn echo_service() -> Service {
    Service::tcp(|mut stream| {
        if io::copy(&mut stream.try_clone()?, &mut stream).is_err() {
            reset(stream);
        }
        Ok(())
    })
}

#[test]
fn a_policy_allows_some_clients_and_disconnects_others_at_once() {
    let mesh = Mesh::new("access");
    let iad = mesh.cluster("iad").gateways(2).start();
    let service = echo_service();
    let pay = mesh.sidecar(&iad, "pay").serve("payments.shop:80", service.addr()).start();
    let web = mesh.sidecar(&iad, "web").listen("payments.shop:80").start();
    let job = mesh.sidecar(&iad, "job").listen("payments.shop:80").start();
    let [web, job]: [SocketAddr; 2] = [&web, &job].map(|sidecar| sidecar.addr("payments.shop:80"));
    let asks = |account: &str| {
        let from = format!("test/{account}");
        mesh.run(&[
            "policy",
            "test",
            "--from",
            &from,
            "--to",
            "payments.shop:80",
            "--context",
            "iad",
        ])
    };

    // Without a policy, all clients are allowed.
    wait_until(SOON, "both are served", || echoes(web) && echoes(job));
    assert!(asks("job").ok().contains("no access policy"));

    // A dry run refuses nothing, but reports the clients it would refuse.
    let kept = echoing(web);
    let cut = echoing(job);
    only_web(&mesh, "dry-run");
    let refused = || pay.scrape().sum("causeway_sidecar_dry_run_refusals_total", "");
    wait_until(SOON, "the dry run would refuse somebody", || {
        assert!(echoes(web) && echoes(job));
        refused() > 0.0
    });
    pay.process.wait_access("a dry run", |record| tells(record, "/sa/job", "dry_run"));
    assert!(!pay.process.access().iter().any(|record| tells(record, "/sa/web", "dry_run")));
    wait_until(SOON, "the report names whom it would refuse", || {
        assert!(echoes(web) && echoes(job));
        report(&mesh).contains("/sa/job")
    });
    let found = report(&mesh);
    assert!(found.contains("callers.shop") && !found.contains("/sa/web"), "{found}");

    // Enforcement closes open connections and refuses new ones.
    only_web(&mesh, "enforce");
    let began = Instant::now();
    ended(&cut);
    let took = began.elapsed();
    println!("the caller that may not is cut off after {took:?}");
    assert!(took < WITHIN, "{took:?}");
    assert!(!echoes(job) && echoes(web));
    let record = pay.process.wait_access("a refusal", |record| tells(record, "/sa/job", "detail"));
    assert_eq!(record["reason"], "denied", "{record}");
    assert!(asks("web").ok().contains("callers.shop rule 0 (allow)"));
    assert_eq!(asks("job").code, Some(1));

    // Deleting the policy allows everyone again. The allowed client was never interrupted.
    mesh.ok(&["delete", "accesspolicy", "callers.shop", "--context", "iad"]);
    wait_until(WITHIN, "everybody may again", || echoes(job));
    echo(&kept).unwrap();
}
