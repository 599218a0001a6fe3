//! Tests of the injected containers.

mod locks;

use super::*;

fn add_to(mut pod: Value) -> (PodInjectionResult, Value) {
    let settings = InjectionSettings { image: "causeway:1".into(), ..InjectionSettings::default() };
    (inject_pod(&mut pod, "shop", &settings), pod)
}

fn pod(spec: &Value) -> Value {
    let mut pod = json!({ "spec": { "containers": [{ "name": "app", "image": "app:1" }] } });
    pod["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    pod
}

#[test]
fn the_sidecar_starts_before_the_other_init_containers_and_nothing_else_changes() {
    let given =
        pod(&json!({ "initContainers": [{ "name": "migrate" }], "volumes": [{ "name": "data" }] }));
    let (outcome, pod) = add_to(given.clone());
    assert_eq!(outcome, Ok(Ok(())));
    let names: Vec<&str> = pod["spec"]["initContainers"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["name"].as_str().unwrap())
        .collect();
    assert_eq!(names, [INIT_CONTAINER, SIDECAR_CONTAINER, "migrate"]);
    assert_eq!(pod["spec"]["initContainers"][1]["restartPolicy"], "Always");
    assert_eq!(pod["spec"]["containers"], given["spec"]["containers"]);
    assert_eq!(pod["spec"]["volumes"][0], json!({ "name": "data" }));
    assert_eq!(pod["metadata"]["annotations"][DEFAULT_CONTAINER], "app");
    assert_eq!(add_to(pod).0, Ok(Err(SkipReason::Present)), "it is not added twice");
}

#[test]
fn unsuitable_pods_are_skipped_or_refused() {
    assert_eq!(add_to(pod(&json!({ "hostNetwork": true }))).0, Ok(Err(SkipReason::HostNetwork)));
    let mut disabled = pod(&json!({}));
    disabled["metadata"] = json!({ "labels": { INJECT: "disabled" } });
    assert_eq!(add_to(disabled).0, Ok(Err(SkipReason::Disabled)));
    let user = json!({ "securityContext": { "runAsUser": 1337 } });
    assert!(
        add_to(pod(&user)).0.unwrap_err().to_string().contains("container app runs as user 1337")
    );
    assert_eq!(add_to(json!({})).0, Err(Error::Malformed("spec")));
    assert_eq!(add_to(json!({ "spec": {} })).0, Err(Error::Malformed("spec.containers")));
}

#[test]
fn with_a_node_agent_the_sidecar_needs_no_privileges() {
    let settings = InjectionSettings {
        capture: CaptureInstaller::Agent(7449),
        ..InjectionSettings::default()
    };
    let mut pod = pod(&json!({}));
    inject_pod(&mut pod, "shop", &settings).unwrap().unwrap();
    let sidecar_container = &pod["spec"]["initContainers"][0];
    assert_eq!(sidecar_container["name"], SIDECAR_CONTAINER);
    let args = sidecar_container["args"].as_array().unwrap();
    let place = args.iter().position(|arg| arg == "--").unwrap();
    assert_eq!((&args[1], &args[place - 1]), (&json!("init"), &json!("--agent=$(HOST_IP):7449")));
    assert_eq!(args[place + 1], "--join-with=kubernetes");
    assert_eq!(sidecar_container["securityContext"]["runAsNonRoot"], true);
}

#[test]
fn a_sidecar_is_dual_stack_and_gets_the_service_ips() {
    let service_ips = ["10.96.3.4", "fd00:10:96::7"].map(|ip| ip.parse().unwrap()).to_vec();
    let mut pod = pod(&json!({}));
    inject_pod(
        &mut pod,
        "shop",
        &InjectionSettings { service_ips, ..InjectionSettings::default() },
    )
    .unwrap()
    .unwrap();
    let sidecar_container = &pod["spec"]["initContainers"][1];
    let has =
        |list: &str, wanted: Value| sidecar_container[list].as_array().unwrap().contains(&wanted);
    assert!(has("args", json!("--telemetry=[::]:7446")));
    assert!(has(
        "env",
        json!({ "name": "CAUSEWAY_SERVICE_IPS", "value": "10.96.3.4,fd00:10:96::7" })
    ));
}

#[test]
fn annotations_become_arguments() {
    let mut given = pod(&json!({}));
    given["metadata"] = json!({ "annotations": {
            "causeway.mesh/serve": "orders.shop:80/http=8080,dns.shop:53/udp=5353",
            "causeway.mesh/inbound": "refuse",
            "causeway.mesh/exclude-outbound-ports": "5432",
            "causeway.mesh/memory-limit": "128Mi",
        } });
    let pod = add_to(given).1;
    let args = |at: usize| pod["spec"]["initContainers"][at]["args"].to_string();
    for part in [
        "--exclude-port=5432",
        "--served-port=1-7445,7447-65535",
        "--served-port=5353/udp",
        "--inbound=redirect",
        "--capture-udp=false",
    ] {
        assert!(args(0).contains(part), "{part}: {}", args(0));
    }
    assert!(args(1).contains("--serve=orders.shop:80/http=127.0.0.1:8080"), "{}", args(1));
    assert_eq!(pod["spec"]["initContainers"][1]["resources"]["limits"]["memory"], "128Mi");
}

fn args_of(pod: &Value, container: usize) -> String {
    pod["spec"]["initContainers"][container]["args"].to_string()
}

fn probed(port: u16) -> Value {
    json!({ "name": format!("app-{port}"), "livenessProbe": { "tcpSocket": { "port": port } } })
}

#[test]
fn probes_of_captured_ports_go_through_the_sidecar_even_if_added_later() {
    let settings = InjectionSettings { open_ports: vec![9443], ..InjectionSettings::default() };
    let mut pod = pod(&json!({ "containers": [probed(80), probed(9100), probed(9443)] }));
    pod["metadata"] = json!({ "annotations": { "causeway.mesh/exclude-inbound-ports": "9100" } });
    inject_pod(&mut pod, "shop", &settings).unwrap().unwrap();
    assert!(args_of(&pod, 0).contains("=1-7445,7447-9099,9101-9442,9444-65535"));
    pod["spec"]["containers"].as_array_mut().unwrap().push(probed(81));
    inject_pod(&mut pod, "shop", &settings).unwrap().unwrap();
    let path =
        |at: usize| pod["spec"]["containers"][at]["livenessProbe"]["httpGet"]["path"].as_str();
    assert_eq!([0, 1, 2, 3].map(path), [Some("/probe/0"), None, None, Some("/probe/1")]);
    assert!(args_of(&pod, 1).ends_with(r#"$(HOST_IP)","--inbound.probes=tcp:81"]"#));
    assert_eq!(inject_pod(&mut pod, "shop", &settings), Ok(Err(SkipReason::Present)));
}

#[test]
fn on_openshift_the_sidecar_has_a_user_of_the_namespace() {
    let metadata = json!({ "annotations": { "openshift.io/sa.scc.uid-range": "5000/1000" } });
    let namespaces = [("shop".to_owned(), crate::NamespaceSettings::read(&metadata))].into();
    let settings = InjectionSettings { namespaces, ..InjectionSettings::default() };
    let [mut first, mut last] =
        [5000, 5999].map(|user| pod(&json!({ "securityContext": { "runAsUser": user } })));
    inject_pod(&mut first, "shop", &settings).unwrap().unwrap();
    assert!(args_of(&first, 0).contains("--uid=5999"));
    assert_eq!(first["spec"]["initContainers"][1]["securityContext"]["runAsUser"], 5999);
    assert!(matches!(inject_pod(&mut last, "shop", &settings), Err(Error::User { .. })));
}

#[test]
fn probes_may_come_from_the_node_also_on_openshift_and_beside_configured_sources() {
    let metadata = json!({ "annotations": { "openshift.io/sa.scc.uid-range": "5000/1000" } });
    let namespaces = [("okd".to_owned(), crate::NamespaceSettings::read(&metadata))].into();
    let settings = InjectionSettings { namespaces, ..InjectionSettings::default() };
    for (namespace, is_openshift) in [("okd", true), ("shop", false)] {
        let mut pod = pod(&json!({ "containers": [probed(80)] }));
        let config = "probe-from = ['169.254.0.0/16']";
        pod["metadata"] = json!({ "annotations": { "causeway.mesh/config": config } });
        inject_pod(&mut pod, namespace, &settings).unwrap().unwrap();
        let sources = ["gateway", "$(HOST_IP)", "169.254.0.0/16", "gateway+1"];
        let has = |source| args_of(&pod, 1).contains(&format!("\"--probe-from={source}\""));
        assert_eq!(sources.map(has), [true, true, true, is_openshift], "{pod}");
    }
}

#[test]
fn a_sidecar_gets_only_the_flags_that_its_installation_supports() {
    for (platform, expected) in [
        (GatewayPlatform::Chart, [true, true, false]),
        (GatewayPlatform::Hosts, [false, true, false]),
        (GatewayPlatform::EarlierChart, [false, false, true]),
    ] {
        let mut pod = pod(&json!({ "containers": [probed(80)] }));
        pod["metadata"] = json!({ "annotations": { "causeway.mesh/inbound": "refuse" } });
        let settings = InjectionSettings { platform, ..InjectionSettings::default() };
        inject_pod(&mut pod, "shop", &settings).unwrap().unwrap();
        let flags = ["--addresses=registry", "--inbound.", "--inbound=refuse"];
        assert_eq!(flags.map(|flag| pod.to_string().contains(flag)), expected, "{pod}");
    }
}

fn owned_by(kind: &str, name: &str, labels: &Value) -> Value {
    let mut pod = pod(&json!({}));
    pod["metadata"] = json!({ "labels": labels, "ownerReferences": [
        { "kind": "StatefulSet", "name": "not-the-controller" },
        { "kind": kind, "name": name, "controller": true },
    ] });
    pod
}

/// The owner and the version that the kubelet would pass to the sidecar.
fn described(pod: &Value) -> [&str; 2] {
    ["CAUSEWAY_WORKLOAD_OWNER", "CAUSEWAY_WORKLOAD_VERSION"].map(|name| {
        let env = pod["spec"]["initContainers"][1]["env"].as_array().unwrap();
        let Some(variable) = env.iter().rfind(|one| one["name"] == name) else { return "" };
        let path = variable["valueFrom"]["fieldRef"]["fieldPath"].as_str();
        let label =
            path.and_then(|path| path.strip_prefix("metadata.labels['")?.strip_suffix("']"));
        label.map_or(&variable["value"], |key| &pod["metadata"]["labels"][key]).as_str().unwrap()
    })
}

#[test]
fn a_sidecar_learns_its_owner_and_version_without_new_flags() {
    let deployment = json!({ "pod-template-hash": "7d4b9c", "version": "v1" });
    let rollout = json!({ "rollouts-pod-template-hash": "6cb88c", "version": "v1" });
    let chart = json!({ "app.kubernetes.io/version": "16.2", "version": "v1" });
    let none = json!({});
    for (kind, name, labels, expected) in [
        ("ReplicaSet", "orders-primary-7d4b9c", &deployment, ["orders-primary", "v1"]),
        ("ReplicaSet", "orders-6cb88c", &rollout, ["orders", "6cb88c"]),
        ("ReplicaSet", "orders-blue", &none, ["orders-blue", ""]),
        ("StatefulSet", "db-2", &chart, ["db-2", "16.2"]),
        ("DaemonSet", "logs", &none, ["logs", ""]),
        ("Job", "daily-report-29473920", &none, ["daily-report", ""]),
        ("Job", "migrate-x7k2p", &none, ["migrate", ""]),
        ("Job", "migrate-users", &none, ["migrate-users", ""]),
        ("Workflow", "build-1f3a", &none, ["", ""]),
    ] {
        let injected = add_to(owned_by(kind, name, labels)).1;
        assert_eq!(described(&injected), expected, "{kind}/{name}");
        assert_eq!(args_of(&injected, 1), args_of(&add_to(pod(&none)).1, 1));
        assert_eq!(add_to(injected).0, Ok(Err(SkipReason::Present)));
    }
}

#[test]
fn a_copy_of_an_injected_template_gets_its_own_owner() {
    let labels = json!({ "pod-template-hash": "7d4b9c" });
    let mut primary = owned_by("ReplicaSet", "orders-primary-7d4b9c", &labels);
    primary["spec"] = add_to(owned_by("ReplicaSet", "orders-7d4b9c", &labels)).1["spec"].take();
    let (outcome, primary) = add_to(primary);
    assert_eq!((outcome, described(&primary)), (Ok(Ok(())), ["orders-primary", ""]));
}
