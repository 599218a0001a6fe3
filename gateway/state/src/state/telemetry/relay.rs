//! Passes the reports of attached sidecars to the cluster's other gateways.

use crate::sync::lock;
use crate::{ClusterPeers, GatewayState};
use causeway_model::{GatewayRole, NodeId};
use causeway_wire::codec::{from_slice, to_vec};
use causeway_wire::peer::PeerMessage;
use causeway_wire::telemetry::siblings::{
    AttributedReport, MAX_RELAYED, RelayedDetails, RelayedReports,
};
use futures_util::future::join_all;
use serde::Serialize;
use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::Notify;

/// How long reports are collected for one message.
const BATCH_DELAY: Duration = Duration::from_millis(200);
/// Maximum size of the reports in one message, in bytes.
const MAX_BATCH_BYTES: usize = 512 << 10;
/// Maximum size of the waiting reports, in bytes. Further ones are not passed on.
const MAX_QUEUED_BYTES: usize = 8 << 20;
/// How long a sibling may take to confirm a message.
const TIMEOUT: Duration = Duration::from_secs(1);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// Encoded reports that wait to be sent.
#[derive(Default)]
pub(super) struct RelayQueue {
    waiting: Mutex<WaitingReports>,
    added: Notify,
}

#[derive(Default)]
struct WaitingReports {
    reports: VecDeque<Vec<u8>>,
    bytes: usize,
}

impl RelayQueue {
    pub(super) fn push(&self, report: &AttributedReport<impl Serialize>) {
        let Ok(encoded) = to_vec(report) else { return };
        let mut waiting = lock(&self.waiting);
        if encoded.len() <= MAX_BATCH_BYTES && waiting.bytes + encoded.len() <= MAX_QUEUED_BYTES {
            waiting.bytes += encoded.len();
            waiting.reports.push_back(encoded);
            self.added.notify_one();
        }
    }

    fn next_batch(&self) -> Option<RelayedReports> {
        let (mut waiting, mut reports, mut bytes) = (lock(&self.waiting), Vec::new(), 0);
        while reports.len() < MAX_RELAYED
            && let Some(next) =
                waiting.reports.pop_front_if(|next| bytes + next.len() <= MAX_BATCH_BYTES)
        {
            bytes += next.len();
            reports.push(next);
        }
        waiting.bytes -= bytes;
        (!reports.is_empty()).then_some(RelayedReports { reports })
    }

    /// Sends each batch as a `message`, until the future is dropped.
    async fn send(
        &self,
        state: &GatewayState,
        peers: &ClusterPeers,
        message: fn(RelayedReports) -> PeerMessage,
    ) {
        loop {
            self.added.notified().await;
            tokio::time::sleep(BATCH_DELAY).await;
            while let Some(batch) = self.next_batch() {
                state.tell_gateways(peers, message(batch)).await;
            }
        }
    }
}

/// Sends the queued reports, and frees old telemetry.
pub(crate) async fn run(state: GatewayState, peers: ClusterPeers) {
    let (stop, telemetry) = (state.tasks.token(), &state.telemetry);
    let expire = async {
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            telemetry.expire();
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = expire => {}
        () = telemetry.relay.send(&state, &peers, Into::into) => {}
        () = telemetry.details_relay.send(&state, &peers, |it| RelayedDetails(it).into()) => {}
    }
}

impl GatewayState {
    /// Sends `message` to each connected sibling that serves sidecars. Returns those that did not
    /// confirm it, such as older releases.
    pub async fn tell_gateways(&self, peers: &ClusterPeers, message: PeerMessage) -> Vec<NodeId> {
        let mut nodes = peers.connected();
        nodes.retain(|node| self.role_of(*node) == Some(GatewayRole::Gateway));
        let requests = nodes.iter().map(|node| peers.request(*node, message.clone(), TIMEOUT));
        let replies = join_all(requests).await;
        nodes.into_iter().zip(replies).filter(|(_, reply)| reply.is_err()).map(|r| r.0).collect()
    }

    /// Records the reports that a sibling received.
    pub fn handle_relayed_reports(&self, relayed: &RelayedReports) {
        let reports = relayed.reports.iter().filter_map(|encoded| from_slice(encoded).ok());
        reports.for_each(|report| self.telemetry.add(report));
    }

    /// The same for their second parts.
    pub fn handle_relayed_details(&self, relayed: &RelayedDetails) {
        let reports = relayed.0.reports.iter().filter_map(|encoded| from_slice(encoded).ok());
        reports.for_each(|details| self.telemetry.add_details(&details));
    }
}
