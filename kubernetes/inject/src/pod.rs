//! Builds the sidecar's containers and volumes and adds them to a pod.

use crate::annotations::PodAnnotations;
use crate::inbound::closed_ports;
use crate::{
    CaptureInstaller, Error, INJECT, InjectionSettings, PinSource, SIDECAR as LABEL,
    ServiceManifest, SkipReason, TelemetrySetting,
};
use serde_json::{Map, Value, json};

/// The sidecar's user. Its traffic is exempt from capture.
const SIDECAR_UID: u64 = 1337;
/// The sidecar's telemetry port.
const TELEMETRY_PORT: u16 = 7446;
/// Name of the sidecar container.
const SIDECAR_CONTAINER: &str = "causeway";
const INIT_CONTAINER: &str = "causeway-init";
/// Annotation that selects the default container for `kubectl exec` and `kubectl logs`.
const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

/// Whether a pod was injected, skipped or invalid.
pub(crate) type PodInjectionResult = Result<Result<(), SkipReason>, Error>;

/// Adds the sidecar to a pod that is about to be created in `namespace`. The controller assigns its
/// services at run time.
///
/// # Errors
/// Fails if the pod is malformed, has an invalid annotation, or runs as the sidecar's user.
pub fn inject_pod(
    pod: &mut Value,
    namespace: &str,
    settings: &InjectionSettings,
) -> Result<Result<(), SkipReason>, Error> {
    add(pod, namespace, &[], settings)
}

/// Adds the sidecar to `pod`, an object with `metadata` and `spec` in `namespace`.
pub(crate) fn add(
    pod: &mut Value,
    namespace: &str,
    services: &[ServiceManifest],
    settings: &InjectionSettings,
) -> PodInjectionResult {
    let map = |pod: &Value, path| {
        pod.pointer(path).and_then(Value::as_object).cloned().unwrap_or_default()
    };
    let (labels, annotations) = (map(pod, "/metadata/labels"), map(pod, "/metadata/annotations"));
    let is_set_to = |value: &str| {
        [&labels, &annotations].iter().any(|all| all.get(INJECT) == Some(&json!(value)))
    };
    if is_set_to("disabled") {
        return Ok(Err(SkipReason::Disabled));
    }
    let options = PodAnnotations::read(&annotations)?;
    let spec = pod.get("spec").filter(|spec| spec.is_object()).ok_or(Error::Malformed("spec"))?;
    if spec.get("hostNetwork") == Some(&Value::Bool(true)) {
        return Ok(Err(SkipReason::HostNetwork));
    }
    let containers =
        |key: &str| spec.get(key).and_then(Value::as_array).cloned().unwrap_or_default();
    let (init, own) = (containers("initContainers"), containers("containers"));
    let first = own.first().and_then(name).ok_or(Error::Malformed("spec.containers"))?.to_owned();
    if init.iter().chain(&own).any(|container| name(container) == Some(SIDECAR_CONTAINER)) {
        return Ok(Err(SkipReason::Present));
    }
    check_users(spec, init.iter().chain(&own))?;

    let mut serve: Vec<String> =
        services.iter().flat_map(|service| service.served(namespace, &labels, spec)).collect();
    serve.extend(options.serve.iter().cloned());
    serve.sort();
    serve.dedup();
    let mut all = Vec::new();
    if settings.capture == CaptureInstaller::Privileged {
        all.push(init_container(capture_flags(&options, &serve, settings), settings));
    }
    all.push(sidecar_container(&options, &serve, settings));
    all.extend(init);

    let spec =
        pod.get_mut("spec").and_then(Value::as_object_mut).ok_or(Error::Malformed("spec"))?;
    spec.insert("initContainers".to_owned(), all.into());
    let volumes = spec.entry("volumes").or_insert_with(|| json!([]));
    volumes
        .as_array_mut()
        .ok_or(Error::Malformed("spec.volumes"))?
        .extend(sidecar_volumes(settings));
    if !settings.pull_secrets.is_empty() {
        let secrets = spec.entry("imagePullSecrets").or_insert_with(|| json!([]));
        let secrets = secrets.as_array_mut().ok_or(Error::Malformed("spec.imagePullSecrets"))?;
        for secret in settings.pull_secrets.iter().map(|name| json!({ "name": name })) {
            if !secrets.contains(&secret) {
                secrets.push(secret);
            }
        }
    }
    let metadata = object(pod, "metadata")?;
    let annotations = metadata.entry("annotations").or_insert_with(|| json!({}));
    let annotations =
        annotations.as_object_mut().ok_or(Error::Malformed("metadata.annotations"))?;
    annotations.entry(DEFAULT_CONTAINER).or_insert_with(|| first.into());
    let labels = metadata.entry("labels").or_insert_with(|| json!({}));
    let labels = labels.as_object_mut().ok_or(Error::Malformed("metadata.labels"))?;
    labels.insert(LABEL.to_owned(), "true".into());
    Ok(Ok(()))
}

