//! Applications that fail or respond slowly.

use super::{Callers, checked_state, wait_affecting, wait_cause, wait_healthy, workload};
use causeway_test_mesh::{
    Application, Behavior, Mesh, SOON, Service, is_measured, wait_for, wait_until, within,
};
use serde_json::Value;
use std::io::{BufRead, BufReader, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// While `is_faulty`, it returns 500 for one request in ten and takes 1 s for one in a hundred.
fn unreliable_application(is_faulty: Arc<AtomicBool>, requests: Arc<AtomicU64>) -> Service {
    Service::tcp(move |mut stream| {
        for line in BufReader::new(stream.try_clone()?).lines() {
            if !line?.is_empty() {
                continue;
            }
            let number = requests.fetch_add(1, Relaxed);
            let is_faulty = is_faulty.load(Relaxed);
            if is_faulty && number % 100 == 5 {
                std::thread::sleep(Duration::from_secs(1));
            }
            let status = if is_faulty && number.is_multiple_of(10) { 500 } else { 200 };
            stream.write_all(
                format!("HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n").as_bytes(),
            )?;
        }
        Ok(())
    })
}

#[test]
fn an_unreliable_application_is_named_with_its_callers_in_both_clusters() {
    let mesh = Mesh::new("diagnose-unreliable");
    let (iad, phx) = mesh.pair(1);
    let is_faulty = Arc::<AtomicBool>::default();
    let requests = Arc::<AtomicU64>::default();
    let application = unreliable_application(is_faulty.clone(), requests.clone());
    let _pay = mesh.sidecar(&phx, "pay").serve("pay.shop:80", application.addr()).start();
    mesh.ok(&["export", "pay.shop", "--context", "phx"]);
    mesh.wait_offer("iad", "pay.shop", "phx", 1);
    let clients = [(&iad, "web"), (&phx, "job")]
        .map(|(cluster, name)| mesh.sidecar(cluster, name).listen("pay.shop:80").start());
    let _callers = clients.each_ref().map(|client| Callers::start(client.addr("pay.shop:80")));
    wait_until(SOON, "requests arrive", || requests.load(Relaxed) > 100);
    wait_healthy(&mesh, "iad");
    wait_healthy(&mesh, "phx");

    let began = causeway_runtime::clock::unix_now();
    is_faulty.store(true, Relaxed);
    if !is_measured() {
        // A busy machine takes long to send enough requests for two slow ones.
        let enough = requests.load(Relaxed) + 200;
        wait_until(within(SOON), "requests arrive", || requests.load(Relaxed) > enough);
    }
    let callers = ["web.test in iad", "job.test in phx"];
    for (context, callers) in [("phx", &callers[..]), ("iad", &callers[..1])] {
        let failing =
            wait_affecting(&mesh, context, "failing-service service pay.shop phx", callers);
        assert!(failing["detail"].as_str().unwrap().contains("http-500"), "{failing}");
        let error = failing["since"].as_u64().unwrap().abs_diff(began);
        assert!(error <= within(Duration::from_secs(3)).as_secs(), "{began}: {failing}");
        assert_eq!(failing["severity"], "critical");
        assert_eq!(checked_state(&mesh, context, &failing), "warning");
        wait_cause(&mesh, context, "slow-service service pay.shop phx");
    }
    wait_for(SOON, "stat shows the failures and the slow requests", || {
        let stats = mesh.json(&["stat", "--context", "iad"]);
        let is_named = |row: &&Value| {
            let traffic = &row["traffic"];
            let success = traffic["success_ratio"].as_f64().unwrap_or_default();
            (row["service"] == "pay.shop" && row["cluster"] == "phx")
                && (0.89..0.96).contains(&success)
                && traffic["max_ms"].as_f64() > Some(900.0)
        };
        stats["services"].as_array().unwrap().iter().find(is_named).cloned()
    });

    is_faulty.store(false, Relaxed);
    wait_healthy(&mesh, "phx");
    wait_healthy(&mesh, "iad");
}

/// Gives one of two endpoints this behavior, and expects it to be named with `reason`.
fn one_endpoint_is_named(behavior: Behavior, reason: &str) {
    let mesh = Mesh::new(reason);
    let iad = mesh.cluster("iad").start();
    let good = Application::new("good");
    let mut bad = Application::new("bad");
    let serve = |name, addr| mesh.sidecar(&iad, name).serve("pay.shop:80", addr).start();
    let _good = workload(&mesh, "iad", || serve("good", good.addr()));
    let (_bad, id) = workload(&mesh, "iad", || serve("bad", bad.addr()));
    let web = mesh.sidecar(&iad, "web").listen("pay.shop:80").start();
    let _callers = Callers::start(web.addr("pay.shop:80"));
    wait_until(SOON, "both get requests", || good.taken() > 10 && bad.taken() > 10);

    bad.is(behavior);
    let wanted = format!("{reason} endpoint {id} iad");
    let cause = wait_affecting(&mesh, "iad", &wanted, &["web.test in iad"]);
    assert_eq!(cause["location"]["service"], "pay.shop");
}

#[test]
fn a_failing_endpoint_is_named() {
    one_endpoint_is_named(Behavior::Status(500), "failing-endpoint");
}

#[test]
fn a_slow_endpoint_is_named() {
    one_endpoint_is_named(Behavior::Answers(Duration::from_millis(800)), "slow-endpoint");
}
