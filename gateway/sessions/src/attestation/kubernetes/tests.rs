use super::*;
use crate::fixture::{Fixture, SOON};
use crate::tests::kubernetes::{ISSUER, Kubernetes, claims};
use crate::tests::login::Login;
use causeway_catalog::SetAttestor;
use causeway_gateway_state::attestor_cache::{AttestorCache, parse_inline_keys};
use causeway_jwks::{JwksClient, JwksMetrics, JwksRefreshConfig, ServerTrust};
use causeway_model::{Attestor, PlatformKeys};
use serde_json::json;
use std::time::Duration;
use tokio::time::timeout;

const NOW: u64 = 1_800_000_000;

/// An attestor that trusts `kubernetes` under the name `issuer`.
fn attestor(name: &str, issuer: &str, kubernetes: &Kubernetes) -> (Label, LoadedIssuer) {
    let spec = json!({ "kubernetes": { "issuer": issuer, "jwks": kubernetes.jwks() } });
    let attestor: Attestor = serde_json::from_value(spec).unwrap();
    let issuer = attestor.platform.issuer().unwrap();
    let PlatformKeys::Inline(keys) = &issuer.keys else { panic!("they are published") };
    (name.parse().unwrap(), parse_inline_keys(keys).map(|keys| AttestorIssuer::new(issuer, keys)))
}

fn evaluate(
    attestors: &[(Label, LoadedIssuer)],
    token: &str,
) -> Result<AttestedAccount, (&'static str, String)> {
    let judged = verify(&"iad".parse().unwrap(), attestors, token, NOW);
    judged
        .map(|mut accounts| accounts.remove(0))
        .map_err(|refused| (refused.reason().as_str(), refused.to_string()))
}

#[test]
fn a_token_identifies_its_service_account() {
    let kubernetes = Kubernetes::new("one");
    let token = kubernetes.sign(&claims("shop", "web", "causeway", NOW));
    let account = evaluate(&[attestor("oke", ISSUER, &kubernetes)], &token).unwrap();
    let admission =
        account.into_admission(&"iad.mesh".parse().unwrap(), &["web.shop".parse().unwrap()]);
    assert_eq!(admission.identity.to_string(), "spiffe://iad.mesh/ns/shop/sa/web");
    assert_eq!((admission.attestor.as_str(), admission.issued_at), ("oke", NOW));
}

#[test]
fn each_refusal_names_its_cause_and_a_remedy() {
    let kubernetes = Kubernetes::new("one");
    let with = |change: &dyn Fn(&mut Value)| {
        let mut claims = claims("shop", "web", "causeway", NOW);
        change(&mut claims);
        kubernetes.sign(&claims)
    };
    let set = |path: &'static str, value: Value| {
        with(&|claims| *claims.pointer_mut(path).unwrap() = value.clone())
    };
    let two = Kubernetes::new("two");
    for (token, reason, parts) in [
        (set("/aud", json!(["vault"])), "other-audience", ["\"vault\"", "serviceAccountToken"]),
        (
            set("/exp", json!(NOW - 600)),
            "expired",
            ["expired 600 seconds ago", "the kubelet refreshes"],
        ),
        (
            set("/iss", json!("https://other")),
            "other-issuer",
            ["\"https://other\"", "causeway explain attestor"],
        ),
        (
            two.sign(&claims("shop", "web", "causeway", NOW)),
            "unknown-key",
            ["\"two\"", "kubectl get --raw /openid/v1/jwks"],
        ),
        (
            Kubernetes::new("one").sign(&claims("shop", "web", "causeway", NOW)),
            "bad-signature",
            ["signature", "jwks"],
        ),
        (set("/sub", json!("ann")), "no-service-account", ["\"ann\"", "serviceAccountToken"]),
        (
            set("/sub", json!("system:serviceaccount:shop:pay")),
            "no-service-account",
            ["shop:pay", "mount"],
        ),
        (
            with(&|claims| drop(claims.as_object_mut().unwrap().remove("iat"))),
            "no-service-account",
            ["shop:web", "mount"],
        ),
        (
            kubernetes.sign(&claims("shop", "web_v2", "causeway", NOW)),
            "invalid-value",
            ["web_v2", "hyphens"],
        ),
        (
            set("/iat", json!(NOW - 100_000)),
            "token-too-old",
            ["100000 seconds ago", "projected volume"],
        ),
        ("hunter2".to_owned(), "no-token", ["not a signed JSON Web Token", "mount"]),
    ] {
        let (told, message) =
            evaluate(&[attestor("oke", ISSUER, &kubernetes)], &token).unwrap_err();
        assert_eq!(told, reason, "{message}");
        assert!(parts.iter().all(|part| message.contains(part)), "{parts:?}: {message}");
        assert!(!message.contains(&token) || token == "hunter2", "{message}");
    }
    let (reason, message) = evaluate(&[], &with(&|_| {})).unwrap_err();
    assert_eq!(reason, "no-attestor");
    assert!(
        message.contains("cluster iad") && message.contains("causeway token create"),
        "{message}"
    );
}

