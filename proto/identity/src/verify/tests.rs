use super::*;
use crate::{ClusterCa, KeyPair, MAX_CLOCK_SKEW};
use causeway_model::{GatewayRole, NodeId, TrustDomain};
use std::time::Duration;

const TTL: Duration = Duration::from_secs(3600);

fn start() -> SystemTime {
    timestamp::from_unix(1_800_000_000)
}

fn ca(name: &str) -> ClusterCa {
    ClusterCa::create(&name.parse().unwrap(), start() - 24 * TTL).unwrap()
}

fn issue(ca: &ClusterCa, path: &str) -> Vec<CertificateDer<'static>> {
    let id = format!("spiffe://{}{path}", ca.trust_domain()).parse().unwrap();
    let csr = KeyPair::generate().unwrap().csr().unwrap();
    ca.sign_svid(&csr, &id, start(), TTL).unwrap().into_iter().map(CertificateDer::from).collect()
}

fn store(cas: &[&ClusterCa]) -> BundleStore {
    let store = BundleStore::new();
    store.replace_all(cas.iter().map(|ca| ca.bundle()).collect()).unwrap();
    store
}

fn reason(result: Result<SpiffeId, VerifyError>) -> &'static str {
    result.map_or_else(|e| e.reason().as_str(), |_| "ok")
}

#[test]
fn the_clock_skew_limit_is_exact() {
    let iad = ca("iad.mesh");
    let store = store(&[&iad]);
    let chain = issue(&iad, "/ns/a/sa/b");
    let at = |now| reason(verify_chain(&store, &chain, CertUsage::Client, now));
    let second = Duration::from_secs(1);
    let first = start() - 2 * MAX_CLOCK_SKEW;
    let last = start() + TTL + MAX_CLOCK_SKEW;
    assert_eq!((at(start()), at(first), at(last)), ("ok", "ok", "ok"));
    assert_eq!(at(first - second), "certificate-not-yet-valid");
    assert_eq!(at(last + second), "certificate-expired");
    let late = verify_chain(&store, &chain, CertUsage::Client, last + TTL).unwrap_err().to_string();
    assert!(late.contains("65 minutes ago") && late.contains("check the clocks"), "{late}");
    let early =
        verify_chain(&store, &chain, CertUsage::Client, first - TTL).unwrap_err().to_string();
    assert!(early.contains("check the clocks"), "{early}");
    assert_eq!(at(SystemTime::UNIX_EPOCH), "certificate-not-yet-valid");
}

#[test]
fn each_trust_domain_is_verified_by_its_own_roots() {
    let iad = ca("iad.mesh");
    let phx = ca("phx.mesh");
    let posing = ca("iad.mesh");
    let both = store(&[&iad, &phx]);
    let check = |store: &BundleStore, chain: &[CertificateDer<'_>]| {
        verify_chain(store, chain, CertUsage::Server, start())
    };
    let id = check(&both, &issue(&phx, "/ns/a/sa/b")).unwrap();
    assert_eq!(id.to_string(), "spiffe://phx.mesh/ns/a/sa/b");
    assert_eq!(reason(check(&both, &issue(&posing, "/ns/a/sa/b"))), "bad-signature");
    let unknown = check(&store(&[&iad]), &issue(&phx, "/ns/a/sa/b")).unwrap_err();
    assert_eq!(unknown.reason().as_str(), "unknown-trust-domain");
    assert!(unknown.to_string().contains("this process trusts iad.mesh"), "{unknown}");
    assert!(!unknown.peer_message().contains("iad.mesh"), "{}", unknown.peer_message());
    both.remove(phx.trust_domain());
    assert_eq!(reason(check(&both, &issue(&phx, "/ns/a/sa/b"))), "unknown-trust-domain");
}

#[test]
fn invalid_svids_are_refused() {
    let iad = ca("iad.mesh");
    let store = store(&[&iad]);
    let check = |chain: &[CertificateDer<'_>]| {
        reason(verify_chain(&store, chain, CertUsage::Client, start()))
    };
    assert_eq!(check(&[]), "no-certificate");
    assert_eq!(check(&[CertificateDer::from(iad.root_der().to_vec())]), "not-spiffe");
    assert_eq!(check(&[CertificateDer::from(&b"junk"[..])]), "not-spiffe");
    let leaf = issue(&iad, "/ns/a/sa/b").remove(0);
    assert_eq!(check(&vec![leaf.clone(); MAX_CHAIN_LEN + 1]), "not-spiffe");
    // An SVID cannot act as an issuer. The second leaf is ignored and the first stays valid.
    assert_eq!(check(&[leaf.clone(), leaf]), "ok");
}

