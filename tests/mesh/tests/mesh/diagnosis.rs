//! `causeway diagnose` names the cause and location of real faults, and `check` reports them too.

mod applications;
mod changes;
mod hangs;
mod hosts;
mod mutations;
mod network;
mod outcomes;
mod services;

use causeway_test_mesh::{Mesh, SOON, Sidecar, get, wait_for, wait_until, within};
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// A fault is named within this time.
const NAMED: Duration = Duration::from_secs(10);
/// Traffic is judged over 15 s.
const CLEARED: Duration = Duration::from_secs(20);
/// What the machine that runs the tests may really suffer from.
const OF_THIS_MACHINE: [&str; 4] =
    ["cpu-starvation", "small-socket-buffers", "full-disk", "failing-disk"];

/// The causes that the gateway of `context` names.
fn diagnose(mesh: &Mesh, context: &str) -> Vec<Value> {
    let ran = mesh.run(&["diagnose", "-o", "json", "--context", context]);
    let diagnosis: Value = serde_json::from_str(&ran.stdout)
        .unwrap_or_else(|error| panic!("{error}: {}{}", ran.stdout, ran.stderr));
    let causes = diagnosis["causes"].as_array().unwrap().clone();
    let is_critical = causes.iter().any(|cause| cause["severity"] == "critical");
    assert_eq!(ran.code, Some(i32::from(is_critical)), "{diagnosis}");
    causes
}

/// Waits until the causes satisfy `holds`, and returns them.
#[track_caller]
fn wait_causes(
    mesh: &Mesh,
    context: &str,
    limit: Duration,
    what: &str,
    holds: impl Fn(&[Value]) -> bool,
) -> Vec<Value> {
    let began = Instant::now();
    let mut causes = Vec::new();
    let took = wait_until(2 * within(limit), what, || {
        let is_late = began.elapsed() > within(limit);
        causes = diagnose(mesh, context);
        let holds = holds(&causes);
        assert!(holds || !is_late, "{what}: {}", serde_json::to_string_pretty(&causes).unwrap());
        holds
    });
    println!("{what}: after {took:.1?}");
    causes
}

/// Whether `cause` or one of its symptoms is `REASON KIND NAME CLUSTER`.
fn is(cause: &Value, wanted: &str) -> bool {
    let at = &cause["location"];
    let found = [&cause["reason"], &at["kind"], &at["name"], &at["cluster"]];
    found.map(|part| part.as_str().unwrap()).join(" ") == wanted
        || cause["symptoms"].as_array().is_some_and(|all| all.iter().any(|one| is(one, wanted)))
}

/// Waits for the cause `REASON KIND NAME CLUSTER`, and returns it.
#[track_caller]
fn wait_cause(mesh: &Mesh, context: &str, wanted: &str) -> Value {
    wait_affecting(mesh, context, wanted, &[])
}

/// Like `wait_cause`, until it affects all of `callers`.
#[track_caller]
fn wait_affecting(mesh: &Mesh, context: &str, wanted: &str, callers: &[&str]) -> Value {
    let matches = |cause: &Value| {
        let affected = cause["affected"].as_array().unwrap();
        is(cause, wanted) && callers.iter().all(|caller| affected.contains(&Value::from(*caller)))
    };
    let causes = wait_causes(mesh, context, NAMED, wanted, |causes| causes.iter().any(matches));
    let cause = causes.into_iter().find(matches).unwrap();
    println!("    {}\n    {}\n    {}", cause["summary"], cause["detail"], cause["remedy"]);
    assert!(cause["since"].is_u64() && cause["remedy"] != "", "{cause}");
    cause
}

/// Waits until `root` is the first cause, and `symptom` a later one or one of its symptoms.
#[track_caller]
fn wait_ranked(mesh: &Mesh, context: &str, root: &str, symptom: &str) {
    wait_causes(mesh, context, NAMED, &format!("{root}, then {symptom}"), |causes| {
        causes.iter().any(|cause| is(cause, symptom)) && is(&causes[0], root)
    });
}

#[track_caller]
fn wait_healthy(mesh: &Mesh, context: &str) {
    wait_causes(mesh, context, CLEARED, &format!("{context} is healthy"), |causes| {
        causes.iter().all(|cause| OF_THIS_MACHINE.contains(&cause["reason"].as_str().unwrap()))
    });
}

/// Asserts that `check` reports the lasting `cause` with the same remedy, and returns the state.
#[track_caller]
fn checked_state(mesh: &Mesh, context: &str, cause: &Value) -> String {
    let output = mesh.run(&["check", "-o", "json", "--context", context]).stdout;
    let checks: Vec<Value> = serde_json::from_str(&output).unwrap();
    let check = checks.iter().find(|check| check["fix"] == cause["remedy"]);
    check.unwrap_or_else(|| panic!("{cause} is not in {output}"))["state"].as_str().unwrap().into()
}

/// Starts a sidecar in the cluster of `context`, and returns it with its workload ID.
fn workload(mesh: &Mesh, context: &str, start: impl FnOnce() -> Sidecar) -> (Sidecar, String) {
    let ids = || -> Vec<Value> {
        let workloads = mesh.json(&["workloads", "--context", context]);
        workloads.as_array().unwrap().iter().map(|workload| workload["id"].clone()).collect()
    };
    let before = ids();
    let sidecar = start();
    let new = || ids().into_iter().find(|id| !before.contains(id));
    let id = wait_for(SOON, "it is listed", new).0;
    (sidecar, id.as_str().unwrap().to_owned())
}

fn apply(mesh: &Mesh, context: &str, kind: &str, name: &str, spec: &str) {
    let file = mesh.path("document.yaml");
    let head = format!("apiVersion: causeway/v1\nkind: {kind}\nmetadata: {{ name: {name} }}");
    std::fs::write(&file, format!("{head}\nspec: {spec}\n")).unwrap();
    mesh.ok(&["apply", "-f", file.to_str().unwrap(), "--context", context]);
}

/// Two clients that each send up to 40 requests a second, until this is dropped.
pub(crate) struct Callers(Arc<AtomicBool>);

impl Callers {
    pub(crate) fn start(addr: SocketAddr) -> Self {
        Self::every(addr, Duration::from_millis(25))
    }

    /// With this `pause` after each request.
    pub(crate) fn every(addr: SocketAddr, pause: Duration) -> Self {
        let stop = Arc::<AtomicBool>::default();
        for stop in [stop.clone(), stop.clone()] {
            std::thread::spawn(move || {
                while !stop.load(Relaxed) {
                    let _ = get(addr, "/");
                    std::thread::sleep(pause);
                }
            });
        }
        Self(stop)
    }
}

impl Drop for Callers {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}