#[test]
fn clusters_with_one_issuer_name_are_distinguished_by_their_keys() {
    let one = Kubernetes::new("one");
    let two = Kubernetes::new("two");
    let other = Kubernetes::new("three");
    let all = [
        attestor("a", ISSUER, &one),
        attestor("b", ISSUER, &two),
        attestor("c", "https://other", &other),
    ];
    let whose = |kubernetes: &Kubernetes| {
        evaluate(&all, &kubernetes.sign(&claims("shop", "web", "causeway", NOW)))
            .map(|account| account.attestor.to_string())
    };
    assert_eq!(whose(&one).unwrap(), "a");
    assert_eq!(whose(&two).unwrap(), "b");
    assert_eq!(whose(&other).unwrap_err().0, "unknown-key");
    // Only the error from the attestor that has the signing key is reported.
    let late = two.sign(&claims("shop", "web", "causeway", NOW - 10_000));
    let (reason, message) = evaluate(&all, &late).unwrap_err();
    assert!(reason == "expired" && message.starts_with("attestor b: "), "{message}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rotated_platform_keys_are_fetched() {
    let gateway = Fixture::start().await;
    let one = Kubernetes::new("one");
    let two = Kubernetes::new("two");
    let login = Login::start(&[]).await;
    login.say("200 OK", &one.jwks().to_string());
    let spec = json!({ "kubernetes": { "issuer": ISSUER, "jwksUri": login.uri() } });
    let attestor = serde_json::from_value::<Attestor>(spec).unwrap().into();
    let made = gateway
        .state
        .replica
        .propose("test", SetAttestor { name: "oke".parse().unwrap(), attestor })
        .await
        .unwrap();
    gateway.state.replica.registry.wait_applied(made.revision, SOON).await.unwrap();

    let catalog = gateway.state.replica.catalog();
    let trust = ServerTrust { ca_file: Some(login.ca_file()), setting: "ca" };
    let short = Duration::from_millis(20);
    let pace = JwksRefreshConfig {
        min_interval: short,
        interval: SOON * 9,
        initial_backoff: short,
        ..JwksRefreshConfig::default()
    };
    let memory = AttestorCache::new(JwksClient::new(
        trust,
        pace,
        &JwksMetrics::default(),
        &gateway.state.tasks,
    ));
    let joins = async |kubernetes: &Kubernetes| {
        let token = kubernetes.sign(&claims("shop", "web", "causeway", NOW));
        while let Err((reason, message)) =
            evaluate(&issuers(memory.for_platform(&catalog, Attest::KUBERNETES)), &token)
        {
            assert!(["no-issuer-keys", "unknown-key"].contains(&reason), "{message}");
            memory.refresh_keys(ISSUER).await;
            tokio::task::yield_now().await;
        }
    };
    timeout(SOON, joins(&one)).await.unwrap();
    login.say("200 OK", &two.jwks().to_string());
    timeout(SOON, joins(&two)).await.unwrap();
    gateway.stop().await;
}
