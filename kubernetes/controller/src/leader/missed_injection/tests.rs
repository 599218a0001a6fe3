//! Which pods are evicted, and when.

use super::*;
use causeway_inject::InjectionSettings;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde_json::{Value, from_value};

fn time(second: i64) -> Time {
    Time(Timestamp::from_second(second).unwrap())
}

fn metadata(name: &str, created: i64, labeled: Option<i64>) -> ObjectMeta {
    let mut metadata = json!({ "name": name, "labels": { "name": name } });
    metadata["creationTimestamp"] = json!(time(created));
    if let Some(labeled) = labeled {
        let fields = json!({ "f:metadata": { "f:labels": { format!("f:{INJECT}"): {} } } });
        metadata["managedFields"] = json!([{ "time": time(labeled), "fieldsV1": fields }]);
        metadata["labels"][INJECT] = json!("enabled");
    }
    from_value(metadata).unwrap()
}

fn pod(name: &str, created: i64, phase: &str, ready: &str) -> Pod {
    let pod = json!({
        "metadata": metadata(name, created, None), "spec": { "containers": [{ "name": "app" }] },
        "status": { "phase": phase, "conditions": [{ "type": "Ready", "status": ready }] },
    });
    from_value(pod).unwrap()
}

#[test]
fn only_pods_that_the_webhook_should_have_seen_are_missed() {
    let excluded = json!([{ "key": "name", "operator": "NotIn", "values": ["system"] }]);
    let webhooks = json!({
        "metadata": { "creationTimestamp": time(10), "annotations": { INJECTS_SINCE: time(20) } },
        "webhooks": [{ "namespaceSelector": { "matchExpressions": excluded } }],
    });
    let webhooks = from_value(webhooks).unwrap();
    for (case, created, own_label, namespace_label, expected) in [
        ("long after the installation", 900, None, Some(50), true),
        ("before the label", 40, None, Some(50), false),
        ("in the second of the label", 50, None, Some(50), false),
        ("the same during the installation", 15, None, Some(15), true),
        ("before the installation", 5, None, Some(0), false),
        ("no label", 900, None, None, false),
        ("its own label", 900, Some(900), None, true),
        ("labeled while running", 900, Some(950), None, false),
        ("system", 900, Some(900), Some(50), false),
    ] {
        let pod = metadata("web", created, own_label).into();
        let namespace = metadata(case, 0, namespace_label).into();
        assert_eq!(is_missed(&pod, &namespace, &webhooks), expected, "{case}");
    }
}

#[test]
fn only_pods_that_are_recreated_with_a_sidecar_are_replaced() {
    let owned = |kind| json!({ "ownerReferences": [{ "kind": kind, "controller": true }] });
    let has_owner = |metadata: Value| owner_of(&from_value(metadata).unwrap()).is_some();
    assert_eq!([owned("ReplicaSet"), owned("Job"), json!({})].map(has_owner), [true, false, false]);
    let mut pods = ["Running", "Running", "Running", "Failed"].map(|phase| pod("a", 0, phase, ""));
    pods[1].spec.as_mut().unwrap().host_network = Some(true);
    pods[2].annotations_mut().insert(INJECT.into(), "disabled".into());
    let replaced = pods.map(|pod| gets_sidecar(&pod, &InjectionSettings::default()));
    assert_eq!(replaced, [true, false, false, false]);
}

#[test]
fn running_pods_are_replaced_one_at_a_time() {
    let next = |phase, other: Pod| {
        let replicas = [pod("a", 5, phase, "True"), pod("b", 5, phase, "True"), other];
        next_evictions(replicas[..2].iter().collect(), &replicas, time(500).0).len()
    };
    let terminating = |deadline| {
        let mut pod = pod("c", 5, "Running", "True");
        pod.metadata.deletion_timestamp = Some(time(deadline));
        pod
    };
    assert_eq!(next("Running", terminating(510)), 0);
    assert_eq!(next("Running", pod("c", 9, "Running", "False")), 0);
    assert_eq!(next("Running", pod("c", 9, "Running", "True")), 1);
    assert_eq!(next("Running", terminating(100)), 1, "its node is dead");
    assert_eq!(next("Pending", terminating(510)), 2);
}

#[test]
fn only_the_last_ready_replica_is_needed() {
    let is_needed = |own, other| {
        let replicas = [pod("a", 5, "Running", own), pod("b", 5, "Running", other)];
        super::pacing::is_only_available(&replicas[0], &replicas)
    };
    assert!(is_needed("True", "False"));
    assert!(!is_needed("True", "True") && !is_needed("False", "True"));
}

#[test]
fn evictions_stop_if_replacements_get_no_sidecar() {
    let evictions = |is_webhook_broken: bool| {
        let mut progress = RepairProgress::default();
        let start = Instant::now();
        let mut missed: BTreeSet<String> = (0..10).map(|n| format!("old-{n}")).collect();
        let mut times = Vec::new();
        for second in 0..10_000 {
            if !missed.is_empty() && progress.is_due(&missed, start + Duration::from_secs(second)) {
                progress.record_eviction(&missed);
                missed.pop_first();
                missed.extend(is_webhook_broken.then(|| format!("new-{second}")));
                times.push(second);
            }
        }
        times
    };
    assert_eq!(evictions(false), Vec::from_iter(0..10));
    assert_eq!(evictions(true), [0, 16, 137, 1038]);
}

#[test]
fn evictions_stop_until_the_last_pod_is_replaced() {
    let mut progress = RepairProgress::default();
    let pods = vec![Pod::default(); 3];
    progress.replicas = live_count(&pods);
    assert!(!progress.is_replaced(&pods[1..]));
    assert!(progress.is_replaced(&pods));
}
