//! What this crate assumes about the order of quinn's calls, which quinn does not document. Each
//! test names the module that needs it.

#![allow(clippy::unwrap_used, clippy::panic, reason = "helpers of tests")]

mod support;

use support::recorded_quinn::QuinnCall::{
    MaxTransmitSegments, OnAck, OnEndAcks, OnSent, PollBegins, PollEnds, TrySend,
};
use support::recorded_quinn::{QuinnCall, record_upload};

/// The calls within each poll of quinn's tasks.
fn polls(calls: &[QuinnCall]) -> impl Iterator<Item = &[QuinnCall]> {
    let from_begin = calls.split(|call| *call == PollBegins).skip(1);
    from_begin.filter_map(|rest| rest.split(|call| *call == PollEnds).next())
}

fn datagrams(call: &QuinnCall) -> usize {
    if let TrySend { datagrams, .. } = call { *datagrams } else { 0 }
}

/// For `redundancy`.
#[tokio::test]
async fn the_controller_learns_of_a_transmit_directly_before_the_socket() {
    let mut calls = record_upload().await;
    calls.retain(|call| matches!(call, OnSent { .. } | TrySend { .. }));
    assert!(calls.len() > 10, "{calls:?}");
    for pair in calls.chunks(2) {
        let [OnSent { bytes: announced, .. }, TrySend { bytes, .. }] = pair else {
            panic!("{pair:?} in {calls:?}");
        };
        assert_eq!(announced, bytes);
    }
}

/// For `congestion::pacing` and `overlay::batching`.
#[tokio::test]
async fn packets_are_sent_and_acknowledged_only_in_tasks_of_the_runtime() {
    let calls = record_upload().await;
    let is_traffic = |call: &&QuinnCall| !matches!(call, PollBegins | PollEnds);
    let within = polls(&calls).flatten().count();
    assert!(within > 0);
    assert_eq!(within, calls.iter().filter(is_traffic).count(), "{calls:?}");
}

/// For `congestion::pacing`.
#[tokio::test]
async fn the_size_of_batches_is_read_in_each_poll_after_its_acks_and_before_its_transmits() {
    let calls = record_upload().await;
    let is_sent = |call: &QuinnCall| matches!(call, OnSent { .. });
    let sending: Vec<_> = polls(&calls).filter(|poll| poll.iter().any(is_sent)).collect();
    assert!(!sending.is_empty());
    for poll in sending {
        let read = poll.iter().position(|call| *call == MaxTransmitSegments).unwrap();
        assert!(!poll[..read].iter().any(is_sent), "{poll:?}");
        assert!(!poll[read..].contains(&OnEndAcks), "{poll:?}");
    }
}

/// For `overlay::batching`.
#[tokio::test]
async fn a_transmit_has_up_to_ten_datagrams_and_a_poll_ends_after_twenty() {
    let calls = record_upload().await;
    assert_eq!(calls.iter().map(datagrams).max(), Some(10));
    let most: Option<usize> = polls(&calls).map(|poll| poll.iter().map(datagrams).sum()).max();
    assert!(matches!(most, Some(20..30)), "{most:?}");
}

/// For `congestion`.
#[tokio::test]
async fn the_end_of_an_ack_is_reported_before_anything_else() {
    let calls = record_upload().await;
    let after_acks: Vec<_> =
        calls.windows(2).filter(|pair| matches!(pair[0], OnAck { .. })).collect();
    assert!(!after_acks.is_empty());
    for pair in after_acks {
        assert!(matches!(pair[1], OnAck { .. } | OnEndAcks), "{pair:?}");
    }
}

/// For `congestion::tail`.
#[tokio::test]
async fn an_ack_has_the_exact_time_of_an_earlier_transmit() {
    let mut transmits = Vec::new();
    let mut acks = 0;
    for call in record_upload().await {
        match call {
            OnSent { at, .. } => transmits.push(at),
            OnAck { sent } => {
                assert!(transmits.contains(&sent), "{sent:?} is not in {transmits:?}");
                acks += 1;
            }
            _ => {}
        }
    }
    assert!(acks > 0);
}
