//! Builds the sidecar's containers and volumes and adds them to a pod.

mod owner;

pub(crate) use owner::PodOwner;

use crate::annotations::PodAnnotations;
use crate::capture::{capture_flags, redirected_ports};
use crate::config::SECRETS_DIR;
use crate::namespace::NamespaceSettings;
use crate::pod_manifest::PodManifest;
use crate::probes::rewrite_probes;
use crate::{
    CaptureInstaller, Error, GatewayPlatform, INJECT, InjectionSettings, LayeredConfig, PinSource,
    SIDECAR as LABEL, ServiceManifest, SkipReason, TELEMETRY_PORT,
};
use serde_json::{Map, Value, json};

/// Name of the sidecar container.
/// The name of the sidecar's container.
pub const SIDECAR_CONTAINER: &str = "causeway";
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
    let owner = PodOwner::of_pod(&PodManifest::read(pod));
    add(pod, namespace, &owner, &[], settings)
}

/// Adds the sidecar to `pod`, an object with `metadata` and `spec` in `namespace`.
pub(crate) fn add(
    pod: &mut Value,
    namespace: &str,
    owner: &PodOwner,
    services: &[ServiceManifest],
    settings: &InjectionSettings,
) -> PodInjectionResult {
    let manifest = PodManifest::read(pod);
    let switches = [manifest.labels.get(INJECT), manifest.annotations.get(INJECT)];
    if switches.into_iter().flatten().any(|value| value == "disabled") {
        return Ok(Err(SkipReason::Disabled));
    }
    let options = PodAnnotations::read(&manifest.annotations)?;
    if !manifest.has_spec {
        return Err(Error::Malformed("spec"));
    }
    if manifest.uses_host_network {
        return Ok(Err(SkipReason::HostNetwork));
    }
    let first = manifest.containers.first().and_then(|container| container.name.clone());
    let first = first.ok_or(Error::Malformed("spec.containers"))?;
    let of_namespace = settings.namespaces.get(namespace).cloned().unwrap_or_default();
    if manifest.all_containers().any(|container| container.is_named(SIDECAR_CONTAINER)) {
        let sidecar = sidecar_index(&manifest);
        let is_corrected =
            sidecar.is_some_and(|at| owner.correct(&mut pod["spec"]["initContainers"][at]));
        // Another webhook may have added containers since.
        let is_changed = route_probes(pod, &of_namespace) || is_corrected;
        return Ok(if is_changed { Ok(()) } else { Err(SkipReason::Present) });
    }
    let user = of_namespace.sidecar_user()?;
    check_users(&manifest, user)?;

    let serve = services.iter().flat_map(|service| service.served(namespace, &manifest));
    let inherited = of_namespace.apply_to(&settings.config, namespace)?;
    let config = options.apply_to(inherited, serve.collect())?;
    let capture = capture_flags(&options, &config, user, settings);
    let args = sidecar_args(&capture, &config, settings);
    let mut sidecar = sidecar_container(&args, &options, user, settings);
    owner.apply_to(&mut sidecar);
    let secrets = mount_secrets(&mut sidecar, &config);
    let is_privileged = settings.capture == CaptureInstaller::Privileged;
    let installer = is_privileged.then(|| init_container(capture, settings));
    let init = pod["spec"]["initContainers"].as_array().cloned().unwrap_or_default();
    let all: Vec<Value> = installer.into_iter().chain([sidecar]).chain(init).collect();

    crate::unset_fields::remove_null_collections(pod);
    let spec =
        pod.get_mut("spec").and_then(Value::as_object_mut).ok_or(Error::Malformed("spec"))?;
    spec.insert("initContainers".to_owned(), all.into());
    let volumes = spec.entry("volumes").or_insert_with(|| json!([]));
    volumes
        .as_array_mut()
        .ok_or(Error::Malformed("spec.volumes"))?
        .extend(sidecar_volumes(settings).into_iter().chain(secrets));
    if !settings.pull_secrets.is_empty() {
        let secrets = spec.entry("imagePullSecrets").or_insert_with(|| json!([]));
        let secrets = secrets.as_array_mut().ok_or(Error::Malformed("spec.imagePullSecrets"))?;
        for secret in settings.pull_secrets.iter().map(|name| json!({ "name": name })) {
            if !secrets.contains(&secret) {
                secrets.push(secret);
            }
        }
    }
    route_probes(pod, &of_namespace);
    mark_injected(pod, first).map(Ok)
}

/// Labels the pod, and keeps `first` its default container.
fn mark_injected(pod: &mut Value, first: String) -> Result<(), Error> {
    let metadata = object(pod, "metadata")?;
    let annotations = metadata.entry("annotations").or_insert_with(|| json!({}));
    let annotations =
        annotations.as_object_mut().ok_or(Error::Malformed("metadata.annotations"))?;
    annotations.entry(DEFAULT_CONTAINER).or_insert_with(|| first.into());
    let labels = metadata.entry("labels").or_insert_with(|| json!({}));
    let labels = labels.as_object_mut().ok_or(Error::Malformed("metadata.labels"))?;
    labels.insert(LABEL.to_owned(), "true".into());
    Ok(())
}

fn object<'a>(
    value: &'a mut Value,
    key: &'static str,
) -> Result<&'a mut Map<String, Value>, Error> {
    let all = value.as_object_mut().ok_or(Error::Malformed("the pod"))?;
    all.entry(key).or_insert_with(|| json!({})).as_object_mut().ok_or(Error::Malformed(key))
}

