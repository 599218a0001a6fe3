//! Attestors and the workloads that they admit.

use super::fixture::*;
use crate::*;
use causeway_model::*;

#[test]
fn an_attested_workload_may_serve_only_its_declared_services() {
    let mut r = Replica::new();
    r.ok(attestor("oke", "web", &["web.shop", "api.shop"]));
    let (_, events) = r.effect(admit("web", &["web.shop"]));
    assert_eq!(events, [CatalogEvent::ServiceChanged(parsed("web.shop"))]);
    assert!(r.catalog.may_serve(&identity("web"), &parsed("web.shop")).is_ok());
    assert!(r.catalog.may_serve(&identity("web"), &parsed("api.shop")).is_err());
    // A second instance changes nothing but is recorded in the audit log.
    assert_eq!(r.effect(admit("web", &["web.shop"])).1, []);
    let last = r.catalog.audit().last().unwrap();
    assert_eq!(
        (last.command.as_str(), last.subject.as_str()),
        ("admit-workload", "spiffe://iad.mesh/ns/shop/sa/web by attestor oke")
    );
}

#[test]
fn a_removed_attestor_admits_no_workload_and_evicts_none() {
    let mut r = Replica::new();
    r.ok(attestor("oke", "web", &["web.shop"]));
    r.ok(admit("web", &["web.shop"]));
    r.ok(RemoveAttestor { name: parsed("oke") });
    assert_eq!(r.refuse(admit("web", &["web.shop"])).reason().as_str(), "attestor-unknown");
    assert!(r.catalog.may_serve(&identity("web"), &parsed("web.shop")).is_ok());
}

#[test]
fn evidence_from_before_a_revocation_is_refused() {
    let mut r = Replica::new();
    r.ok(attestor("oke", "web", &["web.shop"]));
    r.ok(revoke("web"));
    assert_eq!(r.refuse(admit("web", &[])).reason().as_str(), "evidence-revoked");
    r.ok(AdmitWorkload { issued_at: NOW + 1, ..admit("web", &[]) });
    r.ok(Reinstate { subject: RevokedSubject::Identity(identity("web")) });
    r.ok(admit("web", &[]));
}

#[test]
fn attestors_are_bounded() {
    let mut r = Replica::new();
    for n in 0..CatalogLimit::Attestors.limit() {
        r.ok(attestor(&format!("a{n}"), "web", &[]));
    }
    assert_eq!(r.refuse(attestor("more", "web", &[])).reason().as_str(), "limit-reached");
    r.ok(attestor("a0", "pay", &[]));
}

#[test]
fn attested_workloads_cannot_fill_the_registry() {
    let mut r = Replica::new();
    let open = serde_json::json!({ "kubernetes": { "issuer": "a", "jwks": { "keys": [] } } });
    let attestor = std::sync::Arc::new(serde_json::from_value::<Attestor>(open).unwrap());
    r.ok(SetAttestor { name: parsed("oke"), attestor });
    let asks = |from: usize, count: usize| {
        let services = (from..from + count).map(|n| parsed(&format!("s{n}.shop"))).collect();
        AdmitWorkload { services, ..admit("web", &[]) }
    };
    for n in 0..4 {
        r.ok(asks(n * 64, 64));
    }
    assert_eq!(r.refuse(asks(256, 1)).reason().as_str(), "limit-reached");
    r.ok(asks(0, 64));
}
