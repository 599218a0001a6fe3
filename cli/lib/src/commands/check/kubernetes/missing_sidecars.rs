//! Finds pods that are missing a sidecar, because the webhook is not working or the pods predate
//! it.

mod owner;

use super::super::finding::{CheckBuilder, abbreviate_list};
use super::MAX_RESULTS;
use super::dry_run::{self, InjectionDryRun};
use crate::kube::object::{label, name_of, namespace_of, timestamp};
use crate::kube::{KubeClient, Kubectl};
use causeway_api::CheckResult;
use causeway_inject::{INJECT, INJECTS_SINCE, SIDECAR};
use futures_util::future::join_all;
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration as WebhookSet;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use owner::recreate_hint;
use std::collections::BTreeMap;

/// The webhook skips this namespace as well as the installation's own.
const SYSTEM_NAMESPACE: &str = "kube-system";

/// The pods in one namespace that are missing a sidecar.
struct UninjectedPods<'a> {
    namespace: &'a str,
    /// They request injection with an annotation, which the webhook ignores.
    is_annotated: bool,
    /// When injection was enabled, if known.
    since: Option<Timestamp>,
    pods: Vec<&'a Pod>,
}

/// Checks the non-terminated `pods` and tests the webhook. `enabled` lists the labeled namespaces,
/// and `webhooks` the injection webhook configurations if the user can read them.
pub(super) async fn check(
    client: &KubeClient<'_>,
    pods: &[Pod],
    enabled: &[Namespace],
    webhooks: Option<&[WebhookSet]>,
) -> Vec<CheckResult> {
    let finding = CheckBuilder::new("pods without a sidecar");
    let all = find(client.kubectl.namespace, pods, enabled, webhooks.unwrap_or_default());
    if all.is_empty() {
        let count = pods.iter().filter(|pod| label(pod, SIDECAR) == "true").count();
        let none = finding.ok(format!("none; {count} pods have one"));
        return [none].into_iter().chain(check_webhook(client, enabled, webhooks).await).collect();
    }
    // Dry runs are slow, so start them concurrently.
    let results = all.iter().take(MAX_RESULTS).map(|missing| async move {
        missing.evaluate(finding, missing.dry_run(client).await, webhooks, client.kubectl)
    });
    let mut checks = join_all(results).await;
    let more = all.len().saturating_sub(MAX_RESULTS);
    if let Some(last) = checks.last_mut()
        && more > 0
    {
        last.seen += &format!("; and in {more} more namespaces");
    }
    checks
}

fn find<'a>(
    own: &str,
    pods: &'a [Pod],
    enabled: &'a [Namespace],
    webhooks: &[WebhookSet],
) -> Vec<UninjectedPods<'a>> {
    let enabled: BTreeMap<&str, Option<Timestamp>> =
        enabled.iter().map(|one| (name_of(one), labeled_at(one))).collect();
    let webhook = webhooks.iter().filter_map(injecting_since).max();
    let mut missing: BTreeMap<(&str, bool), Vec<&Pod>> = BTreeMap::new();
    for pod in pods {
        let namespace = namespace_of(pod);
        let annotation = pod.annotations().get(INJECT).map_or("", String::as_str);
        let is_labelled = match label(pod, INJECT) {
            "enabled" => true,
            "disabled" => continue,
            _ => enabled.contains_key(namespace),
        };
        let is_wanted = (is_labelled || annotation == "enabled") && annotation != "disabled";
        let uses_host = pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true));
        let can_have_one = !uses_host && ![own, SYSTEM_NAMESPACE].contains(&namespace);
        let is_terminating = pod.metadata.deletion_timestamp.is_some();
        if is_wanted && can_have_one && !is_terminating && label(pod, SIDECAR).is_empty() {
            missing.entry((namespace, !is_labelled)).or_default().push(pod);
        }
    }
    let missing = missing.into_iter().map(|((namespace, is_annotated), pods)| {
        let since = enabled.get(namespace).copied().flatten().max(webhook);
        UninjectedPods { namespace, is_annotated, since, pods }
    });
    missing.collect()
}

/// When a namespace was labeled, according to its managed fields.
fn labeled_at(namespace: &Namespace) -> Option<Timestamp> {
    let label = format!("f:{INJECT}");
    let times = namespace.managed_fields().iter().filter_map(|entry| {
        entry.fields_v1.as_ref()?.0["f:metadata"]["f:labels"].get(&label)?;
        timestamp(&entry.time)
    });
    times.max()
}

/// When a webhook started injecting, according to its configuration.
fn injecting_since(webhook: &WebhookSet) -> Option<Timestamp> {
    let noted = webhook.annotations().get(INJECTS_SINCE).and_then(|since| since.parse().ok());
    noted.or(timestamp(&webhook.metadata.creation_timestamp))
}

