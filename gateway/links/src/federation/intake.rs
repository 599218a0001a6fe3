//! Verifies the statements that link sessions receive, and records the new ones.

use super::recording::record_received;
use super::signing::{MemberSigner, is_authentic};
use crate::LinkError;
use causeway_catalog::{FederationRecord, Roster, VerifiedStatement};
use causeway_gateway_state::statement_inbox::SenderStatements;
use causeway_gateway_state::token_bucket::DebtBucket;
use causeway_gateway_state::{ClusterReplica, GatewayState};
use causeway_model::ClusterName;
use causeway_model::federation::{MemberId, SignedStatement};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, sleep_until};

/// The time between writes while statements keep arriving, and between attempts without a quorum.
const WRITE_INTERVAL: Duration = Duration::from_millis(500);
const WRITE_BURST: u32 = 4;
/// How long a follower waits for the leader, which usually receives the same statements.
const FOLLOWER_DELAY: Duration = Duration::from_millis(250);

/// Which takeovers to accept.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Takeovers {
    /// Those that this cluster's operator has confirmed.
    Confirmed,
    /// All, because the operator has used the sender's invitation.
    All,
}

/// Runs until it is dropped.
pub(super) async fn run(state: &GatewayState) {
    let replica = &state.replica;
    let inbox = &state.links.statements;
    let mut writes = DebtBucket::new(WRITE_INTERVAL, WRITE_BURST);
    loop {
        inbox.wait().await;
        if !replica.is_leader() {
            sleep(FOLLOWER_DELAY).await;
        }
        while let Err(due) = writes.try_take(Instant::now()) {
            sleep_until(due.into()).await;
        }
        let received = inbox.take();
        let mut has_failed = false;
        // Peers do not send a statement twice.
        while let Err(error) = record(replica, &received).await {
            if !std::mem::replace(&mut has_failed, true) {
                tracing::warn!(
                    reason = error.reason().as_str(),
                    "cannot record a change of the federation's members; retrying: {error}"
                );
            }
            sleep(WRITE_INTERVAL).await;
        }
        note_unconfirmed_takeovers(state, &received);
    }
}

/// Remembers them for `diagnose`. A restore may have lost the confirmation.
fn note_unconfirmed_takeovers(
    state: &GatewayState,
    received: &BTreeMap<ClusterName, SenderStatements>,
) {
    let catalog = state.replica.catalog();
    let Some(FederationRecord { roster, .. }) = catalog.federation() else { return };
    let mut signers = state.links.unconfirmed_takeovers.lock().clone();
    let is_ordinary = |id: &MemberId| {
        roster.member(id).is_some_and(|member| member.is_current() && !member.is_admitter())
    };
    for statement in received.values().flat_map(|queue| &queue.statements) {
        let signer = statement.content.signer;
        if statement.content.is_takeover()
            && !signers.contains(&signer)
            && is_ordinary(&signer)
            && roster.log().get(&statement.id).is_none()
            && is_authentic(statement)
        {
            signers.insert(signer);
        }
    }
    signers.retain(is_ordinary);
    *state.links.unconfirmed_takeovers.lock() = signers;
}

async fn record(
    replica: &ClusterReplica,
    received: &BTreeMap<ClusterName, SenderStatements>,
) -> Result<(), LinkError> {
    let catalog = replica.catalog();
    let Some(federation) = catalog.federation() else { return Ok(()) };
    let signer = MemberSigner::of(replica)?;
    let mut roster = federation.roster.clone();
    let mut new = Vec::new();
    for (sender, queue) in received {
        let statements = &queue.statements;
        new.extend(select(&mut roster, &signer, sender, statements, Takeovers::Confirmed).await);
    }
    record_received(replica, "federation", &new).await
}

/// Applies the authentic `statements` to `roster`, and returns those that change it.
pub(super) async fn select(
    roster: &mut Roster,
    signer: &MemberSigner,
    sender: &ClusterName,
    statements: &[Arc<SignedStatement>],
    takeovers: Takeovers,
) -> Vec<VerifiedStatement> {
    let mut new = Vec::new();
    for statement in statements {
        if roster.log().get(&statement.id).is_some() {
            continue;
        }
        if !is_authentic(statement) {
            tracing::warn!(cluster = %sender, "invalid statement from a member; update ignored");
            break;
        }
        // A restore may have lost this cluster's own takeover.
        let is_own = statement.content.signer.key == signer.key.public;
        let accepted = match takeovers {
            Takeovers::Confirmed if !is_own => roster.accept(statement),
            Takeovers::Confirmed | Takeovers::All => roster.accept_confirmed(statement),
        };
        match accepted {
            Ok(()) => new.push(signer.prepare(statement.clone())),
            Err(error) => tracing::debug!(id = ?statement.id, "statement ignored: {error}"),
        }
        tokio::task::coop::consume_budget().await;
    }
    new
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::cluster_facts;
    use causeway_catalog::RosterChange;
    use causeway_identity::MemberKey;
    use causeway_model::ClusterLabels;
    use causeway_model::federation::{Statement, StatementBody, StatementId};

    #[tokio::test]
    async fn only_what_its_signer_signed_is_recorded() {
        let [founder, other] = [1, 2]
            .map(|n| MemberSigner { key: MemberKey::from_seeds(&[n; 32], &[9; 32]).unwrap() });
        let own = MemberId { key: founder.key.public, incarnation: 1 };
        let body = StatementBody::Found {
            name: "fleet".parse().unwrap(),
            cluster: cluster_facts("iad", 1),
            labels: ClusterLabels::default(),
        };
        let founding =
            Statement { federation: StatementId::default(), signer: own, nonce: 0, at: 1, body };
        let mut roster = Roster::found(&founder.sign(founding).unwrap()).unwrap();
        let [prod, test] = ["env=prod", "env=test"].map(|labels| {
            roster
                .draft_change(own, 2, own, RosterChange::Relabel(labels.parse().unwrap()))
                .unwrap()
        });
        let sender = "iad".parse().unwrap();
        let genuine = founder.sign(prod.clone()).unwrap();
        let altered = Arc::new(SignedStatement { content: test, ..(*genuine).clone() });
        for (statement, expected) in
            [(other.sign(prod).unwrap(), 0), (altered, 0), (genuine.clone(), 1), (genuine, 0)]
        {
            let new =
                select(&mut roster, &other, &sender, &[statement], Takeovers::Confirmed).await;
            assert_eq!(new.len(), expected);
        }
        assert_eq!(roster.member(&own).unwrap().labels.get("env"), Some("prod"));
    }
}
