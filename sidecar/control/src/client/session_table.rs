//! The established sessions and their status.

use super::registration::RegistrationError;
use super::session_request::SessionRequest;
use causeway_model::NodeId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Instant;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

/// Status of the control connections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControlStatus {
    /// The gateways with an established session.
    pub connected: Vec<NodeId>,
    /// Whether at least one gateway has accepted the registration.
    pub registered: bool,
    /// The latest unresolved error, for operators.
    pub error: Option<String>,
    /// A permanent registration failure. The configuration is wrong and the process should exit.
    pub registration_error: Option<RegistrationError>,
    /// When the sidecar lost all gateways and began running on cached state.
    pub isolated_since: Option<Instant>,
}

/// What other tasks know about the supervisor's sessions.
#[derive(Default)]
pub(super) struct SessionTable {
    pub(super) status: watch::Sender<ControlStatus>,
    /// Cancelled when deregistration begins.
    pub(super) leaving: CancellationToken,
    /// Set until a gateway responds to a repeated registration that was sent after this time.
    pub(super) confirmation_requested: watch::Sender<Option<Instant>>,
    requests: Mutex<BTreeMap<NodeId, mpsc::Sender<SessionRequest>>>,
}

impl SessionTable {
    /// The request channels of all established sessions.
    pub(super) fn requests(&self) -> Vec<mpsc::Sender<SessionRequest>> {
        self.requests.lock().values().cloned().collect()
    }

    /// Records the response to a repeated registration that was `sent` then.
    pub(super) fn confirm(&self, sent: Instant) {
        self.confirmation_requested
            .send_if_modified(|requested| requested.take_if(|at| *at <= sent).is_some());
    }

    pub(super) fn insert(&self, node: NodeId, requests: mpsc::Sender<SessionRequest>) {
        self.requests.lock().insert(node, requests);
    }

    pub(super) fn remove(&self, node: NodeId) {
        self.requests.lock().remove(&node);
    }
}