#[test]
fn server_rules_check_identity_and_role() {
    let iad = ca("iad.mesh");
    let store = store(&[&iad]);
    let td = iad.trust_domain().clone();
    let gateway = SpiffeId::gateway(&td, NodeId(7));
    let forwarder = SpiffeId::node(&td, GatewayRole::Forwarder, NodeId(7));
    let workload: SpiffeId = "spiffe://iad.mesh/ns/a/sa/b".parse().unwrap();
    let check = |rule: &ServerRule, path: &str| {
        reason(verify_server(rule, &store, &issue(&iad, path), start()))
    };
    let of = ServerRule::GatewayOf(td);
    assert_eq!(check(&of, gateway.path()), "ok");
    assert_eq!(check(&of, workload.path()), "wrong-role");
    assert_eq!(check(&of, forwarder.path()), "wrong-role");
    let other = ServerRule::GatewayOf("phx.mesh".parse::<TrustDomain>().unwrap());
    assert_eq!(check(&other, gateway.path()), "wrong-identity");
    assert_eq!(check(&ServerRule::GatewayNode(gateway.clone()), gateway.path()), "ok");
    // The same node in another role is a different identity.
    let this = ServerRule::GatewayNode(gateway.clone());
    for other in ["/causeway/gateway/0000000000000008", forwarder.path()] {
        assert_eq!(check(&this, other), "wrong-identity");
    }
    let this = ServerRule::GatewayNode(forwarder.clone());
    assert_eq!(check(&this, forwarder.path()), "ok");
    assert_eq!(check(&this, gateway.path()), "wrong-identity");
    assert_eq!(check(&ServerRule::GatewayNode(workload.clone()), workload.path()), "wrong-role");
    let one_of = ServerRule::OneOf(vec![workload.clone()].into());
    assert_eq!(check(&one_of, workload.path()), "ok");
    assert_eq!(check(&one_of, "/ns/a/sa/c"), "wrong-identity");
    let nobody = ServerRule::OneOf(Vec::new().into());
    let error = verify_server(&nobody, &store, &issue(&iad, "/ns/a/sa/b"), start()).unwrap_err();
    assert!(error.to_string().contains("nobody"), "{error}");
}

#[test]
fn a_pinned_root_must_be_presented_and_have_signed() {
    let iad = ca("iad.mesh");
    let phx = ca("phx.mesh");
    let root = |ca: &ClusterCa| CertificateDer::from(ca.root_der().to_vec());
    let pin = iad.bundle().fingerprint();
    let rule = ServerRule::Fingerprint(pin);
    let check = |chain: &[CertificateDer<'_>]| {
        reason(verify_server(&rule, &BundleStore::new(), chain, start()))
    };
    let gateway = issue(&iad, "/causeway/gateway/0000000000000007").remove(0);
    let chain = [gateway.clone(), root(&iad)];
    assert_eq!(check(&chain), "ok");
    assert_eq!(check(std::slice::from_ref(&gateway)), "wrong-fingerprint");
    assert_eq!(check(&[gateway, root(&phx)]), "wrong-fingerprint");
    for path in ["/ns/a/sa/b", "/causeway/forwarder/0000000000000007"] {
        assert_eq!(check(&[issue(&iad, path).remove(0), root(&iad)]), "wrong-role", "{path}");
    }
    // The pinned root with a leaf of another cluster, then with a leaf of another CA for the same
    // trust domain.
    let path = "/causeway/gateway/0000000000000007";
    assert_eq!(check(&[issue(&phx, path).remove(0), root(&iad), root(&phx)]), "bad-chain");
    assert_eq!(check(&[issue(&ca("iad.mesh"), path).remove(0), root(&iad)]), "bad-signature");
}

#[test]
fn a_pinned_leaf_is_not_accepted_as_a_root() {
    let iad = ca("iad.mesh");
    let leaf = issue(&iad, "/causeway/gateway/0000000000000007").remove(0);
    let pin = fingerprint(&leaf);
    let chain = [leaf.clone(), leaf, CertificateDer::from(iad.root_der().to_vec())];
    let result = verify_server(&ServerRule::Fingerprint(pin), &BundleStore::new(), &chain, start());
    assert_eq!(reason(result), "bad-chain");
}

#[test]
fn a_verified_chain_has_an_identity_and_an_expiry() {
    let chain = issue(&ca("iad.mesh"), "/ns/a/sa/b");
    assert_eq!(peer_id(&chain).unwrap().path(), "/ns/a/sa/b");
    assert_eq!(not_after(&chain).unwrap(), start() + TTL);
    assert_eq!(peer_id(&[]).unwrap_err(), VerifyError::NoCertificate);
}

#[test]
fn a_root_has_an_expiry() {
    let ca = ca("iad.mesh");
    assert_eq!(not_after(&[CertificateDer::from(ca.root_der().to_vec())]).unwrap(), ca.expires());
}
