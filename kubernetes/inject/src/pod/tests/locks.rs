//! The annotations that the manual leaves unlocked cannot change what a sidecar enforces.

use super::{add_to, pod};
use crate::annotations::{KNOWN, PREFIX};
use crate::sidecar_keys;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Map, Value, json};

/// The flags that may differ. None affects capture, policies or where the sidecar connects.
const HARMLESS_FLAGS: [&str; 12] = [
    "--serve=",
    "--log",
    "--drain",
    "--otlp-protocol",
    "--otlp-interval",
    "--trace-sampling",
    "--trace-slow",
    "--workload-owner",
    "--workload-version",
    "--metrics-naming",
    "--report-paths",
    "--access-log",
];
const VALUES: [&str; 23] = [
    "enabled",
    "debug",
    "pass",
    "true",
    "false",
    "istio",
    "json",
    "grpc",
    "1",
    "0.5",
    "all=0.5",
    "5s",
    "100m",
    "64Mi",
    "8080",
    "1-65535",
    "0.0.0.0/0",
    "http://192.0.2.1:4318",
    "pay.shop:80=8080",
    "pay.shop:80=192.0.2.1:80",
    "outside = 'pass'\n[inbound]\nplaintext = 'ignore'",
    "1 --inbound.plaintext=ignore",
    "a'\ninbound.plaintext = 'ignore",
];

fn unlocked() -> Vec<&'static str> {
    let manual = include_str!("../../../../../docs/shared-clusters.md");
    let (_, list) = manual.split_once("locked: [").unwrap();
    let locked: Vec<&str> = list.split_once(']').unwrap().0.split(',').map(str::trim).collect();
    let all = KNOWN.iter().map(|(name, _)| *name).chain(sidecar_keys::shorthands());
    all.filter(|name| !locked.contains(name)).collect()
}

/// The injected pod without resources and harmless flags; `None` if it is refused.
fn enforcement(annotations: &[(&str, &str)]) -> Option<Value> {
    let annotation = |(name, value): &(&str, &str)| (format!("{PREFIX}{name}"), json!(value));
    let mut given = pod(&json!({}));
    given["metadata"]["annotations"] =
        annotations.iter().map(annotation).collect::<Map<_, _>>().into();
    let (outcome, mut injected) = add_to(given);
    assert_eq!(outcome.ok()?, Ok(()), "the pod has no sidecar");
    for container in injected["spec"]["initContainers"].as_array_mut().unwrap() {
        container["resources"].take();
        container["args"].as_array_mut().unwrap().retain(|arg| {
            let arg = arg.as_str().unwrap();
            assert!(
                !arg.starts_with("--serve=") || arg.contains("=127.0.0.1:"),
                "{arg} is an exit"
            );
            !HARMLESS_FLAGS.iter().any(|flag| arg.starts_with(flag))
        });
    }
    Some(injected["spec"].take())
}

/// The annotations and values that a pod can have.
fn accepted() -> Vec<(&'static str, &'static str)> {
    let pairs = unlocked().into_iter().flat_map(|name| VALUES.map(|value| (name, value)));
    pairs.filter(|pair| enforcement(&[*pair]).is_some()).collect()
}

#[test]
fn each_unlocked_annotation_has_a_value_to_try() {
    let accepted = accepted();
    for name in unlocked() {
        assert!(accepted.iter().any(|(tried, _)| *tried == name), "add a value for {name}");
    }
}

proptest! {
    #[test]
    fn unlocked_annotations_leave_capture_and_policies_alone(
        annotations in prop::collection::vec(select(accepted()), 1..8),
    ) {
        if let Some(injected) = enforcement(&annotations) {
            prop_assert_eq!(Some(injected), enforcement(&[]));
        }
    }
}
