//! Kubernetes checks for the installation and for pods that have or should have a sidecar.

mod container;
mod dry_run;
mod installation;
mod missing_sidecars;
mod placement;
mod ports;
mod profile;
mod remedy;
mod sidecars;

use super::finding::CheckBuilder;
use crate::kube::{INSTALLATION_SELECTOR, KubeClient, KubeError, Kubectl, with_client};
use causeway_api::CheckResult;
use causeway_inject::INJECT;
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::core::v1::{Namespace, Pod, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;

/// Maximum number of results per check.
const MAX_RESULTS: usize = 5;

/// Checks the installation and all pods visible to the user.
pub(super) fn check(context: &str, namespace: &str) -> Vec<CheckResult> {
    let kubectl = Kubectl { context, namespace };
    let own = CheckBuilder::new("pods of Causeway");
    let checks = with_client(kubectl, async |client| {
        let what = format!("cannot list the pods in namespace {namespace}");
        // If this fails, the other lists would fail as well.
        let pods = client.own_pods(INSTALLATION_SELECTOR).await;
        let pods = pods.map_err(|error| kubectl.explain(&error, what))?;
        let mut checks = vec![installation::check(own, &pods, kubectl)];
        checks.extend(check_cluster(client, &pods).await);
        Ok(checks)
    });
    checks.unwrap_or_else(|error| vec![own.failed_with(&error)])
}

/// The checks that need objects besides the installation's `own` pods.
async fn check_cluster(client: &KubeClient<'_>, own: &[Pod]) -> Vec<CheckResult> {
    let (objects, failures) = ListedObjects::list(client).await;
    let pods = objects.pods.as_deref();
    let webhooks = objects.webhooks.as_deref();
    let mut checks = Vec::from_iter(placement::check(client.kubectl, own, pods.unwrap_or(&[])));
    checks.extend(profile::check(own, &objects));
    if let Some(pods) = pods {
        checks.extend(sidecars::check(client, pods, Timestamp::now()).await);
        if let Some(namespaces) = &objects.namespaces {
            checks.extend(missing_sidecars::check(client, pods, namespaces, webhooks).await);
        }
        if let Some(services) = &objects.services {
            checks.extend(ports::check(services, pods));
        }
    }
    checks.extend(skipped_checks(client.kubectl, &failures));
    checks
}

/// Objects from all namespaces. `None` where listing failed.
struct ListedObjects {
    /// Pods that have not terminated.
    pods: Option<Vec<Pod>>,
    services: Option<Vec<Service>>,
    /// Namespaces with injection enabled.
    namespaces: Option<Vec<Namespace>>,
    /// Configurations of the injection webhooks.
    webhooks: Option<Vec<MutatingWebhookConfiguration>>,
    network_policies: Option<Vec<NetworkPolicy>>,
}

/// A kind that could not be listed, and the error.
type ListingFailure = (&'static str, KubeError);

impl ListedObjects {
    async fn list(client: &KubeClient<'_>) -> (Self, Vec<ListingFailure>) {
        let all = ListParams::default;
        let (pods, services, namespaces, webhooks, network_policies) = tokio::join!(
            client.list(None, all().fields("status.phase!=Succeeded,status.phase!=Failed")),
            client.list(None, all()),
            client.list(None, all().labels(&format!("{INJECT}=enabled"))),
            client.list(None, all().labels(INSTALLATION_SELECTOR)),
            client.list(None, all()),
        );
        let mut failures = Vec::new();
        let objects = Self {
            pods: pods.map_err(|error| failures.push(("pods", error))).ok(),
            services: services.map_err(|error| failures.push(("services", error))).ok(),
            namespaces: namespaces.map_err(|error| failures.push(("namespaces", error))).ok(),
            // Optional: these only add detail.
            webhooks: webhooks.ok(),
            network_policies: network_policies.ok(),
        };
        (objects, failures)
    }
}

/// Reports which checks were skipped and the permission they need.
fn skipped_checks(kubectl: Kubectl<'_>, failures: &[ListingFailure]) -> Option<CheckResult> {
    let finding = CheckBuilder::new("all namespaces");
    let (kind, error) =
        failures.iter().find(|(_, error)| !error.is_forbidden()).or(failures.first())?;
    if !error.is_forbidden() {
        let what = format!("cannot list {kind} in all namespaces");
        return Some(finding.failed_with(&kubectl.explain(error, what).into()));
    }
    let kinds: Vec<&str> = failures.iter().map(|(kind, _)| *kind).collect();
    let needs = |needed: &[&str]| needed.iter().any(|kind| kinds.contains(kind));
    let findings = [
        ("sidecars", needs(&["pods"])),
        ("pods without a sidecar", needs(&["pods", "namespaces"])),
        ("ports of Services", needs(&["pods", "services"])),
    ];
    let findings: Vec<&str> =
        findings.iter().filter(|(_, is_skipped)| *is_skipped).map(|(name, _)| *name).collect();
    Some(finding.warning(
        format!("skipped: {}", findings.join(", ")),
        format!("you do not have permission to list {} in all namespaces", kinds.join(", ")),
        "to run these checks, ask for a ClusterRoleBinding to the ClusterRole view",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::CheckState;

    #[test]
    fn missing_permissions_are_reported_with_the_skipped_checks() {
        let kubectl = Kubectl { context: "phx", namespace: "causeway-system" };
        let forbidden = |kind: &'static str| {
            let printed = format!(
                "{kind} is forbidden: User \"ana\" cannot list \
                 resource \"{kind}\" in API group \"\" at the cluster scope"
            );
            (kind, KubeError::refused("Forbidden", &printed))
        };
        let all = skipped_checks(
            kubectl,
            &[forbidden("pods"), forbidden("services"), forbidden("namespaces")],
        );
        let all = all.unwrap();
        assert_eq!(all.state, CheckState::Warning, "the Roles of the chart allow no more");
        assert_eq!(all.seen, "skipped: sidecars, pods without a sidecar, ports of Services");
        assert_eq!(
            all.cause.as_deref(),
            Some("you do not have permission to list pods, services, namespaces in all namespaces")
        );
        let some = skipped_checks(kubectl, &[forbidden("namespaces")]).unwrap();
        assert_eq!(some.seen, "skipped: pods without a sidecar");
        assert!(skipped_checks(kubectl, &[]).is_none());
        let away =
            KubeError::Unreachable("Unable to connect to the server: i/o timeout".to_owned());
        let failed = skipped_checks(kubectl, &[forbidden("services"), ("pods", away)]).unwrap();
        assert_eq!((failed.state.as_str(), failed.fix.is_some()), ("failed", true));
    }
}
