use super::*;
use crate::tests::clouds::{self, Aws, Oci, OciInstance, TENANT, document, units};
use crate::tests::kubernetes::Kubernetes;
use causeway_gateway_state::attestor_cache::parse_inline_keys;
use causeway_identity::sign_as_instance;
use causeway_jwks::parse_certificates;
use causeway_model::PlatformKeys;
use causeway_wire::evidence::{Evidence, SignedEvidence};
use serde_json::json;
use std::time::{Duration, SystemTime};

const NOW: u64 = 1_800_000_000;
const HOUR: u64 = 3600;

fn at(seconds: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
}

/// Loads an attestor from `spec`, as a gateway would.
fn attestor(name: &str, spec: &Value) -> ActiveAttestor {
    let attestor: causeway_model::Attestor = serde_json::from_value(spec.clone()).unwrap();
    let roots = |pem: &causeway_model::PemCertificates| {
        EvidenceVerifier::Certificates(parse_certificates(pem.as_str().as_bytes()).unwrap().into())
    };
    let verifier = match &attestor.platform {
        Platform::Oci(identities) => roots(&identities.certificate_authority),
        Platform::Aws(documents) => roots(&documents.certificates),
        Platform::Kubernetes(issuer) | Platform::Gcp(issuer) | Platform::Azure(issuer) => {
            let PlatformKeys::Inline(keys) = &issuer.keys else { panic!("they are published") };
            EvidenceVerifier::Tokens(
                parse_inline_keys(keys).map(|keys| AttestorIssuer::new(issuer, keys)),
            )
        }
    };
    ActiveAttestor { name: name.parse().unwrap(), attestor: attestor.into(), verifier }
}

/// Returns the identity that `evidence` grants for serving `service`, or the refusal.
fn evaluate(
    attestors: &[ActiveAttestor],
    evidence: &str,
    service: &str,
) -> Result<String, (&'static str, String)> {
    let method = attestors.first().map_or(Attest::OCI, |first| first.attestor.platform.name());
    let shown = InstanceEvidence { method, evidence, challenge: b"challenge", now: NOW };
    let judged = verify(&"iad".parse().unwrap(), attestors, shown, &[service.parse().unwrap()]);
    let (instance, mut candidates) =
        judged.map_err(|refused| (refused.reason.as_str(), refused.message))?;
    let first = candidates.remove(0).into_admission(&"iad.mesh".parse().unwrap(), &instance, &[]);
    Ok(format!("{} is {} by {}", instance.name, first.identity, first.attestor))
}

/// A description of the case, the evidence, the expected reason, and two substrings of the expected
/// message.
struct BadEvidence<'a>(&'a str, String, &'a str, [&'a str; 2]);

