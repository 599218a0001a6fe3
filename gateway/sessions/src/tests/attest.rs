//! Joining with evidence from a platform.

use super::kubernetes::{ISSUER, Kubernetes, claims};
use super::login::Login;
use super::*;
use causeway_catalog::{CommandBody, RemoveAttestor, Revoke, SetAttestor};
use causeway_identity::{ClusterCa, certificate_pem};
use causeway_wire::control::{Attest, Evidence};
use serde_json::json;

/// Adds an attestor that admits the account `web` in namespace `shop` for any service in that
/// namespace.
async fn believe(gateway: &Fixture, kubernetes: &Kubernetes) {
    let spec = json!({
        "kubernetes": { "issuer": ISSUER, "jwks": kubernetes.jwks() },
        "allow": [{ "namespace": "shop", "serviceAccount": "web" }],
    });
    let attestor = serde_json::from_value::<causeway_model::Attestor>(spec).unwrap().into();
    change(gateway, SetAttestor { name: "oke".parse().unwrap(), attestor }).await;
}

async fn change(gateway: &Fixture, command: impl Into<CommandBody>) {
    let made = gateway.state.replica.propose("test", command).await.unwrap();
    gateway.state.replica.registry.wait_applied(made.revision, SOON).await.unwrap();
}

/// Joins with a new key, to serve `services`.
async fn attest(gateway: &Fixture, token: &str, services: &[&str]) -> Result<(), String> {
    let message = Attest {
        request: 1,
        method: Attest::KUBERNETES.into(),
        evidence: Evidence(token.into()),
        csr: KeyPair::generate().unwrap().csr().unwrap(),
        services: services.iter().map(|service| service.parse().unwrap()).collect(),
    };
    ask(gateway, |_| message).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_workload_joins_by_a_service_account_token_and_is_audited() {
    let gateway = start_gateway().await;
    let kubernetes = Kubernetes::new("one");
    let now = causeway_runtime::clock::unix_now();
    let token = kubernetes.sign(&claims("shop", "web", "causeway", now));
    assert_eq!(attest(&gateway, &token, &[]).await, Err("no-attestor".to_owned()));
    believe(&gateway, &kubernetes).await;
    assert_eq!(attest(&gateway, &token, &["web.shop"]).await, Ok(()));
    let catalog = gateway.state.replica.catalog();
    let identity =
        format!("spiffe://{}/ns/shop/sa/web", gateway.state.replica.node.cluster().trust_domain);
    assert!(catalog.may_serve(&identity.parse().unwrap(), &"web.shop".parse().unwrap()).is_ok());
    let last = catalog.audit().last().unwrap();
    assert_eq!((last.command.as_str(), last.by.as_str()), ("admit-workload", identity.as_str()));
    assert!(last.subject.contains("by attestor oke"), "{}", last.subject);

    // Repeated joins add nothing to the Raft log or the audit log.
    let once = written(&gateway);
    for _ in 0..3 {
        assert_eq!(attest(&gateway, &token, &["web.shop"]).await, Ok(()));
        assert_eq!(
            attest(&gateway, &token, &["web.bank"]).await,
            Err("service-not-admitted".to_owned())
        );
        let other = kubernetes.sign(&claims("shop", "pay", "causeway", now));
        assert_eq!(attest(&gateway, &other, &[]).await, Err("not-admitted".to_owned()));
    }
    assert_eq!(written(&gateway), once);
    assert_eq!(attest(&gateway, &token, &["api.shop"]).await, Ok(()), "it serves more now");
    // Each team may have its own attestor for the same issuer.
    let spec = json!({
        "kubernetes": { "issuer": ISSUER, "jwks": kubernetes.jwks() },
        "allow": [{ "namespace": "bank" }],
    });
    let attestor = serde_json::from_value::<causeway_model::Attestor>(spec).unwrap().into();
    change(&gateway, SetAttestor { name: "bank".parse().unwrap(), attestor }).await;
    let bank = kubernetes.sign(&claims("bank", "web", "causeway", now));
    assert_eq!(attest(&gateway, &bank, &["web.bank"]).await, Ok(()));
    assert_eq!(
        attest(&gateway, &token, &["web.bank"]).await,
        Err("service-not-admitted".to_owned())
    );
    assert!(written(&gateway) > once);
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_join_waits_for_the_jwks_fetch() {
    let gateway = start_gateway().await;
    let login = Login::start(&[]).await;
    let kubernetes = Kubernetes::new("one");
    login.say("200 OK", &kubernetes.jwks().to_string());
    let authority = std::fs::read_to_string(login.ca_file()).unwrap();
    let spec = json!({
        "kubernetes": {
            "issuer": ISSUER, "jwksUri": login.uri(), "certificateAuthority": authority
        }
    });
    let attestor = serde_json::from_value::<causeway_model::Attestor>(spec).unwrap().into();
    change(&gateway, SetAttestor { name: "oke".parse().unwrap(), attestor }).await;
    let now = causeway_runtime::clock::unix_now();
    let token = kubernetes.sign(&claims("shop", "web", "causeway", now));
    assert_eq!(attest(&gateway, &token, &["web.shop"]).await, Ok(()));
    let stranger = Kubernetes::new("two").sign(&claims("shop", "web", "causeway", now));
    assert_eq!(attest(&gateway, &stranger, &[]).await, Err("unknown-key".to_owned()));
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_attestors_and_tokens_from_before_a_revocation_admit_nobody() {
    let gateway = start_gateway().await;
    let kubernetes = Kubernetes::new("one");
    let now = causeway_runtime::clock::unix_now();
    believe(&gateway, &kubernetes).await;
    let token = kubernetes.sign(&claims("shop", "web", "causeway", now));
    assert_eq!(attest(&gateway, &token, &[]).await, Ok(()));
    let identity =
        format!("spiffe://{}/ns/shop/sa/web", gateway.state.replica.node.cluster().trust_domain);
    let subjects = [RevokedSubject::Identity(identity.parse().unwrap())].into();
    change(&gateway, Revoke { subjects, ends_at: u64::MAX }).await;
    assert_eq!(attest(&gateway, &token, &[]).await, Err("evidence-revoked".to_owned()));
    // The issuer's clock may be up to a minute ahead.
    let next = kubernetes.sign(&claims(
        "shop",
        "web",
        "causeway",
        causeway_runtime::clock::unix_now() + 30,
    ));
    assert_eq!(attest(&gateway, &next, &[]).await, Ok(()));
    change(&gateway, RemoveAttestor { name: "oke".parse().unwrap() }).await;
    assert_eq!(attest(&gateway, &next, &[]).await, Err("no-attestor".to_owned()));
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_or_unknown_evidence_is_refused_before_verification() {
    let gateway = start_gateway().await;
    let asked = |change: &dyn Fn(&mut Attest)| {
        let evidence = Evidence("x".into());
        let mut message = Attest {
            request: 1,
            method: "kubernetes".into(),
            evidence,
            csr: vec![0; 9],
            services: Vec::new(),
        };
        change(&mut message);
        ask(&gateway, |_| message)
    };
    let services = vec!["a.b".parse().unwrap(); 65];
    for (refused, reason) in [
        (asked(&|message| message.method = "vault".into()).await, "method-unknown"),
        (
            asked(&|message| message.evidence.0 = "x".repeat(Evidence::MAX_LEN + 1)).await,
            "evidence-too-long",
        ),
        (asked(&|message| message.services.clone_from(&services)).await, "too-many-services"),
        (asked(&|message| message.csr = vec![0; 9000]).await, "csr-too-large"),
        (asked(&|_| {}).await, "no-attestor"),
    ] {
        assert_eq!(refused, Err(reason.to_owned()));
    }
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_leader_a_workload_joins_from_the_local_replica() {
    let gateway = start_gateway().await;
    let kubernetes = Kubernetes::new("one");
    let now = causeway_runtime::clock::unix_now();
    believe(&gateway, &kubernetes).await;
    let token = kubernetes.sign(&claims("shop", "web", "causeway", now));
    assert_eq!(attest(&gateway, &token, &["web.shop"]).await, Ok(()));
    gateway.state.replica.registry.shutdown().await.unwrap();
    let next = kubernetes.sign(&claims("shop", "web", "causeway", now + 1));
    assert_eq!(attest(&gateway, &next, &["web.shop"]).await, Ok(()));
    // A join needs a leader if it requires a write or if the replica, which may be stale, would
    // refuse it.
    for (account, service) in [("web", "new.shop"), ("pay", "web.shop")] {
        let token = kubernetes.sign(&claims("shop", account, "causeway", now));
        let refused = attest(&gateway, &token, &[service]).await.unwrap_err();
        assert!(
            ["no-quorum", "registry-failed", "timeout"].contains(&refused.as_str()),
            "{refused}"
        );
    }
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_attestor_with_expired_roots_is_reported_as_failing() {
    let gateway = start_gateway().await;
    let long_ago = std::time::SystemTime::UNIX_EPOCH + Duration::from_secs(365 * 86_400);
    let ca = ClusterCa::create(&"old.mesh".parse().unwrap(), long_ago).unwrap();
    let spec = json!({
        "oci": { "certificateAuthority": certificate_pem(ca.root_der()) },
        "allow": [{ "tenancy": "t", "identity": "shop/web" }],
    });
    let attestor = serde_json::from_value::<causeway_model::Attestor>(spec).unwrap().into();
    change(&gateway, SetAttestor { name: "oci".parse().unwrap(), attestor }).await;
    let failing = gateway.state.attestors.failing(&gateway.state.replica.catalog());
    let [found] = &failing[..] else { panic!("{failing:?}") };
    assert!(found.name.as_str() == "oci" && !found.has_cached_keys);
    assert!(found.cause.contains("certificateAuthority expired on 19"), "{}", found.cause);
    gateway.stop().await;
}
