//! Presence messages between gateways.

use crate::folder::Sample;
use crate::values::*;
use causeway_model::format::in_version;
use causeway_model::{Health, WorkloadId};
use causeway_presence::{
    Incarnation, PresenceMessage, RowChange, TableDigest, WorkloadRow, WorkloadService,
};
use causeway_wire::codec;
use std::sync::Arc;

/// Each message and its golden file name.
pub(crate) fn all() -> Vec<(&'static str, PresenceMessage)> {
    let incarnation = Incarnation(1_700_000_000_000_000);
    let digest = TableDigest { count: 300, hash: u64::MAX };
    let gone = RowChange::Gone { workload: WorkloadId(9), seq: 300 };
    let messages = [
        PresenceMessage::Hello { incarnation, version: 300, digest },
        PresenceMessage::Deltas {
            incarnation,
            from: 290,
            to: 300,
            changes: vec![RowChange::Up(Arc::new(row(299))), gone],
        },
        PresenceMessage::Digest { incarnation, version: 300, digest },
        PresenceMessage::SnapshotRequest { incarnation, have: 290, full: true },
        PresenceMessage::Snapshot {
            incarnation,
            version: 300,
            part: 1,
            last: true,
            rows: vec![Arc::new(row(7))],
        },
        PresenceMessage::Heartbeat { incarnation, version: 300 },
    ];
    messages.into_iter().map(|message| (name(&message), message)).collect()
}

/// The match is exhaustive on purpose: a new variant needs a name here and a sample above.
fn name(message: &PresenceMessage) -> &'static str {
    match message {
        PresenceMessage::Hello { .. } => "hello",
        PresenceMessage::Deltas { .. } => "deltas",
        PresenceMessage::Digest { .. } => "digest",
        PresenceMessage::SnapshotRequest { .. } => "snapshot-request",
        PresenceMessage::Snapshot { .. } => "snapshot",
        PresenceMessage::Heartbeat { .. } => "heartbeat",
    }
}

pub(crate) fn sample(name: &str, message: PresenceMessage) -> Sample {
    let encoded = in_version(4, || codec::to_vec(&message)).unwrap();
    Sample::bytes(format!("presence.{name}"), encoded, move |bytes| {
        match in_version(4, || codec::from_slice::<PresenceMessage>(bytes)) {
            Ok(read) if read == message => read.check().map_err(|error| error.to_string()),
            Ok(read) => Err(format!("reads as {read:?}")),
            Err(error) => Err(error.to_string()),
        }
    })
}

fn row(seq: u64) -> WorkloadRow {
    let served = |name, health| WorkloadService { name: parsed(name), ports: ports(), health };
    WorkloadRow {
        workload: WorkloadId(0x0102_0304_0506_0708),
        identity: identity(),
        services: vec![
            served("a.b", Health::Healthy),
            served("payments.shop", Health::Draining),
            served("web.shop", Health::Unhealthy),
        ],
        locality: locality(),
        weight: 100,
        overlay: vec!["192.0.2.1:7000".parse().unwrap(), "[2001:db8::1]:7000".parse().unwrap()],
        release: "0.1.0".into(),
        svid_key: [5; 32],
        older_keys: Box::new([[6; 32]]),
        seq,
        attached: true,
        member: None,
        closed_ports: Default::default(),
        instance: None,
    }
}

#[test]
fn the_size_of_a_row_on_the_wire_is_never_underestimated() {
    let empty = WorkloadRow { services: Vec::new(), overlay: Vec::new(), ..row(0) };
    let full = WorkloadRow {
        workload: WorkloadId(u64::MAX),
        older_keys: vec![[7; 32]; WorkloadRow::MAX_OLDER_KEYS].into(),
        weight: u16::MAX,
        overlay: vec!["[ffff::ffff]:65535".parse().unwrap(); WorkloadRow::MAX_OVERLAY],
        ..row(u64::MAX)
    };
    for row in [empty, row(1), full] {
        let len = codec::to_vec(&row).unwrap().len();
        assert!(len <= row.encoded_len(), "{len} bytes, estimated as {}", row.encoded_len());
    }
}
