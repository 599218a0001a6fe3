//! Allocation of VIPs for service names.

use super::fixture::*;
use crate::*;
use causeway_model::*;

fn allocate(names: &[&str]) -> AllocateVips {
    AllocateVips { names: names.iter().map(|name| parsed(name)).collect() }
}

fn vips(outcome: CommandOutcome) -> Vec<Result<Vip, CommandRefusal>> {
    match outcome {
        CommandOutcome::Vips { vips } => vips,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_name_has_one_address_and_keeps_it_when_its_service_is_gone() {
    let mut r = Replica::new();
    r.ok(token(1, "web", "web.shop", ""));
    let (outcome, events) = r.effect(allocate(&["web.shop", "web.shop@iad", "web.shop"]));
    assert_eq!(events, [CatalogEvent::VipsAllocated]);
    let given: Vec<Vip> = vips(outcome).into_iter().map(Result::unwrap).collect();
    assert_eq!(given[0], given[2]);
    assert_ne!(given[0], given[1]);
    assert_eq!(r.catalog.vip(&parsed("web.shop")), Some(given[0]));
    assert_eq!(r.catalog.vip_name(given[1]), Some(parsed("web.shop@iad")));
    assert_eq!(r.catalog.vip_count(), 2);
    r.ok(RemoveService { name: parsed("web.shop") });
    let (outcome, events) = r.effect(allocate(&["web.shop"]));
    assert_eq!((vips(outcome), events), (vec![Ok(given[0])], vec![]));
    assert_eq!(r.catalog.vip_name(given[0]), Some(parsed("web.shop")));
    assert_eq!(
        (r.catalog.vip(&parsed("pay.shop")), r.catalog.vip_name(Vip::new(1).unwrap())),
        (None, None)
    );
}

#[test]
fn a_pinned_name_needs_a_link_and_does_not_fail_the_batch() {
    let mut r = Replica::new();
    let unlinked = || Err(CommandRefusal::LinkUnknown { cluster: parsed("phx") });
    let answered = vips(r.ok(allocate(&["web.shop@phx", "web.shop"])));
    assert!(answered[0] == unlinked() && answered[1].is_ok());
    r.ok(link(None, facts("phx", 2)));
    let given = vips(r.ok(allocate(&["web.shop@phx"])));
    assert!(given[0].is_ok());
    r.ok(RemoveLink { cluster: parsed("phx") });
    assert_eq!(
        vips(r.ok(allocate(&["web.shop@phx", "pay.shop@phx"]))),
        [given[0].clone(), unlinked()]
    );
}

#[test]
fn the_batch_size_is_limited() {
    let mut r = Replica::new();
    assert_eq!(
        Replica::empty().apply(allocate(&["a.b"])).outcome,
        Err(CommandRefusal::NotInitialised)
    );
    let names: Vec<VipName> = (0..=MAX_VIP_BATCH).map(|n| parsed(&format!("s{n}.shop"))).collect();
    for names in [Vec::new(), names.clone()] {
        assert_eq!(
            r.apply(AllocateVips { names }).outcome.unwrap_err().reason().as_str(),
            "invalid-value"
        );
        assert_eq!(r.catalog.vip_count(), 0);
    }
    r.ok(AllocateVips { names: names[1..].to_vec() });
    assert_eq!(r.catalog.vip_count(), MAX_VIP_BATCH);
}

#[test]
fn sidecar_requests_evict_no_audit_entries() {
    let mut r = Replica::new();
    for n in 0..2_000 {
        r.ok(allocate(&[&format!("s{n}.shop")]));
    }
    let audited: Vec<&str> = r.catalog.audit().map(|entry| entry.command.as_str()).collect();
    assert_eq!(audited, ["init-cluster"]);
    assert_eq!(r.catalog.revision(), Revision(2_001));
}

#[test]
fn address_exhaustion_is_reported() {
    let refusal = CommandRefusal::VipExhausted { name: parsed("web.shop@phx") };
    assert_eq!(refusal.reason().as_str(), "vip-exhausted");
    let text = refusal.to_string();
    assert!(
        text.contains("1000000") && text.contains("web.shop@phx") && text.contains("--listen"),
        "{text}"
    );
}

#[test]
fn a_restored_backup_has_the_addresses() {
    let mut r = Replica::new();
    let given = vips(r.ok(allocate(&["web.shop"])));
    r.catalog.rebase(Revision(1_000_000));
    r.catalog.replace_gateways(gateway(9), NOW);
    assert_eq!(r.catalog.vip(&parsed("web.shop")).map(Ok), Some(given[0].clone()));
}
