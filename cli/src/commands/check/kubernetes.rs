//! What Kubernetes says of an installation, and of the pods that have sidecars or should have one.

mod container;
mod dry_run;
mod installation;
mod missing_sidecars;
mod ports;
mod remedy;
mod sidecars;

use super::finding::CheckBuilder;
use crate::kube::{INSTALLATION_SELECTOR, Kubectl, KubectlError};
use causeway_gateway::admin::api::CheckResult;
use serde_json::Value;
use time::OffsetDateTime;

/// The label by which pods and namespaces ask for a sidecar, or for none.
const INJECT_LABEL: &str = "causeway.mesh/inject";
/// The label of pods that have one.
const SIDECAR_LABEL: &str = "causeway.mesh/sidecar";
/// How many results a finding has at most.
const MAX_RESULTS: usize = 5;

/// Looks at the installation, and at all pods that the user may see.
pub(super) fn check(context: &str, namespace: &str) -> Vec<CheckResult> {
    let kubectl = Kubectl { context, namespace };
    let own = CheckBuilder::new("pods of Causeway");
    let mut checks = match kubectl.list(&["pods", INSTALLATION_SELECTOR]).objects() {
        Ok(pods) => vec![installation::check(own, &pods, kubectl)],
        Err(error) => {
            let what = format!("the pods in namespace {namespace} cannot be listed");
            // nor can anything else
            return vec![own.failed_with(&kubectl.explain(&error, what).into())];
        }
    };
    let (objects, failures) = ListedObjects::list(kubectl);
    if let Some(pods) = &objects.pods {
        checks.extend(sidecars::check(kubectl, pods, OffsetDateTime::now_utc()));
        if let Some(namespaces) = &objects.namespaces {
            checks.extend(missing_sidecars::check(kubectl, pods, namespaces, objects.webhooks.as_deref()));
        }
        if let Some(services) = &objects.services {
            checks.extend(ports::check(services, pods));
        }
    }
    checks.extend(skipped_checks(kubectl, &failures));
    checks
}

/// Objects of the whole Kubernetes cluster; `None` where they could not be listed.
struct ListedObjects {
    /// Pods that have not ended.
    pods: Option<Vec<Value>>,
    services: Option<Vec<Value>>,
    /// Those whose new pods get a sidecar.
    namespaces: Option<Vec<Value>>,
    /// The configurations of webhooks that add sidecars.
    webhooks: Option<Vec<Value>>,
}

/// What could not be listed, and why.
type ListingFailure = (&'static str, KubectlError);

impl ListedObjects {
    fn list(kubectl: Kubectl<'_>) -> (Self, Vec<ListingFailure>) {
        const ALL: &str = "--all-namespaces";
        let enabled = format!("--selector={INJECT_LABEL}=enabled");
        let pods =
            kubectl.list(&["pods", ALL, "--field-selector=status.phase!=Succeeded,status.phase!=Failed"]);
        let services = kubectl.list(&["services", ALL]);
        // managed fields say since when a namespace has its label
        let namespaces = kubectl.list(&["namespaces", &enabled, "--show-managed-fields"]);
        let webhooks = kubectl.list(&["mutatingwebhookconfigurations", INSTALLATION_SELECTOR]);
        let mut failures = Vec::new();
        let mut taken = |kind, listed: Result<Vec<Value>, KubectlError>| {
            listed.map_err(|error| failures.push((kind, error))).ok()
        };
        let objects = Self {
            pods: taken("pods", pods.objects()),
            services: taken("services", services.objects()),
            namespaces: taken("namespaces", namespaces.objects()),
            // it only adds to what is said
            webhooks: webhooks.objects().ok(),
        };
        (objects, failures)
    }
}

/// What was not looked at, and which permission that takes.
fn skipped_checks(kubectl: Kubectl<'_>, failures: &[ListingFailure]) -> Option<CheckResult> {
    let finding = CheckBuilder::new("all namespaces");
    let (kind, error) = failures.iter().find(|(_, error)| !error.is_forbidden()).or(failures.first())?;
    if !error.is_forbidden() {
        let what = format!("the {kind} of all namespaces cannot be listed");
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
        format!("not looked at: {}", findings.join(", ")),
        format!("you may not list the {} of all namespaces", kinds.join(", ")),
        "to see them, too, have the ClusterRole view bound to you by a ClusterRoleBinding",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_may_not_see_all_namespaces_is_told_what_is_left_out() {
        let kubectl = Kubectl { context: "phx", namespace: "causeway-system" };
        let forbidden = |kind: &'static str| {
            let said = format!(
                "Error from server (Forbidden): {kind} is forbidden: User \"ana\" cannot list resource \
                 \"{kind}\" in API group \"\" at the cluster scope"
            );
            (kind, KubectlError::Failed(said))
        };
        let all =
            skipped_checks(kubectl, &[forbidden("pods"), forbidden("services"), forbidden("namespaces")]);
        let all = all.unwrap();
        assert_eq!(all.state, "warning", "the Roles of the chart allow no more");
        assert_eq!(all.seen, "not looked at: sidecars, pods without a sidecar, ports of Services");
        assert_eq!(
            all.cause.as_deref(),
            Some("you may not list the pods, services, namespaces of all namespaces")
        );
        let some = skipped_checks(kubectl, &[forbidden("namespaces")]).unwrap();
        assert_eq!(some.seen, "not looked at: pods without a sidecar");
        assert!(skipped_checks(kubectl, &[]).is_none());
        let away = KubectlError::Failed("Unable to connect to the server: i/o timeout".to_owned());
        let failed = skipped_checks(kubectl, &[forbidden("services"), ("pods", away)]).unwrap();
        assert_eq!((failed.state.as_str(), failed.fix.is_some()), ("failed", true));
    }
}
