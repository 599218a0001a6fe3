use super::*;
use serde_json::{Value, json};

const PEM: &str = "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----";

fn attestor(allow: &Value) -> Attestor {
    let kubernetes = json!({ "issuer": "https://k8s.example", "jwks": { "keys": [] } });
    let spec = match allow {
        Value::Null => json!({ "kubernetes": kubernetes }),
        allow => json!({ "kubernetes": kubernetes, "allow": allow }),
    };
    serde_json::from_value(spec).unwrap()
}

/// Whether `shop/web` may join, serve `web.shop`, serve `pay.shop` and serve `web.bank`.
fn web(attestor: &Attestor) -> [bool; 4] {
    let shop = "shop".parse().unwrap();
    let web = "web".parse().unwrap();
    let serves = |service: &str| attestor.may_serve(&shop, &web, &service.parse().unwrap());
    [attestor.admits(&shop, &web), serves("web.shop"), serves("pay.shop"), serves("web.bank")]
}

#[test]
fn a_workload_may_serve_its_namespace_or_the_listed_services() {
    for (allow, expected) in [
        (json!(null), [true, true, true, false]),
        (json!([{ "namespace": "shop" }]), [true, true, true, false]),
        (json!([{ "namespace": "bank" }]), [false; 4]),
        (json!([{ "namespace": "shop", "serviceAccount": "pay" }]), [false; 4]),
        (json!([{ "namespace": "shop", "services": [] }]), [true, false, false, false]),
        (
            json!([
                { "namespace": "shop", "serviceAccount": "web", "services": ["web.shop"] },
                { "namespace": "shop", "services": ["web.bank"] }
            ]),
            [true, true, false, true],
        ),
    ] {
        assert_eq!(web(&attestor(&allow)), expected, "{allow}");
    }
}

#[test]
fn keys_may_be_written_as_text() {
    let spec = |jwks: Value| json!({ "kubernetes": { "issuer": "x", "jwks": jwks } });
    let read = |jwks: Value| serde_json::from_value::<Attestor>(spec(jwks));
    assert_eq!(read(json!("{ \"keys\": [] }\n")).unwrap(), read(json!({ "keys": [] })).unwrap());
    for bad in [json!("keys"), json!({ "key": [] }), json!([]), json!({ "keys": 1 })] {
        assert!(read(bad).unwrap_err().to_string().contains("kubectl get --raw"));
    }
    let long = json!({ "keys": ["x".repeat(Attestor::MAX_SIZE)] });
    assert!(read(long).unwrap_err().to_string().contains("65536"));
}

#[test]
fn omitted_fields_have_their_defaults() {
    let allow = |term: &str| json!([{ term: "a", "identity": "shop/web" }]);
    for (spec, issuer, audience) in [
        (
            json!({ "kubernetes": { "issuer": "https://k8s.example" } }),
            "https://k8s.example",
            "causeway",
        ),
        (
            json!({ "gcp": {}, "allow": allow("project") }),
            "https://accounts.google.com",
            "causeway",
        ),
        (
            json!({
                "azure": { "issuer": "https://sts.windows.net/t/" }, "allow": allow("subscription")
            }),
            "https://sts.windows.net/t/",
            "api://causeway",
        ),
    ] {
        let read: Attestor = serde_json::from_value(spec).unwrap();
        let found = read.platform.issuer().unwrap();
        assert_eq!((found.issuer.as_str(), found.audience.as_str()), (issuer, audience));
        let shown = serde_json::to_value(&read).unwrap();
        assert_eq!(serde_json::from_value::<Attestor>(shown).unwrap(), read);
    }
    for bad in ["", "a b", "ä"] {
        assert!(bad.parse::<ClaimValue>().is_err(), "{bad}");
    }
}

fn oci(allow: &Value) -> Result<Attestor, String> {
    let spec = json!({ "oci": { "certificateAuthority": PEM }, "allow": allow });
    serde_json::from_value(spec).map_err(|error| error.to_string())
}