fn object<'a>(
    value: &'a mut Value,
    key: &'static str,
) -> Result<&'a mut Map<String, Value>, Error> {
    let all = value.as_object_mut().ok_or(Error::Malformed("the pod"))?;
    all.entry(key).or_insert_with(|| json!({})).as_object_mut().ok_or(Error::Malformed(key))
}

fn name(container: &Value) -> Option<&str> {
    container.get("name")?.as_str()
}

/// Rejects containers that run as the sidecar's user, since their traffic would bypass it.
fn check_users<'a>(
    spec: &Value,
    mut containers: impl Iterator<Item = &'a Value>,
) -> Result<(), Error> {
    let user = |of: &Value| of.pointer("/securityContext/runAsUser").and_then(Value::as_u64);
    let pod_user = user(spec);
    match containers.find(|container| user(container).or(pod_user) == Some(SIDECAR_UID)) {
        Some(container) => {
            Err(Error::User(format!("container {}", name(container).unwrap_or_default())))
        }
        None => Ok(()),
    }
}

fn set_image(container: &mut Value, settings: &InjectionSettings) {
    container["image"] = settings.image.clone().into();
    if let Some(policy) = &settings.pull_policy {
        container["imagePullPolicy"] = policy.clone().into();
    }
}

/// A security context that every Pod Security level allows.
fn unprivileged() -> Value {
    json!({
        "runAsUser": SIDECAR_UID,
        "runAsGroup": SIDECAR_UID,
        "runAsNonRoot": true,
        "allowPrivilegeEscalation": false,
        "readOnlyRootFilesystem": true,
        "capabilities": { "drop": ["ALL"] },
        "seccompProfile": { "type": "RuntimeDefault" },
    })
}

/// The flags for `causeway sidecar init`.
fn capture_flags(
    options: &PodAnnotations,
    serve: &[String],
    settings: &InjectionSettings,
) -> Vec<String> {
    let mut args = vec!["--capture=redirect".to_owned(), format!("--uid={SIDECAR_UID}")];
    args.extend(options.exclude_ports.iter().map(|ports| format!("--exclude-port={ports}")));
    args.extend(options.exclude_cidrs.iter().map(|network| format!("--exclude-cidr={network}")));
    if options.refuse_inbound {
        let open = settings.open_ports.iter().copied().chain([TELEMETRY_PORT]);
        // The served ports are not known yet, so close all ports.
        let tcp = Some(closed_ports(options, open)).filter(|ports| !ports.is_empty());
        let udp = serve.iter().filter_map(|serve| served_udp_port(serve));
        let closed: Vec<String> =
            tcp.into_iter().chain(udp).map(|ports| format!("--served-port={ports}")).collect();
        if !closed.is_empty() {
            // Kubelet probes come from the node, from either of these addresses.
            args.extend(
                ["--inbound=refuse", "--inbound-from=gateway", "--inbound-from=$(HOST_IP)"]
                    .map(str::to_owned),
            );
            args.extend(closed);
        }
    }
    args
}