/// The position of the sidecar among the init containers.
fn sidecar_index(pod: &PodManifest) -> Option<usize> {
    pod.init_containers.iter().position(|container| container.is_named(SIDECAR_CONTAINER))
}

/// Rejects containers that run as the sidecar's user, since their traffic would bypass it.
fn check_users(pod: &PodManifest, user: u32) -> Result<(), Error> {
    match pod.all_containers().find(|container| container.user.or(pod.user) == Some(user.into())) {
        Some(found) => Err(Error::User { container: found.name.clone().unwrap_or_default(), user }),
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
fn unprivileged(user: u32) -> Value {
    json!({
        "runAsUser": user,
        "runAsGroup": user,
        "runAsNonRoot": true,
        "allowPrivilegeEscalation": false,
        "readOnlyRootFilesystem": true,
        "capabilities": { "drop": ["ALL"] },
        "seccompProfile": { "type": "RuntimeDefault" },
    })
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

/// An environment variable with the node's address.
fn host_ip() -> Value {
    json!({ "name": "HOST_IP", "valueFrom": { "fieldRef": { "fieldPath": "status.hostIP" } } })
}

/// The arguments of the sidecar container. `capture` has the flags for its rules.
fn sidecar_args(
    capture: &[String],
    config: &LayeredConfig,
    settings: &InjectionSettings,
) -> Vec<String> {
    let mut args: Vec<String> = vec!["sidecar".into()];
    if let CaptureInstaller::Agent(port) = settings.capture {
        // Avoid a separate init container: each one delays the pod's start by about a second.
        args.push("init".into());
        args.extend_from_slice(capture);
        args.extend([format!("--agent=$(HOST_IP):{port}"), "--".into()]);
    }
    args.extend([
        "--join-with=kubernetes".into(),
        "--state-dir=/var/lib/causeway".into(),
        "--capture=redirect".into(),
        // UDP capture needs a privilege that the sidecar lacks.
        "--capture-udp=false".into(),
        "--instance=$(POD_UID)".into(),
        format!("--telemetry=[::]:{TELEMETRY_PORT}"),
    ]);
    if !config.has("dns-kubernetes") {
        args.push(format!("--dns-kubernetes={}", settings.domain));
    }
    args.extend(config.flags());
    match settings.platform {
        GatewayPlatform::Hosts => {}
        GatewayPlatform::Chart => args.push("--addresses=registry".into()),
        // Its capture rules alone pass or refuse plaintext.
        GatewayPlatform::EarlierChart => args.retain(|arg| {
            !matches!(arg.strip_prefix("--inbound.plaintext="), Some("dry-run" | "refuse"))
        }),
    }
    args
}

/// Mounts the Secrets that `config` refers to in the `sidecar`, and returns their volumes.
fn mount_secrets(sidecar: &mut Value, config: &LayeredConfig) -> Vec<Value> {
    let Some(mounts) = sidecar["volumeMounts"].as_array_mut() else { return Vec::new() };
    let mount = |(index, secret)| {
        let name = format!("causeway-secret-{index}");
        let path = format!("{SECRETS_DIR}/{secret}");
        mounts.push(json!({ "name": name, "mountPath": path, "readOnly": true }));
        json!({ "name": name, "secret": { "secretName": secret } })
    };
    config.secrets().into_iter().enumerate().map(mount).collect()
}

/// Hands the probes of captured ports to the sidecar in `pod`. Returns whether there were any.
fn route_probes(pod: &mut Value, namespace: &NamespaceSettings) -> bool {
    let manifest = PodManifest::read(pod);
    let Some(sidecar) = sidecar_index(&manifest) else { return false };
    let init = manifest.init_containers.iter();
    let own = init.filter(|one| one.is_named(SIDECAR_CONTAINER) || one.is_named(INIT_CONTAINER));
    let args: Vec<&str> = own.flat_map(|one| &one.args).map(String::as_str).collect();
    let captured = redirected_ports(&args);
    let routed = args.iter().filter(|arg| arg.starts_with("--inbound.probes=")).count();
    let sources = args.iter().filter(|arg| arg.starts_with("--probe-from="));
    let sources: Vec<String> = sources.map(|arg| (*arg).to_owned()).collect();
    let is_captured = |port| captured.iter().any(|ports| ports.contains(&port));
    let spec = &mut pod["spec"];
    let mut flags = rewrite_probes(spec, TELEMETRY_PORT, routed, is_captured);
    if !flags.is_empty() && namespace.is_on_openshift() {
        // OVN-Kubernetes gives the node the second address of its pods' subnet
        flags.push("--probe-from=gateway+1".to_owned());
    }
    flags.retain(|flag| !sources.contains(flag));
    let args = spec["initContainers"][sidecar].get_mut("args");
    if let Some(args) = args.and_then(Value::as_array_mut) {
        args.extend(flags.iter().cloned().map(Value::from));
    }
    !flags.is_empty()
}

/// Builds a native sidecar. It starts before the other init containers, which may call services,
/// and stops after the application, including in Jobs.
fn sidecar_container(
    args: &[String],
    options: &PodAnnotations,
    user: u32,
    settings: &InjectionSettings,
) -> Value {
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
            "timeoutSeconds": 5,
            "failureThreshold": 1,
        },
        "resources": options.resources(settings),
        "securityContext": unprivileged(user),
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
mod tests;
