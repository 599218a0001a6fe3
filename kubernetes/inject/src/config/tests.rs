//! Tests of sidecar settings, from annotations to the injected pod.

use crate::{CONFIG, InjectionSettings, LayeredConfig, MeshProfile, NamespaceSettings, inject_pod};
use serde_json::{Value, json};

const MESH: &str = "outside = 'refuse'\nredundancy = ['a.shop']\n[limits]\nmax-flows = 1";

/// The spec of a pod with these annotations, in a namespace with the TOML text `namespace`.
fn injected(namespace: &str, annotations: &Value) -> Result<Value, crate::Error> {
    let telemetry = ["otlp-endpoint=https://$(HOST_IP):4318", "trace-sampling=0.5"].into_iter();
    let config = LayeredConfig::for_mesh(MeshProfile::Production, MESH, Some("warn"), telemetry)?;
    let namespace = NamespaceSettings::read(&json!({ "annotations": { CONFIG: namespace } }));
    let namespaces = [("shop".to_owned(), namespace)].into();
    let settings = InjectionSettings { config, namespaces, ..InjectionSettings::default() };
    let mut pod = json!({
        "metadata": { "annotations": annotations }, "spec": { "containers": [{ "name": "app" }] },
    });
    inject_pod(&mut pod, "shop", &settings)?.unwrap();
    Ok(pod["spec"].take())
}

/// Asserts that the sidecar has each of the `expected` flags, and no other value for it.
fn assert_flags(spec: &Value, expected: &[&str]) {
    let args = spec["initContainers"][1]["args"].as_array().unwrap();
    for flag in expected {
        let name = flag.split_inclusive('=').next().unwrap();
        let found = args.iter().filter_map(Value::as_str).filter(|arg| arg.starts_with(name));
        assert_eq!(found.collect::<Vec<_>>(), [*flag]);
    }
}

#[test]
fn each_level_overrides_single_keys_of_the_previous_one() {
    let namespace = "weight = 2\ninbound.loopback = 'expose'\nlimits.max-connections = 20";
    let pod = "weight = 3\nredundancy = ['b.shop']\ntrace-sampling = 0.1\ndns-kubernetes = 'corp'";
    let annotations = json!({ CONFIG: pod, "causeway.mesh/trace-sampling": "1" });
    let expected = [
        "--inbound.plaintext=enforce",
        "--log=warn",
        "--otlp-endpoint=https://$(HOST_IP):4318",
        "--outside=refuse",
        "--limits.max-flows=1",
        "--limits.max-connections=20",
        "--inbound.loopback=expose",
        "--weight=3",
        "--dns-kubernetes=corp",
        "--trace-sampling=1",
        "--config-text=redundancy = [\"b.shop\"]\n",
    ];
    assert_flags(&injected(namespace, &annotations).unwrap(), &expected);
}

#[test]
fn the_inbound_annotation_never_switches_policies_off() {
    for (inherited, annotation, expected) in [
        ("dry-run", "refuse", "refuse"),
        ("dry-run", "pass", "dry-run"),
        ("enforce", "pass", "enforce"),
        ("refuse", "pass", "enforce"),
    ] {
        let namespace = format!("inbound.plaintext = '{inherited}'");
        let spec = injected(&namespace, &json!({ "causeway.mesh/inbound": annotation })).unwrap();
        assert_flags(&spec, &[&format!("--inbound.plaintext={expected}")]);
    }
}

#[test]
fn a_mistake_is_reported_with_its_origin_and_remedy() {
    for (text, expected) in [
        ("weight = 0", "weight = 0: expected an integer from 1 to 1000"),
        ("limits.max-conections = 5", "did you mean \"max-connections\"?"),
        ("limits = 5", "expected a table"),
        ("\noutside = refuse", "line 2: not valid TOML"),
        ("log = 'debgu'", "log = \"debgu\""),
        ("token = 's3cret'", "token: the injector determines"),
        ("otlp-header = { a = 's3cret$$' }", "otlp-header.a: expected no $$"),
        ("otlp-endpoint = 'http://a:s3cret$$@b'", "otlp-endpoint: expected no $$"),
        ("otlp-header = 'a=s3cret$$'", "otlp-header: expected no $$"),
        ("inbound.plaintext = 'ignore'", "exclude-inbound-ports"),
        ("issuer-ca-file = '/ca.pem'", "expected /etc/causeway/secrets/SECRET/KEY"),
        ("otlp-header = 'a=@/etc/causeway/secrets/../b'", "not a file of a Secret"),
        (&"#".repeat(20_000), "20000 bytes"),
        (&format!("a = {}", "[".repeat(10_000)), "not valid TOML"),
    ] {
        let of_pod = injected("", &json!({ CONFIG: text })).unwrap_err().to_string();
        assert!(of_pod.contains(expected) && !of_pod.contains("s3cret"), "{of_pod}");
        let of_namespace = injected(text, &json!({})).unwrap_err().to_string();
        assert_eq!(of_namespace, of_pod.replace(CONFIG, &format!("{CONFIG} of namespace shop")));
    }
}

#[test]
fn shorthands_are_checked_like_their_settings() {
    for (key, value) in [
        ("otlp-endpoint", "collector:4318"),
        ("otlp-endpoint", "http://collector/$(CAUSEWAY_PIN)"),
        ("otlp-interval", "10ms"),
        ("trace-sampling", "5%"),
        ("trace-sampling", "NaN"),
        ("access-log-sampling", "6xx=1"),
        ("report-paths", "no"),
        ("drain", "30"),
        ("drain", "2h"),
        ("log", ""),
    ] {
        let name = format!("causeway.mesh/{key}");
        let error = injected("", &json!({ &name: value })).unwrap_err().to_string();
        assert!(error.contains(&name) && error.contains(value), "{error}");
    }
}

#[test]
fn secrets_are_mounted_and_not_read() {
    let text = "otlp-header = ['authorization=@/etc/causeway/secrets/otlp.v1/token']\n\
        otlp-ca-file = '/etc/causeway/secrets/otlp.v1/ca.crt'";
    let spec = injected(text, &json!({})).unwrap();
    let volumes = &spec["volumes"];
    let mount = &spec["initContainers"][1]["volumeMounts"][2];
    assert_eq!(volumes[2], json!({ "name": mount["name"], "secret": { "secretName": "otlp.v1" } }));
    assert_eq!(mount["mountPath"], "/etc/causeway/secrets/otlp.v1");
    assert!(volumes[3].is_null());
}

#[test]
fn the_rules_and_the_sidecar_get_the_same_virtual_addresses() {
    let spec = injected("vip-range = '250.0.0.0/8'", &json!({})).unwrap();
    assert_flags(&spec, &["--vip-range=250.0.0.0/8"]);
    assert!(spec["initContainers"][0]["args"].to_string().contains("--vip-range=250.0.0.0/8"));
}
