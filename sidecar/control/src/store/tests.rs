//! Cases that the histories in `client/tests` do not generate.

use super::*;
use causeway_model::{Epoch, GatewayRole, Lineage, Locality, StaleVersion};
use causeway_wire::view::{CidSecret, ProbeSecret};
use std::time::Instant;

/// Attaches to gateway `node`. The last of `lineage` is its incarnation.
fn attach(
    known: &mut Incarnations,
    node: u64,
    listed: &[u64],
    lineage: &[u64],
) -> Result<Succession, IncarnationError> {
    let facts = |node: &u64| GatewayFacts {
        node: NodeId(*node),
        role: GatewayRole::Gateway,
        locality: Locality { region: "r".into(), zone: "z".into() },
        cluster_addrs: Vec::new(),
        link_addrs: Vec::new(),
    };
    let mut ancestors: Vec<_> = lineage.iter().copied().map(Incarnation).collect();
    let lineage = ancestors.pop().map(|incarnation| Lineage { incarnation, ancestors });
    let gateways: Vec<_> = listed.iter().map(facts).collect();
    known.attach(&GatewayOrigin { node: NodeId(node), lineage }, &gateways)
}

#[test]
fn unknown_gateways_are_classified_by_their_list_and_lineage() {
    let replaced = |node| Err(IncarnationError::Replaced(NodeId(node)));
    let rows: [(u64, &[u64], &[u64], _, &str); 9] = [
        (1, &[1], &[70, 71], Ok(Succession::First), "a restored cluster"),
        (2, &[2], &[70], replaced(2), "an ancestor that the sidecar never saw"),
        (3, &[1, 3], &[], Ok(Succession::Same), "a new gateway of an earlier release"),
        (4, &[9], &[70, 71], Err(IncarnationError::NotAMember(NodeId(4))), "it replays the log"),
        (5, &[5], &[70, 72], Ok(Succession::New), "the same backup again"),
        (6, &[6], &[70, 71], replaced(6), "a survivor, by its name"),
        (7, &[3, 7], &[], replaced(7), "a survivor, by its sibling"),
        (8, &[8], &[80], Ok(Succession::New), "a rebuild"),
        (10, &[10], &[80], Ok(Succession::New), "a rebuild with the clock at the same second"),
    ];
    let mut known = Incarnations::default();
    for (node, listed, lineage, expected, case) in rows {
        let before = known.current();
        assert_eq!(attach(&mut known, node, listed, lineage), expected, "{case}");
        let is_new = matches!(expected, Ok(Succession::First | Succession::New));
        assert_eq!(known.current() != before, is_new, "{case}");
    }
}

#[test]
fn the_memory_of_incarnations_is_bounded() {
    let mut known = Incarnations::default();
    for node in 1_000..3_000 {
        attach(&mut known, node, &[node], &[node]).unwrap();
    }
    assert!(serde_json::to_vec(&known).unwrap().len() < 6_000);
}

fn delivery(gateway: u64, revision: u64) -> Delivery {
    let source = Source { gateway: NodeId(gateway), incarnation: Incarnation(0) };
    ConfigStore::default().delivery(source, Revision(revision))
}

#[test]
fn a_platform_revision_ends_when_its_last_sender_goes_back() {
    let now = Instant::now();
    let mut value = PlatformValue::default();
    value.offer(delivery(1, 90), "before", now).unwrap();
    value.offer(delivery(2, 90), "before", now).unwrap();
    let first = value.offer(delivery(1, 10), "restored", now);
    assert_eq!(first, Err(StaleVersion::Older(Revision(90))));
    assert!(!value.expire(now + 2 * PLATFORM_GRACE), "a connected gateway has the revision");
    assert_eq!(value.offer(delivery(2, 9), "lagging", now), Ok(Accepted::Changed));
    assert_eq!(value.value(), Some(&"restored"));
}

#[test]
fn an_outage_does_not_use_up_the_grace_period() {
    let start = Instant::now();
    let mut value = PlatformValue::default();
    value.offer(delivery(1, 90), "new", start).unwrap();
    value.withdraw(NodeId(1), start);
    let back = start + 10 * PLATFORM_GRACE;
    assert!(!value.expire(back));
    value.offer(delivery(2, 80), "old", back).unwrap_err();
    assert!(!value.expire(back + PLATFORM_GRACE / 2));
    assert!(value.expire(back + PLATFORM_GRACE));
    assert_eq!(value.value(), Some(&"old"));
}

#[test]
fn an_inactive_value_is_unused_but_wins_against_an_older_one() {
    let service = "pay.shop".parse().unwrap();
    let mut table = ServiceTable::default();
    table.offer(delivery(1, 9), &service, "closed").unwrap();
    table.keep_active(|_| false);
    assert_eq!(table.get(&service), None);
    table.offer(delivery(2, 8), &service, "open").unwrap_err();
    assert_eq!(table.get(&service).map(Versioned::value), Some(&"closed"));
}

#[test]
fn every_rotation_or_removal_of_a_key_raises_the_revision() {
    let history: [(&[u64], u64); 4] = [(&[3], 2), (&[3, 4], 2), (&[3, 4], 3), (&[4], 3)];
    let revisions = history.map(|(cids, probe)| {
        let secret = |epoch: &u64| CidSecret { epoch: Epoch(*epoch), key: [1; 16] };
        let probe_key = ProbeSecret { epoch: Epoch(probe), key: [1; 32] };
        revision_of_keys(&Keys { cid_keys: cids.iter().map(secret).collect(), probe_key })
    });
    assert!(revisions.is_sorted_by(|earlier, later| earlier < later), "{revisions:?}");
}