/// Asserts that each case is refused with the expected reason and message.
#[track_caller]
fn refused(attestors: &[ActiveAttestor], cases: &[BadEvidence<'_>]) {
    for BadEvidence(what, evidence, reason, parts) in cases {
        let (told, message) = evaluate(attestors, evidence, "web.shop").unwrap_err();
        assert_eq!(told, *reason, "{what}: {message}");
        assert!(parts.iter().all(|part| message.contains(part)), "{what}: {parts:?}: {message}");
        assert!(evidence.len() < 9 || !message.contains(evidence), "{what}: {message}");
    }
}

fn oci_spec(ca: &Oci) -> Value {
    json!({
        "oci": { "certificateAuthority": ca.root() },
        "allow": [
            {
                "tenancy": "t1", "compartment": "c1", "identity": "shop/web",
                "services": ["web.shop"]
            },
            { "tenancy": "t1", "instance": "i9", "identity": "shop/pay" },
        ],
    })
}

fn signed(instance: &OciInstance, key: &str, challenge: &[u8]) -> String {
    let text = format!("{}{}", instance.certificate, instance.intermediate);
    let signature = sign_as_instance(key, challenge).unwrap();
    Evidence::from(&SignedEvidence { text, signature }).0
}

#[test]
fn an_oci_instance_joins_with_its_certificate_and_key() {
    let ca = Oci::new();
    let attestors = [attestor("oci", &oci_spec(&ca))];
    let shown = |units: &[String], from: u64| {
        let instance = ca.instance(units, at(from));
        signed(&instance, &instance.key, b"challenge")
    };
    let web = units("t1", "c1", "i1");
    let expected = "oci instance i1 is spiffe://iad.mesh/ns/shop/sa/web by oci";
    // Up to five minutes of clock skew is tolerated.
    for from in [NOW - HOUR, NOW - 24 * HOUR - 290, NOW + 290] {
        assert_eq!(evaluate(&attestors, &shown(&web, from), "web.shop").unwrap(), expected);
    }
    // The first entry that matches both the instance and the service applies.
    let two = shown(&units("t1", "c1", "i9"), NOW);
    assert!(evaluate(&attestors, &two, "pay.shop").unwrap().contains("/sa/pay"));
    let (reason, message) = evaluate(&attestors, &shown(&web, NOW), "pay.shop").unwrap_err();
    assert!(reason == "service-not-admitted" && message.contains("pay.shop"), "{message}");

    let without = |unit: &str| {
        let units: Vec<String> =
            web.iter().filter(|known| !known.starts_with(unit)).cloned().collect();
        shown(&units, NOW)
    };
    let one = ca.instance(&web, at(NOW));
    let other = ca.instance(&web, at(NOW));
    let good = signed(&one, &one.key, b"challenge");
    let mut changed: SignedEvidence = good.parse().unwrap();
    let mut der = parse_certificates(changed.text.as_bytes()).unwrap();
    let mut leaf = der.remove(0).to_vec();
    let place = leaf.windows(2).position(|pair| pair == b"c1").unwrap();
    leaf[place + 1] = b'2';
    changed.text = format!("{}{}", causeway_identity::certificate_pem(&leaf), one.intermediate);
    let foreign = Oci::new().instance(&web, at(NOW));
    let twice = [web.clone(), vec!["opc-tenant:t2".to_owned()]].concat();
    let resource = [vec!["opc-certtype:resource".to_owned()], web[1..].to_vec()].concat();
    refused(
        &attestors,
        &[
            BadEvidence(
                "a changed certificate",
                Evidence::from(&changed).0,
                "other-issuer",
                ["attestor oci", "roots"],
            ),
            BadEvidence(
                "another CA",
                signed(&foreign, &foreign.key, b"challenge"),
                "other-issuer",
                ["roots", "region"],
            ),
            BadEvidence(
                "a foreign key",
                signed(&one, &other.key, b"challenge"),
                "bad-signature",
                ["key", "connection"],
            ),
            BadEvidence(
                "another connection",
                signed(&one, &one.key, b"x"),
                "bad-signature",
                ["key", "connection"],
            ),
            BadEvidence(
                "expired",
                shown(&web, NOW - 25 * HOUR),
                "expired",
                ["expired on 2027-", "clocks"],
            ),
            BadEvidence(
                "not yet valid",
                shown(&web, NOW + HOUR),
                "not-yet-valid",
                ["not valid before 2027-", "clocks"],
            ),
            BadEvidence(
                "another tenancy",
                shown(&units("t2", "c1", "i1"), NOW),
                "not-admitted",
                ["tenancy: t2", "i1"],
            ),
            BadEvidence(
                "another compartment",
                shown(&units("t1", "c2", "i1"), NOW),
                "not-admitted",
                ["c2", "allow"],
            ),
            BadEvidence(
                "no tenancy",
                without("opc-tenant"),
                "no-instance",
                ["opc-tenant:", "one organizational unit"],
            ),
            BadEvidence(
                "no type",
                without("opc-certtype"),
                "no-instance",
                ["opc-certtype:", "unit"],
            ),
            BadEvidence(
                "two tenancies",
                shown(&twice, NOW),
                "no-instance",
                ["opc-tenant:", "one organizational unit"],
            ),
            BadEvidence(
                "another type",
                shown(&resource, NOW),
                "no-instance",
                ["\"resource\"", "not an instance certificate"],
            ),
            BadEvidence(
                "noise",
                "hunter2".to_owned(),
                "bad-evidence",
                ["attestor oci", "signature"],
            ),
            BadEvidence("a huge chain", huge(), "bad-evidence", ["certificates", "8"]),
        ],
    );
    let (reason, message) = evaluate(&[], &good, "web.shop").unwrap_err();
    assert!(reason == "no-attestor" && message.contains("spec.oci"), "{message}");
}

/// Evidence with a long chain of malformed certificates.
fn huge() -> String {
    let text = causeway_identity::certificate_pem(&[0x30]).repeat(150);
    Evidence::from(&SignedEvidence { text, signature: vec![0; 256] }).0
}

#[test]
fn an_aws_instance_joins_with_its_identity_document() {
    let region = Aws::new();
    let spec = |max_age: Value| {
        let mut spec = json!({
            "aws": { "certificates": region.certificate() },
            "allow": [{ "account": "123456789012", "region": "us-east-1", "identity": "shop/web" }],
        });
        if !max_age.is_null() {
            spec["aws"]["maxAge"] = max_age;
        }
        attestor("ec2", &spec)
    };
    let evidence =
        |text: String, signature: Vec<u8>| Evidence::from(&SignedEvidence { text, signature }).0;
    let signed = |text: String| evidence(text.clone(), region.sign(&text));
    let started =
        |account: &str, region: &str, at: SystemTime| signed(document(account, region, "i-0a", at));
    let web = |seconds: u64| started("123456789012", "us-east-1", at(seconds));
    let expected = "aws instance i-0a is spiffe://iad.mesh/ns/shop/sa/web by ec2";
    assert_eq!(
        evaluate(&[spec(json!(null))], &web(NOW - 9999 * HOUR), "web.shop").unwrap(),
        expected
    );
    assert_eq!(evaluate(&[spec(json!("1h"))], &web(NOW - HOUR), "web.shop").unwrap(), expected);

    let text = document("123456789012", "us-east-1", "i-0a", at(NOW));
    let changed = text.replace("i-0a", "i-0b");
    let foreign = Aws::new().sign(&text);
    let without = text.replace("accountId", "accountNumber");
    refused(
        &[spec(json!("1h"))],
        &[
            BadEvidence(
                "a changed document",
                evidence(changed, region.sign(&text)),
                "bad-signature",
                ["ec2", "region"],
            ),
            BadEvidence(
                "a foreign key",
                evidence(text.clone(), foreign),
                "bad-signature",
                ["modified", "certificates"],
            ),
            BadEvidence(
                "no signature",
                evidence(text, Vec::new()),
                "bad-signature",
                ["modified", "certificates"],
            ),
            BadEvidence("too old", web(NOW - 2 * HOUR), "expired", ["7200 seconds ago", "maxAge"]),
            BadEvidence(
                "not yet started",
                web(NOW + HOUR),
                "not-yet-valid",
                ["3600 seconds", "clock"],
            ),
            BadEvidence(
                "another account",
                started("1", "us-east-1", at(NOW)),
                "not-admitted",
                ["account: 1", "i-0a"],
            ),
            BadEvidence(
                "another region",
                started("123456789012", "x", at(NOW)),
                "not-admitted",
                ["region: x", "allow"],
            ),
            BadEvidence("no account", signed(without), "bad-evidence", ["accountId", "document"]),
            BadEvidence("noise", "a.b".to_owned(), "bad-evidence", ["ec2", "base64url"]),
            BadEvidence(
                "a huge document",
                signed("[".repeat(9000)),
                "bad-evidence",
                ["ec2", "document"],
            ),
        ],
    );
}

/// Returns `claims` with `path` set to `value`, or removed if `value` is null.
fn with(claims: &Value, path: &str, value: &Value) -> Value {
    let mut claims = claims.clone();
    let (parent, name) = path.rsplit_once('/').unwrap();
    let fields = claims.pointer_mut(parent).unwrap().as_object_mut().unwrap();
    if value.is_null() {
        fields.remove(name)
    } else {
        fields.insert(name.to_owned(), value.clone())
    };
    claims
}

/// Replaces the claims of `token` with another instance's but keeps the original signature.
fn changed(token: &str, claims: &Value) -> String {
    let other = Kubernetes::new("one").sign(&with(claims, "/sub", &json!("1")));
    let (signed, _) = other.rsplit_once('.').unwrap();
    format!("{signed}.{}", token.rsplit_once('.').unwrap().1)
}

#[test]
fn a_gcp_instance_joins_with_its_identity_token() {
    let google = Kubernetes::new("one");
    let attestors = [attestor(
        "gce",
        &json!({
            "gcp": { "jwks": google.jwks() },
            "allow": [{
                "project": "acme", "zone": "us-central1-c",
                "serviceAccount": "web@acme.iam.gserviceaccount.com",
                "identity": "shop/web",
            }],
        }),
    )];
    let claims = clouds::gcp("acme", "us-central1-c", "web-1", NOW);
    let token = |path: &str, value: Value| google.sign(&with(&claims, path, &value));
    let expected =
        "gcp instance acme/us-central1-c/web-1 is spiffe://iad.mesh/ns/shop/sa/web by gce";
    assert_eq!(evaluate(&attestors, &google.sign(&claims), "web.shop").unwrap(), expected);
    let engine = "/google/compute_engine";
    refused(
        &attestors,
        &[
            BadEvidence(
                "a changed token",
                changed(&google.sign(&claims), &claims),
                "bad-signature",
                ["gce", "jwks"],
            ),
            BadEvidence("no token", "hunter2".to_owned(), "no-token", ["gce", "metadata"]),
            BadEvidence(
                "a foreign key",
                Kubernetes::new("one").sign(&claims),
                "bad-signature",
                ["gce", "jwks"],
            ),
            BadEvidence(
                "an unknown key",
                Kubernetes::new("two").sign(&claims),
                "unknown-key",
                ["\"two\"", "jwks"],
            ),
            BadEvidence(
                "expired",
                token("/exp", json!(NOW - 600)),
                "expired",
                ["600 seconds ago", "clocks"],
            ),
            BadEvidence(
                "not yet valid",
                token("/nbf", json!(NOW + 600)),
                "not-yet-valid",
                ["600 seconds", "clocks"],
            ),
            BadEvidence(
                "another issuer",
                token("/iss", json!("https://x")),
                "other-issuer",
                ["https://x", "issuer"],
            ),
            BadEvidence(
                "another audience",
                token("/aud", json!("vault")),
                "other-audience",
                ["\"vault\"", "--join-with"],
            ),
            BadEvidence(
                "another project",
                token(&format!("{engine}/project_id"), json!("x")),
                "not-admitted",
                ["project: x", "gce"],
            ),
            BadEvidence(
                "another account",
                token("/email", json!("a@b")),
                "not-admitted",
                ["serviceAccount: a@b", "gce"],
            ),
            BadEvidence(
                "no instance",
                token(engine, json!(null)),
                "no-instance",
                ["compute_engine", "format=full"],
            ),
            BadEvidence(
                "a huge name",
                token(&format!("{engine}/zone"), json!("x".repeat(999))),
                "no-instance",
                ["zone", "200"],
            ),
            BadEvidence("a huge token", "x".repeat(17_000), "token-too-long", ["17000", "16384"]),
        ],
    );
}

#[test]
fn an_azure_vm_joins_with_its_managed_identity_token() {
    let tenant = Kubernetes::new("one");
    let attestors = [attestor(
        "vms",
        &json!({
            "azure": { "issuer": TENANT, "jwks": tenant.jwks() },
            "allow": [
                { "subscription": "s1", "resourceGroup": "Shop", "identity": "shop/web" },
                { "subscription": "s2", "managedIdentity": "pay", "identity": "shop/pay" },
            ],
        }),
    )];
    let claims = clouds::azure("s1", "shop", "web-1", NOW);
    let token = |path: &str, value: Value| tenant.sign(&with(&claims, path, &value));
    let expected = "azure instance s1/shop/web-1 is spiffe://iad.mesh/ns/shop/sa/web by vms";
    assert_eq!(evaluate(&attestors, &tenant.sign(&claims), "web.shop").unwrap(), expected);
    let identity = "/subscriptions/s2/resourcegroups/ids/providers/\
        Microsoft.ManagedIdentity/userAssignedIdentities/pay";
    let machine = clouds::azure("s2", "shop", "pay-1", NOW)["xms_mirid"].clone();
    let of_user = with(&with(&claims, "/xms_mirid", &json!(identity)), "/xms_az_rid", &machine);
    let found = evaluate(&attestors, &tenant.sign(&of_user), "web.shop").unwrap();
    assert_eq!(found, "azure instance s2/shop/pay-1 is spiffe://iad.mesh/ns/shop/sa/pay by vms");
    let site = "/subscriptions/s1/resourcegroups/shop/providers/Microsoft.Web/sites/web";
    refused(
        &attestors,
        &[
            BadEvidence(
                "a changed token",
                changed(&tenant.sign(&claims), &claims),
                "bad-signature",
                ["vms", "jwks"],
            ),
            BadEvidence(
                "a foreign key",
                Kubernetes::new("one").sign(&claims),
                "bad-signature",
                ["vms", "jwks"],
            ),
            BadEvidence(
                "expired",
                token("/exp", json!(NOW - 600)),
                "expired",
                ["600 seconds ago", "clocks"],
            ),
            BadEvidence(
                "not yet valid",
                token("/nbf", json!(NOW + 600)),
                "not-yet-valid",
                ["600 seconds", "clocks"],
            ),
            BadEvidence(
                "another tenant",
                token("/iss", json!("https://x")),
                "other-issuer",
                ["https://x", "issuer"],
            ),
            BadEvidence(
                "another audience",
                token("/aud", json!("https://vault")),
                "other-audience",
                ["vault", "--join-with"],
            ),
            BadEvidence(
                "another machine",
                tenant.sign(&clouds::azure("s1", "x", "y", NOW)),
                "not-admitted",
                ["resourceGroup: x", "y"],
            ),
            BadEvidence(
                "no machine",
                token("/xms_mirid", json!(identity)),
                "no-instance",
                ["virtual machine", "xms_az_rid"],
            ),
            BadEvidence(
                "a web site",
                token("/xms_mirid", json!(site)),
                "no-instance",
                ["virtual machine", "xms_mirid"],
            ),
            BadEvidence(
                "a user",
                token("/xms_mirid", json!(null)),
                "no-instance",
                ["managed identity", "xms_mirid"],
            ),
        ],
    );
}

#[test]
fn the_attestor_that_got_furthest_reports_the_error() {
    let one = Oci::new();
    let two = Oci::new();
    let attestors = [attestor("a", &oci_spec(&one)), attestor("b", &oci_spec(&two))];
    let late = two.instance(&units("t1", "c1", "i1"), at(NOW - 25 * HOUR));
    let (reason, message) =
        evaluate(&attestors, &signed(&late, &late.key, b"challenge"), "web.shop").unwrap_err();
    assert!(reason == "expired" && message.starts_with("attestor b: "), "{message}");
    let good = two.instance(&units("t1", "c1", "i1"), at(NOW));
    assert!(
        evaluate(&attestors, &signed(&good, &good.key, b"challenge"), "web.shop")
            .unwrap()
            .ends_with("by b")
    );
}
