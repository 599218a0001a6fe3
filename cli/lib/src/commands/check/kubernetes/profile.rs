//! Reports the settings of the production profile that are off, and what that leaves open.

use super::super::finding::{CheckBuilder, abbreviate_list};
use super::ListedObjects;
use crate::commands::inject::installation::parse_arguments;
use crate::kube::object::{arguments, label, name_of, namespace_of, text};
use causeway_api::CheckResult;
use causeway_inject::{GatewayPlatform, LayeredConfig, MeshProfile, SIDECAR, ServiceManifest};
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

const ENABLE: &str = "see who would be refused with `causeway policy report`, then run `helm \
    upgrade` with --reset-then-reuse-values --set profile=production, remove settings that \
    override it, and recreate the pods";

/// Checks the installation with the pods `own`, unless its chart has no profiles.
pub(super) fn check(own: &[Pod], objects: &ListedObjects) -> Vec<CheckResult> {
    let finding = CheckBuilder::new("production profile");
    let mut controllers = own.iter().map(|pod| arguments(pod, "controller"));
    let controller = controllers.find(|arguments| !arguments.is_empty()).unwrap_or_default();
    let mesh = match parse_arguments(&controller) {
        Ok(settings) if settings.platform == GatewayPlatform::Chart => settings.config,
        Ok(_) => return Vec::new(),
        Err(error) => return vec![finding.failed_with(&error)],
    };
    let pods: Vec<&Pod> =
        objects.pods.iter().flatten().filter(|pod| label(pod, SIDECAR) == "true").collect();
    let mut missing = missing_settings(|key| mesh.text(key));
    let mut details = vec![older_pods(&mesh, &pods), shared_ports(objects, &pods)];
    if !controller.contains(&"--network-policies=enforce") {
        missing.push("networkPolicy.mode=enforce".to_owned());
        details.push(network_policies(objects, &pods));
    }
    let mut webhooks = objects.webhooks.iter().flatten().map(|one| one.webhooks.iter().flatten());
    if webhooks.any(|mut hooks| hooks.all(|hook| text(&hook.failure_policy) == "Ignore")) {
        missing.push("injector.failurePolicy=Fail".to_owned());
    }
    let summary = if missing.is_empty() {
        finding.ok("all its settings are on")
    } else {
        let cause = "without the whole profile, calls can get around policies, or pods behave \
            differently in the mesh";
        finding.warning(format!("not set: {}", missing.join(", ")), cause, ENABLE)
    };
    [summary].into_iter().chain(details.into_iter().flatten()).collect()
}

/// The profile's sidecar settings that have a weaker `value`, as `KEY=VALUE`.
fn missing_settings<'a>(value: impl Fn(&str) -> Option<&'a str>) -> Vec<String> {
    let missing = |(key, wanted): &(&str, &str)| {
        let key = format!("inbound.{key}");
        let is_set = value(&key).is_some_and(|value| value == *wanted || value == "refuse");
        (!is_set).then(|| format!("{key}={wanted}"))
    };
    MeshProfile::Production.inbound().iter().filter_map(missing).collect()
}

/// Finds the pods that lack a setting of the mesh. An annotation can change one, but not remove it.
fn older_pods(mesh: &LayeredConfig, pods: &[&Pod]) -> Option<CheckResult> {
    let keys = MeshProfile::Production.inbound().iter().map(|(key, _)| format!("inbound.{key}"));
    let keys: Vec<String> = keys.filter(|key| mesh.text(key).is_some()).collect();
    let older = pods.iter().filter(|pod| keys.iter().any(|key| setting(pod, key).is_none()));
    Some(CheckBuilder::new("pods before the profile").warning(
        format!("created before the current profile: {}", listed(older.copied().map(name))?),
        "a sidecar keeps the release and the settings that its pod was created with",
        "recreate them, for example with `kubectl rollout restart`",
    ))
}

/// Finds the Services that lead to the same port of a pod that applies only one Service's policies.
fn shared_ports(objects: &ListedObjects, pods: &[&Pod]) -> Option<CheckResult> {
    let mut services = BTreeMap::<_, Vec<_>>::new();
    for service in objects.services.iter().flatten() {
        let parsed =
            ServiceManifest::read(&json!(service), "").map(|parsed| (name(service), parsed));
        services.entry(namespace_of(service)).or_default().extend(parsed);
    }
    let mut groups = BTreeSet::new();
    for pod in pods.iter().filter(|pod| setting(pod, "inbound.shared-ports") != Some("enforce")) {
        let manifest = json!(pod);
        let namespace = namespace_of(*pod);
        let mut by_port = BTreeMap::<u16, BTreeSet<&str>>::new();
        for (name, service) in services.get(namespace).into_iter().flatten() {
            for port in service.tcp_targets(&manifest, namespace).into_values() {
                by_port.entry(port).or_default().insert(name);
            }
        }
        groups.extend(by_port.into_values().filter(|names| names.len() > 1));
    }
    let groups = groups.into_iter().map(|names| Vec::from_iter(names).join(" and "));
    Some(CheckBuilder::new("Services that share ports").warning(
        format!("these lead to the same port of a pod: {}", listed(groups)?),
        "a client that one Service's access policy denies can call the other",
        ENABLE,
    ))
}

