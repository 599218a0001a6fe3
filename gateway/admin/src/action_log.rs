//! Audit entries for actions that change something outside the registry.
//!
//! A new command would be refused while older gateways are members, and would prevent a rollback.
//! An action is therefore stored as a command that every release audits and that has no effect:
//! revoking an invite that does not exist. Its actor is `ACTOR | ACTION | SUBJECT`.

use crate::extract::AuditActor;
use causeway_api::AuditEntryInfo;
use causeway_catalog::{
    AuditEntry, Command, CommandName, CommandRefusal, InviteId, MAX_ACTOR_LEN, MAX_AUDIT_ENTRIES,
    RevokeInvite,
};
use causeway_gateway_state::{ClusterReplica, GatewayState};
use causeway_runtime::clock::unix_now;
use causeway_store::ProposeError;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

const SEPARATOR: &str = " | ";
/// How long a response waits for its entry, and the pause between attempts to store it.
const WRITE_WAIT: Duration = Duration::from_secs(1);

/// Stores actions in order. Without a quorum they wait in memory.
#[derive(Clone)]
pub(crate) struct ActionLog {
    queue: mpsc::Sender<PendingAction>,
    /// The last entry of each action that controllers repeat.
    last: Arc<Mutex<BTreeMap<&'static str, (AuditActor, String)>>>,
}

struct PendingAction {
    at: u64,
    text: String,
    /// Dropped when the local replica has the entry.
    _stored: oneshot::Sender<()>,
}

impl ActionLog {
    pub(crate) fn start(state: &GatewayState) -> Self {
        let (queue, mut pending) = mpsc::channel(MAX_AUDIT_ENTRIES);
        let writer = state.replica.clone();
        let stop = state.tasks.token();
        let write = async move {
            while let Some(action) = pending.recv().await {
                store(&writer, &action).await;
            }
        };
        state.tasks.spawn("audit log", async move {
            stop.run_until_cancelled(Box::pin(write)).await;
        });
        Self { queue, last: Arc::default() }
    }

    /// Records an action at once. The returned future briefly waits until it is stored.
    pub(crate) fn record(
        &self,
        by: &AuditActor,
        action: &str,
        subject: &str,
    ) -> impl Future<Output = ()> + use<> {
        let mut text = [&by.name, action, subject].join(SEPARATOR).replace(char::is_control, " ");
        if text.len() > MAX_ACTOR_LEN {
            text.replace_range(text.floor_char_boundary(MAX_ACTOR_LEN - 3).., "...");
        }
        let (_stored, stored) = oneshot::channel();
        if self.queue.try_send(PendingAction { at: unix_now(), text, _stored }).is_err() {
            tracing::warn!(
                by = by.name,
                "{action} is missing from the audit log: too many entries wait for the registry"
            );
        }
        async {
            let _ = tokio::time::timeout(WRITE_WAIT, stored).await;
        }
    }

    /// Records an action unless it repeats the last one of its kind. A controller's updates would
    /// otherwise displace all other entries.
    pub(crate) fn record_unless_repeated(&self, by: &AuditActor, action: &'static str, of: &str) {
        let entry = (by.clone(), of.to_owned());
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if last.insert(action, entry.clone()) != Some(entry) {
            drop(self.record(by, action, of));
        }
    }
}

async fn store(replica: &ClusterReplica, action: &PendingAction) {
    // The ID identifies the entry after an attempt with an unknown outcome.
    let id = InviteId(rand::random());
    let refusal = Some(CommandRefusal::InviteUnknown { id });
    let command =
        Command { at: action.at, by: action.text.clone(), body: RevokeInvite { id }.into() };
    let mut is_stored = false;
    loop {
        let current = replica.registry.current().await.inspect_err(|error| {
            tracing::debug!(%error, "cannot write an audit entry yet");
        });
        if let Ok(catalog) = current {
            if is_stored || catalog.audit().any(|entry| entry.refused == refusal) {
                return;
            }
            if let Err(ProposeError::Refused(_)) = replica.registry.propose(command.clone()).await {
                tracing::debug!("stored an audit entry, as a proposal that is meant to fail");
                is_stored = true;
                continue;
            }
        }
        tokio::time::sleep(WRITE_WAIT).await;
    }
}

/// Returns the action that `entry` stores, if it stores one.
pub(crate) fn stored_action(entry: &AuditEntry) -> Option<AuditEntryInfo> {
    let text = (CommandName::from_text(&entry.command) == Some(CommandName::RevokeInvite))
        .then_some(&entry.by)?;
    let mut parts = text.splitn(3, SEPARATOR).map(str::to_owned);
    Some(AuditEntryInfo {
        revision: entry.revision.0,
        at: entry.at,
        by: parts.next()?,
        command: parts.next()?,
        subject: parts.next()?,
        refused: None,
    })
}