#[test]
fn instances_are_selected_by_their_cloud_attributes() {
    let document = oci(&json!([
        { "tenancy": "t", "compartment": "c", "identity": "shop/web", "services": ["web.shop"] },
        { "tenancy": "t", "instance": "I", "identity": "shop/pay" },
    ]))
    .unwrap();
    let named = |tenancy: &str, compartment: &str, instance: &str| {
        let terms = [("tenancy", tenancy), ("compartment", compartment), ("instance", instance)];
        let terms: InstanceAttributes = terms.map(|(name, value)| (name, value.to_owned())).into();
        let found = document
            .instance_admissions(&terms)
            .map(|found| found.service_account.clone().unwrap());
        found.map(|account| account.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(named("t", "c", "i"), ["web", "pay"]);
    assert_eq!(named("t", "d", "i"), ["pay"]);
    assert!(named("t", "d", "j").is_empty() && named("u", "c", "i").is_empty());
    // An attribute that the platform does not report never matches.
    assert_eq!(document.instance_admissions(&vec![("tenancy", "t".to_owned())]).count(), 0);
    assert_eq!(attestor(&Value::Null).instance_admissions(&Vec::new()).count(), 0);
    assert_eq!(
        attestor(&json!([{ "namespace": "shop" }])).instance_admissions(&Vec::new()).count(),
        0
    );
}

#[test]
fn selectors_that_are_empty_or_admit_other_tenants_are_refused() {
    for (allow, part) in [
        (json!(null), "allow is required: list which oci instances may join"),
        (json!([{ "compartment": "c", "identity": "shop/web" }]), "allow[0] needs tenancy"),
        (
            json!([{ "tenancy": "t", "region": "r", "identity": "shop/web" }]),
            "tenancy, compartment, instance",
        ),
        (json!([{ "tenancy": "t" }]), "missing field `identity`"),
        (json!([{ "tenancy": "t", "identity": "web" }]), "NAMESPACE/ACCOUNT"),
        (json!([{ "identity": "shop/web" }]), "select the instances"),
        (
            json!([{ "tenancy": "t", "namespace": "shop", "identity": "shop/web" }]),
            "namespace is only for Kuber",
        ),
        (json!([{ "namespace": "shop" }]), "allow[0] needs tenancy"),
        (json!([{ "tenancy": "", "identity": "shop/web" }]), "1 to 512 ASCII characters"),
    ] {
        let error = oci(&allow).unwrap_err();
        assert!(error.contains(part), "{allow}: {error}");
    }
    for (spec, part) in [
        (json!({}), "exactly one platform"),
        (json!({ "gcp": {}, "azure": { "issuer": "https://a" } }), "exactly one platform"),
        (json!({ "kubernetes": {} }), "missing field `issuer`"),
        (json!({ "azure": {} }), "missing field `issuer`"),
        (
            json!({
                "kubernetes": { "issuer": "https://a" },
                "allow": [{ "project": "p", "identity": "a/b" }]
            }),
            "kubernetes only supports: namespace, serviceAccount",
        ),
    ] {
        let error = serde_json::from_value::<Attestor>(spec.clone()).unwrap_err().to_string();
        assert!(error.contains(part), "{spec}: {error}");
    }
}

/// Parses a stored attestor like older releases, which support only Kubernetes with inline keys.
fn earlier(stored: &Value) -> Attestor {
    let names: Vec<&String> = stored["kubernetes"].as_object().unwrap().keys().collect();
    assert!(
        names.iter().all(|name| ["audience", "issuer", "jwks"].contains(&name.as_str())),
        "{stored}"
    );
    assert_eq!(stored["kubernetes"]["jwks"]["keys"], json!([]));
    serde_json::from_value(stored.clone()).unwrap()
}

#[test]
fn older_releases_read_a_keyless_attestor_with_the_same_rules() {
    let uri =
        json!({ "issuer": "https://a", "jwksUri": "https://a/keys", "certificateAuthority": PEM });
    let instances = |term: &str| {
        json!([
            { term: "x", "identity": "shop/web", "services": ["web.shop", "web.bank"] },
            { term: "x", "instance": "i", "identity": "ops/web" }
        ])
    };
    for spec in [
        json!({ "kubernetes": uri }),
        json!({ "kubernetes": { "issuer": "https://a" } }),
        json!({ "oci": { "certificateAuthority": PEM }, "allow": instances("tenancy") }),
        json!({ "aws": { "certificates": PEM, "maxAge": "1h" }, "allow": instances("account") }),
        json!({ "gcp": {}, "allow": instances("project") }),
        json!({ "azure": { "issuer": "https://a" }, "allow": instances("subscription") }),
    ] {
        let read: Attestor = serde_json::from_value(spec).unwrap();
        let document = serde_json::to_value(&read).unwrap();
        let stored = stored::to_stored(document.clone(), &read);
        assert_eq!(web(&earlier(&stored)), web(&read), "{stored}");
        assert_eq!(stored::from_stored(stored), document);
    }
}
