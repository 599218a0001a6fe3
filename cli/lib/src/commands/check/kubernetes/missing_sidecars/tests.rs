use super::*;
use crate::kube::object::typed;
use causeway_api::CheckState;
use serde_json::{Value, json};

const KUBECTL: Kubectl<'static> = Kubectl { context: "phx", namespace: "causeway-system" };

fn pod(namespace: &str, name: &str, labels: &Value) -> Pod {
    typed(&json!({
        "metadata": {
            "namespace": namespace, "name": name, "labels": labels,
            "creationTimestamp": "2026-01-01T00:00:10Z",
        },
        "spec": {}, "status": { "phase": "Running" },
    }))
}

/// A namespace after `kubectl label` has enabled injection.
fn namespace(name: &str, labelled: &str) -> Namespace {
    let field = format!("f:{INJECT}");
    typed(&json!({ "metadata": { "name": name, "labels": { INJECT: "enabled" }, "managedFields": [
        { "manager": "kubectl-create", "operation": "Update", "time": "2025-01-01T00:00:00Z",
        "fieldsV1": {
            "f:metadata": { "f:labels": { ".": {}, "f:kubernetes.io/metadata.name": {} } } } },
        { "manager": "kubectl-label", "operation": "Update", "time": labelled, "fieldsV1": {
            "f:metadata": { "f:labels": { field: {} } } } },
    ] } }))
}

fn webhook(root: Option<&str>) -> WebhookSet {
    let service =
        json!({ "name": "causeway-controller", "namespace": "causeway-system", "port": 443 });
    let mut client = json!({ "service": service });
    if let Some(root) = root {
        client["caBundle"] = root.into();
    }
    typed(&json!({
        "metadata": {
            "name": "causeway-causeway-system", "creationTimestamp": "2025-01-01T00:00:00Z",
            "annotations": { INJECTS_SINCE: "2025-01-01T00:01:00.5Z" },
        },
        "webhooks": [{ "name": "namespace.inject.causeway.mesh", "clientConfig": client }],
    }))
}

fn judged(pods: &[Pod], labelled: &str, trial: InjectionDryRun) -> CheckResult {
    let enabled = [namespace("shop", labelled)];
    let webhooks = [webhook(Some("LS0t"))];
    let missing = find(KUBECTL.namespace, pods, &enabled, &webhooks);
    missing[0].evaluate(CheckBuilder::new("x"), Some(trial), Some(&webhooks), KUBECTL)
}

#[test]
fn pods_that_should_have_a_sidecar_are_found() {
    let mut host = pod("shop", "host", &json!({}));
    host.spec = typed(&json!({ "hostNetwork": true }));
    let mut annotated = pod("other", "annotated", &json!({}));
    annotated.metadata.annotations = typed(&json!({ INJECT: "enabled" }));
    let mut ending = pod("shop", "ending", &json!({}));
    ending.metadata.deletion_timestamp = typed(&json!("2026-01-01T00:01:00Z"));
    let pods = [
        pod("shop", "a", &json!({ SIDECAR: "true" })),
        pod("shop", "b", &json!({ INJECT: "disabled" })),
        pod("other", "c", &json!({})),
        pod("causeway-system", "own", &json!({ INJECT: "enabled" })),
        host,
        ending,
        pod("shop", "d", &json!({})),
        pod("other", "e", &json!({ INJECT: "enabled" })),
        annotated,
    ];
    let enabled = [namespace("shop", "2026-01-01T00:00:00Z")];
    let found = find(KUBECTL.namespace, &pods, &enabled, &[]);
    let names = |missing: &UninjectedPods<'_>| {
        let names: Vec<&str> = missing.pods.iter().map(|pod| name_of(*pod)).collect();
        format!("{} {} {}", missing.namespace, names.join(","), missing.is_annotated)
    };
    let found: Vec<String> = found.iter().map(names).collect();
    assert_eq!(found, ["other e false", "other annotated true", "shop d false"]);
    assert!(find(KUBECTL.namespace, &pods[..3], &enabled, &[]).is_empty());
}

#[test]
fn older_pods_are_distinguished_from_missed_ones() {
    let pods = ["d", "e", "f", "g"].map(|name| pod("shop", name, &json!({})));
    let older = judged(&pods, "2026-01-01T00:05:00Z", InjectionDryRun::Injected);
    assert_eq!(
        (older.state.as_str(), older.seen.as_str()),
        ("warning", "d, e, f and 1 more in namespace shop")
    );
    assert!(older.cause.unwrap().starts_with(
        "they were created before the namespace was labeled or the webhook was installed"
    ));
    let missed = judged(&pods, "2026-01-01T00:00:00Z", InjectionDryRun::Injected);
    assert_eq!(missed.cause.as_deref(), Some("the webhook was unavailable when they were created"));
}

#[test]
fn a_broken_webhook_is_reported_before_suggesting_a_restart() {
    let pods = [pod("shop", "d", &json!({}))];
    let check = |trial| judged(&pods, "2026-01-01T00:00:00Z", trial);
    let silent = check(InjectionDryRun::NotInjected);
    assert_eq!(silent.state, CheckState::Failed);
    assert!(silent.fix.unwrap().contains("TCP port 7450"), "the configuration is complete");
    let refused = check(InjectionDryRun::Refused("container app runs as user 1337".to_owned()));
    assert!(refused.cause.unwrap().ends_with("would be refused: container app runs as user 1337"));
    assert_eq!(
        check(InjectionDryRun::WebhookUnreachable("timeout".to_owned())).state,
        CheckState::Failed
    );
    let unknown = check(InjectionDryRun::Inconclusive(
        "you do not have permission to create pods there".to_owned(),
    ));
    assert_eq!(unknown.state, CheckState::Warning);
    assert!(unknown.cause.unwrap().ends_with(
        "cannot test whether new pods get a sidecar: you do not have permission to create pods \
         there"
    ));
}

#[test]
fn the_webhook_configuration_explains_why_it_is_skipped() {
    let cause = |webhooks: Option<&[WebhookSet]>| diagnose_webhook(webhooks, KUBECTL).0;
    assert!(cause(Some(&[])).starts_with("the MutatingWebhookConfiguration is missing"));
    assert!(cause(Some(&[webhook(None)])).contains("certificate"));
    for unclear in [None, Some(&[webhook(Some("LS0t"))][..])] {
        assert_eq!(cause(unclear), "the API server gets no response from the webhook");
    }
}
