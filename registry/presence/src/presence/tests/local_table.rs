use super::*;
use crate::row::tests::row;

fn table(max_tombstones: usize) -> LocalTable {
    LocalTable::new(Incarnation(1), &PresenceConfig { max_tombstones, ..PresenceConfig::default() })
}

#[test]
fn repeated_messages_change_nothing() {
    let mut own = table(8);
    assert_eq!(own.put(row(1, &["a.b"])).unwrap().seq, 1);
    assert_eq!(own.put(row(1, &["a.b"])), None);
    assert_eq!(own.put(row(1, &["a.c"])).unwrap().seq, 2);
    assert!(own.remove(WorkloadId(1)) && !own.remove(WorkloadId(1)));
    assert_eq!((own.version, own.digest), (3, TableDigest::default()));
}

#[test]
fn changes_are_reported_once_each_up_to_the_current_version() {
    let mut own = table(8);
    for w in 1..=5 {
        own.put(row(w, &["a.b"]));
    }
    own.put(row(1, &["c.d"]));
    own.remove(WorkloadId(2));
    let (first, to) = own.changes_after(0, 3);
    assert_eq!((first.len(), to), (3, 5));
    let (rest, to) = own.changes_after(to, 3);
    assert_eq!((rest.len(), to), (2, own.version));
    assert_eq!(rest[1], RowChange::Gone { workload: WorkloadId(2), seq: 7 });
}

#[test]
fn dropped_tombstones_raise_the_journal_floor() {
    let mut own = table(2);
    for w in 1..=3 {
        own.put(row(w, &[]));
        own.remove(WorkloadId(w));
    }
    assert!(!own.covers(1) && own.covers(2) && own.covers(6));
    assert_eq!(own.journal.len(), 2);
}

#[test]
fn large_rows_reduce_the_rows_per_message() {
    let mut own = table(2);
    let names: Vec<String> =
        (0..64).map(|i| format!("{}{i}.{}", "s".repeat(60), "n".repeat(63))).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    (1..=200).for_each(|w| drop(own.put(row(w, &names))));
    let (changes, to) = own.changes_after(0, PresenceMessage::MAX_ROWS);
    assert!(changes.len() < 60 && to < 60, "{}", changes.len());
    let len: usize = changes.iter().map(RowChange::encoded_len).sum();
    assert!(len < PresenceMessage::MAX_BYTES + WorkloadRow::MAX_ENCODED, "{len}");
}