/// The init container that installs the capture rules.
fn init_container(flags: Vec<String>, settings: &InjectionSettings) -> Value {
    let args: Vec<String> =
        ["sidecar", "init"].map(str::to_owned).into_iter().chain(flags).collect();
    let mut container = json!({
        "name": INIT_CONTAINER,
        "args": args,
        "env": [host_ip()],
        // Show the cause of a failure in the pod status.
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": {
            "runAsUser": 0,
            "runAsGroup": 0,
            "runAsNonRoot": false,
            "allowPrivilegeEscalation": false,
            "readOnlyRootFilesystem": true,
            "capabilities": { "drop": ["ALL"], "add": ["NET_ADMIN"] },
        },
        "resources": { "requests": { "cpu": settings.cpu, "memory": settings.memory } },
    });
    set_image(&mut container, settings);
    container
}

/// The application port of a `--serve` value, if it is UDP.
fn served_udp_port(serve: &str) -> Option<String> {
    let (service, target) = serve.rsplit_once('=')?;
    let port = target.rsplit(':').next()?;
    service.ends_with("/udp").then(|| format!("{port}/udp"))
}

/// An environment variable with the node's address.
fn host_ip() -> Value {
    json!({ "name": "HOST_IP", "valueFrom": { "fieldRef": { "fieldPath": "status.hostIP" } } })
}

/// Builds a native sidecar. It starts before the other init containers, which may call services,
/// and stops after the application, including in Jobs.
fn sidecar_container(
    options: &PodAnnotations,
    serve: &[String],
    settings: &InjectionSettings,
) -> Value {
    let log = options.log.as_ref().unwrap_or(&settings.log);
    let mut args: Vec<String> = vec!["sidecar".into()];
    if let CaptureInstaller::Agent(port) = settings.capture {
        // Avoid a separate init container: each one delays the pod's start by about a second.
        args.push("init".into());
        args.extend(capture_flags(options, serve, settings));
        args.extend([format!("--agent=$(HOST_IP):{port}"), "--".into()]);
    }
    args.extend([
        "--join-with=kubernetes".into(),
        "--state-dir=/var/lib/causeway".into(),
        "--capture=redirect".into(),
        // UDP capture needs a privilege that the sidecar lacks.
        "--capture-udp=false".into(),
        "--instance=$(POD_UID)".into(),
        format!("--dns-kubernetes={}", settings.domain),
        format!("--telemetry=[::]:{TELEMETRY_PORT}"),
        format!("--log={log}"),
    ]);
    args.extend(TelemetrySetting::flags(&settings.telemetry, &options.telemetry));
    args.extend(options.drain.iter().map(|drain| format!("--drain={drain}")));
    args.extend(serve.iter().map(|serve| format!("--serve={serve}")));
    let pin = match &settings.pin {
        PinSource::ConfigMap(name) => {
            let key = json!({ "configMapKeyRef": { "name": name, "key": "pin" } });
            json!({ "name": "CAUSEWAY_PIN", "valueFrom": key })
        }
        PinSource::Text(text) => json!({ "name": "CAUSEWAY_PIN", "value": text }),
    };
    let mut container = json!({
        "name": SIDECAR_CONTAINER,
        "restartPolicy": "Always",
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "args": args,
        "env": [
            pin,
            { "name": "POD_UID", "valueFrom": { "fieldRef": { "fieldPath": "metadata.uid" } } },
            host_ip(),
        ],
        "ports": [{ "name": "causeway", "containerPort": TELEMETRY_PORT }],
        // The application starts once its traffic is captured. The pod is ready once the sidecar
        // has joined the mesh.
        "lifecycle": { "postStart": { "exec": {
            "command": [
                "/usr/bin/causeway",
                "sidecar",
                "wait", format!("--telemetry=127.0.0.1:{TELEMETRY_PORT}")
            ],
        } } },
        // The probe blocks until the sidecar has joined, instead of waiting a second for the next
        // probe.
        "readinessProbe": {
            "httpGet": { "path": "/ready?within=1s", "port": TELEMETRY_PORT },
            "periodSeconds": 1,
            "timeoutSeconds": 2,
            "failureThreshold": 1,
        },
        "resources": options.resources(settings),
        "securityContext": unprivileged(),
        "volumeMounts": [
            { "name": "causeway-token", "mountPath": "/var/run/secrets/tokens", "readOnly": true },
            { "name": "causeway-state", "mountPath": "/var/lib/causeway" },
        ],
    });
    if let (Some(env), false) = (container["env"].as_array_mut(), settings.service_ips.is_empty()) {
        let ips: Vec<String> = settings.service_ips.iter().map(ToString::to_string).collect();
        env.push(json!({ "name": "CAUSEWAY_SERVICE_IPS", "value": ips.join(",") }));
    }
    set_image(&mut container, settings);
    container
}