impl UninjectedPods<'_> {
    /// Tests whether a replacement for one of these pods would get a sidecar.
    async fn dry_run(&self, client: &KubeClient<'_>) -> Option<InjectionDryRun> {
        if self.is_annotated {
            return None;
        }
        let pod = self.pods.first()?;
        Some(dry_run::run(client, self.namespace, pod).await)
    }

    fn evaluate(
        &self,
        finding: CheckBuilder,
        dry_run: Option<InjectionDryRun>,
        webhooks: Option<&[WebhookSet]>,
        kubectl: Kubectl<'_>,
    ) -> CheckResult {
        let names: Vec<&str> = self.pods.iter().map(|pod| name_of(*pod)).collect();
        let seen = format!("{} in namespace {}", abbreviate_list(&names), self.namespace);
        let recreate = recreate_hint(kubectl.in_namespace(self.namespace), &self.pods);
        let (cause, fix) = match dry_run {
            None => {
                let cause = format!(
                    "they have {INJECT}=enabled as an annotation, but the webhook only reads labels"
                );
                let fix =
                    format!("set it as a label in the workload's pod template: {INJECT}: enabled");
                return finding.warning(seen, cause, fix);
            }
            Some(InjectionDryRun::Injected) => {
                return finding.warning(seen, self.likely_cause(), recreate);
            }
            Some(InjectionDryRun::Inconclusive(why)) => {
                let cause = self.likely_cause();
                let cause = format!("{cause}; cannot test whether new pods get a sidecar: {why}");
                return finding.warning(seen, cause, recreate);
            }
            Some(InjectionDryRun::Refused(why)) => {
                (format!("replacement pods would be refused: {why}"), "fix that first".to_owned())
            }
            Some(InjectionDryRun::NotInjected) => {
                let (cause, fix) = diagnose_webhook(webhooks, kubectl);
                (format!("new pods there get no sidecar either: {cause}"), fix)
            }
            Some(InjectionDryRun::WebhookUnreachable(why)) => {
                let (_, fix) = diagnose_webhook(webhooks, kubectl);
                (format!("no pod can be created there: {why}"), fix)
            }
        };
        finding.failed(seen, cause, format!("{fix}; then {recreate}"))
    }

    /// Explains why these pods have no sidecar even though new ones get one.
    fn likely_cause(&self) -> &'static str {
        let Some(since) = self.since else {
            return "they were created before the namespace was labeled, or while the webhook was \
                unavailable";
        };
        let is_older = |pod: &&Pod| {
            timestamp(&pod.metadata.creation_timestamp).is_some_and(|created| created < since)
        };
        if self.pods.iter().all(is_older) {
            "they were created before the namespace was labeled or the webhook was installed"
        } else {
            "the webhook was unavailable when they were created"
        }
    }
}

/// Returns the likely cause and fix for new pods not getting a sidecar.
fn diagnose_webhook(webhooks: Option<&[WebhookSet]>, kubectl: Kubectl<'_>) -> (String, String) {
    let is_own = |set: &&WebhookSet| {
        let mut services = set.webhooks.iter().flatten().flat_map(|one| &one.client_config.service);
        services.any(|service| service.namespace == kubectl.namespace)
    };
    let own = webhooks.map(|webhooks| webhooks.iter().find(is_own));
    if own == Some(None) {
        let cause = "the MutatingWebhookConfiguration is missing".to_owned();
        return (cause, "reinstall the chart with `helm upgrade`".to_owned());
    }
    let lacks_root = |one: &WebhookSet| {
        let mut roots = one.webhooks.iter().flatten().map(|one| &one.client_config.ca_bundle);
        roots.any(|root| root.as_ref().is_none_or(|root| root.0.is_empty()))
    };
    if own.flatten().is_some_and(lacks_root) {
        let cause = "the controller has not written its certificate to the webhook configuration"
            .to_owned();
        return (cause, format!("check the logs of the controller container: {kubectl} get pods"));
    }
    let cause = "the API server gets no response from the webhook".to_owned();
    let fix = "allow the control plane to reach the gateway pods at controller.webhookPort, by \
        default TCP port 10250 (TCP port 7450 in earlier charts): check firewalls, security groups \
        and NetworkPolicies";
    (cause, fix.to_owned())
}

/// Tests the webhook with a minimal pod when no existing pod is missing a sidecar.
async fn check_webhook(
    client: &KubeClient<'_>,
    enabled: &[Namespace],
    webhooks: Option<&[WebhookSet]>,
) -> Option<CheckResult> {
    let finding = CheckBuilder::new("webhook");
    let kubectl = client.kubectl;
    let mut names = enabled.iter().map(name_of);
    let namespace = names.find(|name| ![kubectl.namespace, SYSTEM_NAMESPACE].contains(name))?;
    let seen = format!("a new pod in namespace {namespace} would get no sidecar");
    match dry_run::run(client, namespace, &dry_run::minimal_pod()).await {
        InjectionDryRun::Injected => {
            Some(finding.ok(format!("a new pod in namespace {namespace} gets a sidecar")))
        }
        InjectionDryRun::NotInjected => {
            let (cause, fix) = diagnose_webhook(webhooks, kubectl);
            Some(finding.failed(seen, cause, fix))
        }
        InjectionDryRun::WebhookUnreachable(message) => {
            let (_, fix) = diagnose_webhook(webhooks, kubectl);
            Some(finding.failed(
                format!("no pod can be created in namespace {namespace}"),
                message,
                fix,
            ))
        }
        // The namespace's policies may reject a generic pod.
        InjectionDryRun::Refused(_) | InjectionDryRun::Inconclusive(_) => None,
    }
}

#[cfg(test)]
mod tests;
