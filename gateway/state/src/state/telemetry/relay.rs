//! Passes the reports of attached sidecars to the cluster's other gateways.
//!
//! An empty entry stands for reports that found no room or were not confirmed. Older releases skip
//! it as undecodable.

use crate::ClusterPeers;
use crate::state::ClusterReplica;
use crate::state::telemetry::TelemetryState;
use causeway_model::{GatewayRole, NodeId};
use causeway_wire::peer::PeerMessage;
use causeway_wire::telemetry::outside::RelayedOutside;
use causeway_wire::telemetry::siblings::{
    AttributedReport, MAX_RELAYED, RelayedDetails, RelayedReports,
};
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// How long reports are collected for one message.
const BATCH_DELAY: Duration = Duration::from_millis(200);
/// Maximum size of the reports in one message, in bytes.
const MAX_BATCH_BYTES: usize = 512 << 10;
/// Maximum size of the waiting reports, in bytes. Further ones are not passed on.
const MAX_QUEUED_BYTES: usize = 16 << 20;
const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// Encoded reports that wait to be sent.
#[derive(Default)]
pub(super) struct RelayQueue {
    waiting: Mutex<WaitingReports>,
    added: Notify,
}

#[derive(Default)]
struct WaitingReports {
    /// The entries of each report, which go into one message.
    reports: VecDeque<Vec<Vec<u8>>>,
    bytes: usize,
}

impl RelayQueue {
    pub(super) fn push(&self, report: &AttributedReport<impl Serialize>) {
        let Ok(entries) = report.to_entries() else { return };
        let bytes = total_len(&entries);
        let mut waiting = self.waiting.lock();
        if bytes > MAX_BATCH_BYTES || waiting.bytes + bytes > MAX_QUEUED_BYTES {
            drop(waiting);
            return self.push_gap();
        }
        waiting.bytes += bytes;
        waiting.reports.push_back(entries);
        self.added.notify_one();
    }

    /// Tells the siblings that a report was dropped.
    pub(super) fn push_gap(&self) {
        let mut waiting = self.waiting.lock();
        if waiting.reports.back().is_none_or(|entries| total_len(entries) > 0) {
            waiting.reports.push_back(vec![Vec::new()]);
        }
        self.added.notify_one();
    }

    fn next_batch(&self) -> Option<RelayedReports> {
        let mut waiting = self.waiting.lock();
        let mut reports = Vec::new();
        let mut bytes = 0;
        while let Some(next) = waiting.reports.pop_front_if(|next| {
            reports.len() + next.len() <= MAX_RELAYED && bytes + total_len(next) <= MAX_BATCH_BYTES
        }) {
            bytes += total_len(&next);
            reports.extend(next);
        }
        waiting.bytes -= bytes;
        (!reports.is_empty()).then_some(RelayedReports { reports })
    }

    /// Sends each batch as a `message`, until the future is dropped.
    async fn send(
        &self,
        replica: &ClusterReplica,
        peers: &ClusterPeers,
        message: fn(RelayedReports) -> PeerMessage,
    ) {
        let mut unconfirmed = BTreeSet::new();
        loop {
            self.added.notified().await;
            tokio::time::sleep(BATCH_DELAY).await;
            // All at once, because each waits for a dead sibling until it times out.
            let mut sent = Vec::new();
            while let Some(batch) = self.next_batch() {
                sent.push(replica.tell_gateways(peers, message(batch)));
            }
            let connected = peers.connected();
            let returned = std::mem::replace(&mut unconfirmed, absent(replica, &connected));
            let returned = returned.into_iter().filter(|node| connected.contains(node));
            let notices = returned.map(|node| async move {
                let notice = message(RelayedReports { reports: vec![Vec::new()] });
                peers.request(node, notice, NOTICE_TIMEOUT).await.is_err().then_some(node)
            });
            let (sent, notices) = tokio::join!(join_all(sent), join_all(notices));
            unconfirmed.extend(sent.into_iter().flatten().chain(notices.into_iter().flatten()));
        }
    }
}

fn total_len(entries: &[Vec<u8>]) -> usize {
    entries.iter().map(Vec::len).sum()
}

/// The other gateways that keep statistics, but are not `connected`.
fn absent(replica: &ClusterReplica, connected: &[NodeId]) -> BTreeSet<NodeId> {
    let all = replica.gateways().into_iter().filter(|gateway| gateway.role == GatewayRole::Gateway);
    let others = all.map(|gateway| gateway.node).filter(|node| *node != replica.node.id());
    others.filter(|node| !connected.contains(node)).collect()
}

/// Sends the queued reports, and frees old telemetry.
pub(crate) async fn run(
    telemetry: Arc<TelemetryState>,
    peers: ClusterPeers,
    stop: CancellationToken,
) {
    let replica = &telemetry.replica;
    let expire = async {
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            telemetry.expire();
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = expire => {}
        () = telemetry.relay.send(replica, &peers, Into::into) => {}
        () = telemetry.details_relay.send(replica, &peers, |batch| {
            RelayedDetails(batch).into()
        }) => {}
        () = telemetry.outside_relay.send(replica, &peers, |batch| {
            RelayedOutside(batch).into()
        }) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::WorkloadId;
    use causeway_wire::codec::to_vec;
    use causeway_wire::telemetry::{SidecarStatus, TrafficReport};

    #[test]
    fn a_report_stays_in_one_message_with_its_copy_for_earlier_releases() {
        let queue = RelayQueue::default();
        let status = Some(SidecarStatus { open_calls: Some(1), ..SidecarStatus::default() });
        let report = AttributedReport {
            workload: WorkloadId(1),
            identity: "spiffe://iad.mesh/ns/shop/sa/web".parse().unwrap(),
            report: TrafficReport { status, ..TrafficReport::default() },
        };
        queue.push_gap();
        (0..MAX_RELAYED).for_each(|_| queue.push(&report));
        let mut received = Vec::new();
        while let Some(batch) = queue.next_batch() {
            assert!(batch.reports.len() <= MAX_RELAYED);
            received.extend(batch.decode::<TrafficReport>().flatten());
        }
        assert_eq!(received, vec![report; MAX_RELAYED]);
    }

    #[test]
    fn reports_that_find_no_room_leave_one_empty_entry() {
        let queue = RelayQueue::default();
        let report = AttributedReport {
            workload: WorkloadId(1),
            identity: "spiffe://iad.mesh/ns/shop/sa/web".parse().unwrap(),
            report: "x".repeat(MAX_BATCH_BYTES / 2),
        };
        let fitting = MAX_QUEUED_BYTES / to_vec(&report).unwrap().len();
        (0..fitting + 3).for_each(|_| queue.push(&report));
        let batches = std::iter::from_fn(|| queue.next_batch());
        let sent: Vec<Vec<u8>> = batches.flat_map(|batch| batch.reports).collect();
        assert_eq!((sent.len(), sent.iter().position(Vec::is_empty)), (fitting + 1, Some(fitting)));
    }
}