fn sidecar_volumes(settings: &InjectionSettings) -> [Value; 2] {
    let token =
        json!({ "path": "causeway", "audience": settings.audience, "expirationSeconds": 3600 });
    [
        json!({
            "name": "causeway-token", "projected": { "sources": [{ "serviceAccountToken": token }] }
        }),
        json!({
            "name": "causeway-state", "emptyDir": { "medium": "Memory", "sizeLimit": "64Mi" }
        }),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add_to(mut pod: Value) -> (PodInjectionResult, Value) {
        let settings =
            InjectionSettings { image: "causeway:1".into(), ..InjectionSettings::default() };
        (add(&mut pod, "shop", &[], &settings), pod)
    }

    fn pod(spec: &Value) -> Value {
        let mut pod = json!({ "spec": { "containers": [{ "name": "app", "image": "app:1" }] } });
        pod["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        pod
    }

    #[test]
    fn the_sidecar_starts_before_the_other_init_containers_and_nothing_else_changes() {
        let given = pod(
            &json!({ "initContainers": [{ "name": "migrate" }], "volumes": [{ "name": "data" }] }),
        );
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
        assert_eq!(
            add_to(pod(&json!({ "hostNetwork": true }))).0,
            Ok(Err(SkipReason::HostNetwork))
        );
        let mut disabled = pod(&json!({}));
        disabled["metadata"] = json!({ "labels": { INJECT: "disabled" } });
        assert_eq!(add_to(disabled).0, Ok(Err(SkipReason::Disabled)));
        let user = json!({ "securityContext": { "runAsUser": SIDECAR_UID } });
        assert!(
            add_to(pod(&user))
                .0
                .unwrap_err()
                .to_string()
                .contains("container app runs as user 1337")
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
        add(&mut pod, "shop", &[], &settings).unwrap().unwrap();
        let sidecar_container = &pod["spec"]["initContainers"][0];
        assert_eq!(sidecar_container["name"], SIDECAR_CONTAINER);
        let args = sidecar_container["args"].as_array().unwrap();
        let place = args.iter().position(|arg| arg == "--").unwrap();
        assert_eq!(
            (&args[1], &args[place - 1]),
            (&json!("init"), &json!("--agent=$(HOST_IP):7449"))
        );
        assert_eq!(args[place + 1], "--join-with=kubernetes");
        assert_eq!(sidecar_container["securityContext"]["runAsNonRoot"], true);
    }

    #[test]
    fn a_sidecar_is_dual_stack_and_gets_the_service_ips() {
        let service_ips = ["10.96.3.4", "fd00:10:96::7"].map(|ip| ip.parse().unwrap()).to_vec();
        let mut pod = pod(&json!({}));
        add(
            &mut pod,
            "shop",
            &[],
            &InjectionSettings { service_ips, ..InjectionSettings::default() },
        )
        .unwrap()
        .unwrap();
        let sidecar_container = &pod["spec"]["initContainers"][1];
        let has = |list: &str, wanted: Value| {
            sidecar_container[list].as_array().unwrap().contains(&wanted)
        };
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
            "--inbound-from=gateway",
        ] {
            assert!(args(0).contains(part), "{part}: {}", args(0));
        }
        assert!(args(1).contains("--serve=orders.shop:80/http=127.0.0.1:8080"), "{}", args(1));
        assert_eq!(pod["spec"]["initContainers"][1]["resources"]["limits"]["memory"], "128Mi");
    }
}