/// Finds the NetworkPolicies in namespaces with sidecars.
fn network_policies(objects: &ListedObjects, pods: &[&Pod]) -> Option<CheckResult> {
    let meshed: BTreeSet<&str> = pods.iter().copied().map(namespace_of).collect();
    let policies = objects.network_policies.iter().flatten();
    let policies = policies.filter(|policy| meshed.contains(namespace_of(*policy)));
    Some(CheckBuilder::new("NetworkPolicies").warning(
        format!("not applied to calls through the mesh: {}", listed(policies.map(name))?),
        "the network plugin sees only the mesh's own ports, and networkPolicy.mode is dry-run",
        ENABLE,
    ))
}

/// The value of a flag of the pod's sidecar.
fn setting<'a>(pod: &'a Pod, key: &str) -> Option<&'a str> {
    let flag = format!("--{key}=");
    arguments(pod, "causeway").into_iter().find_map(|argument| argument.strip_prefix(&flag))
}

fn name(object: &impl kube::Resource) -> String {
    format!("{}.{}", name_of(object), namespace_of(object))
}

/// The first few `names`, if there are any.
fn listed(names: impl Iterator<Item = String>) -> Option<String> {
    Some(abbreviate_list(&names.collect::<Vec<_>>())).filter(|list| !list.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kube::object::typed;
    use causeway_api::CheckState;

    const DEFAULT: &[&str] = &["--profile=default"];
    const PRODUCTION: &[&str] = &["--profile=production", "--network-policies=enforce"];

    /// The warnings for a `controller` with these arguments, and a pod from an earlier `injector`.
    fn warnings(controller: &[&str], injector: &[&str]) -> Vec<String> {
        let named = |name| json!({ "name": name, "namespace": "shop", "labels": { "app": "db" } });
        let mut pod = json!({ "metadata": named("db-0"), "spec": { "containers": [named("a")] } });
        let settings = parse_arguments(injector).unwrap();
        causeway_inject::inject_pod(&mut pod, "shop", &settings).unwrap().unwrap();
        let service = |name, port: u16| {
            let spec = json!({ "selector": { "app": "db" }, "ports": [{ "port": port }] });
            typed(&json!({ "metadata": named(name), "spec": spec }))
        };
        let elsewhere = json!({ "metadata": { "name": "closed", "namespace": "unmeshed" } });
        let objects = ListedObjects {
            pods: Some(vec![typed(&pod)]),
            services: Some(vec![service("db", 80), service("peers", 80), service("metrics", 90)]),
            namespaces: None,
            webhooks: None,
            network_policies: typed(&json!([{ "metadata": named("closed") }, elsewhere])),
        };
        let own =
            json!({ "spec": { "containers": [{ "name": "controller", "args": controller }] } });
        let found = check(&[typed(&own)], &objects)
            .into_iter()
            .filter(|found| found.state == CheckState::Warning);
        found.map(|found| found.seen).collect()
    }

    #[test]
    fn without_the_profile_the_ways_around_policies_are_named() {
        let found = warnings(DEFAULT, DEFAULT);
        assert!(found[0].starts_with("not set: inbound.plaintext=enforce"), "{found:?}");
        let expected = [
            "these lead to the same port of a pod: db.shop and peers.shop",
            "not applied to calls through the mesh: closed.shop",
        ];
        assert_eq!(found[1..], expected);
    }

    #[test]
    fn with_the_profile_only_older_pods_and_overrides_are_named() {
        assert!(warnings(PRODUCTION, PRODUCTION).is_empty());
        assert_eq!(
            warnings(PRODUCTION, DEFAULT)[0],
            "created before the current profile: db-0.shop"
        );
        let config = "--sidecar-config=inbound = { plaintext = 'refuse', loopback = 'expose' }";
        let changed = [PRODUCTION, &[config]].concat();
        assert_eq!(warnings(&changed, &changed), ["not set: inbound.loopback=hide"]);
    }
}
