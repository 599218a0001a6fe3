//! Membership in a federation: what operators do, and the tasks that keep the roster current.
//!
//! The catalog decides which statements count, and derives the links. This module signs, verifies
//! and proposes statements. A change is in the local replica when its function returns.

pub(crate) mod admission;
mod intake;
mod join;
mod profile;
mod recording;
mod signing;
mod takeover;

pub use join::{join, preview, reconnect};
pub use takeover::confirm_takeover;

use crate::LinkError;
use crate::pairing::new_invitation;
use causeway_api::LinkState;
use causeway_catalog::{
    AdmissionTerms, Catalog, CommandRefusal, EnterFederation, FederationMember, FederationRecord,
    InviteMembers, RosterChange, StatementCause,
};
use causeway_gateway_state::GatewayState;
use causeway_model::federation::{MemberId, Statement, StatementBody, StatementId};
use causeway_model::{ClusterLabels, ClusterName, GatewayRole, Label};
use causeway_runtime::clock::unix_now;
use causeway_wire::join_token::FederationToken;
use recording::{commit, record_own};
use signing::MemberSigner;
use std::collections::BTreeSet;
use std::time::Duration;

/// Starts the tasks that record received statements and publish this cluster's profile.
pub(crate) fn start(state: &GatewayState) {
    if state.replica.node.role() == GatewayRole::Forwarder {
        return;
    }
    let gateway = state.clone();
    let stop = state.tasks.token();
    state.tasks.spawn_critical("federation", async move {
        tokio::select! {
            () = Box::pin(intake::run(&gateway)) => {}
            () = Box::pin(profile::run(&gateway.replica)) => {}
            () = stop.cancelled() => {}
        }
    });
}

/// Creates a federation with this cluster as its first member and admitter.
pub async fn create(
    state: &GatewayState,
    by: &str,
    name: Label,
    labels: ClusterLabels,
) -> Result<(), LinkError> {
    let replica = &state.replica;
    let signer = MemberSigner::of(replica)?;
    let cluster = crate::introduction::own(replica)?.cluster;
    let own = MemberId { key: signer.key.public, incarnation: rand::random() };
    let founding = signer.sign(Statement {
        federation: StatementId::default(),
        signer: own,
        nonce: 0,
        at: unix_now(),
        body: StatementBody::Found { name, cluster, labels },
    })?;
    commit(replica, by, EnterFederation { own, founding, refused: BTreeSet::new() }).await
}

/// Creates a token with which clusters can join within `ttl`. `for_cluster` restricts which.
pub async fn invite(
    state: &GatewayState,
    by: &str,
    for_cluster: Option<ClusterName>,
    ttl: Duration,
    terms: AdmissionTerms,
) -> Result<FederationToken, LinkError> {
    let catalog = state.replica.registry.current().await?;
    let roster = &catalog.require_federation()?.roster;
    let (core, invite) = new_invitation(&state.replica, for_cluster, ttl)?;
    commit(&state.replica, by, InviteMembers { invite, terms }).await?;
    Ok(FederationToken { core, name: roster.name().clone(), federation: roster.id() })
}

/// Leaves the federation. Returns `false` if there are other members, but none is connected to
/// learn of it.
pub async fn leave(state: &GatewayState, by: &str) -> Result<bool, LinkError> {
    let catalog = state.replica.registry.current().await?;
    let FederationRecord { roster, own, .. } = catalog.require_federation()?;
    let statement = MemberSigner::of(&state.replica)?.sign(roster.draft_leave(*own, unix_now()))?;
    let is_connected = catalog.links().any(|link| {
        link.member.is_some()
            && matches!(crate::link_state(state, link).0, LinkState::Up | LinkState::Paused)
    });
    record_own(&state.replica, by, StatementCause::Local, vec![statement]).await?;
    Ok(is_connected || roster.members().count() == 1)
}

/// Applies an admitter's `change` to the member `cluster`. A removal applies to all other members
/// with that name. New labels are refused if the member's have changed since `catalog`.
pub async fn change_member(
    state: &GatewayState,
    catalog: &Catalog,
    by: &str,
    cluster: &ClusterName,
    change: RosterChange,
) -> Result<(), LinkError> {
    let federation = catalog.require_federation()?;
    let signer = MemberSigner::of(&state.replica)?;
    let mut statements = Vec::new();
    for member in subjects(federation, cluster, &change)? {
        let draft =
            federation.roster.draft_change(federation.own, unix_now(), member.id, change.clone());
        let draft = draft.map_err(CommandRefusal::from)?;
        let is_done = match &change {
            RosterChange::Relabel(labels) => member.labels == *labels,
            RosterChange::Promote => member.is_admitter(),
            RosterChange::Demote => !member.is_admitter(),
            RosterChange::Admit { .. } | RosterChange::Remove => false,
        };
        if !is_done {
            statements.push(signer.sign(draft)?);
        }
    }
    record_own(&state.replica, by, StatementCause::Local, statements).await
}

/// The members to which `change` applies.
fn subjects<'a>(
    federation: &'a FederationRecord,
    cluster: &'a ClusterName,
    change: &RosterChange,
) -> Result<Vec<&'a FederationMember>, LinkError> {
    let roster = &federation.roster;
    let mut named: Vec<_> = roster.named(cluster).collect();
    let is_own = named.iter().all(|member| member.id == federation.own);
    let admitters = roster.members().filter(|member| member.is_admitter());
    let is_last_admitter = admitters.map(|member| member.id).eq([federation.own]);
    let cause = match change {
        _ if named.is_empty() => return Err(LinkError::MemberUnknown { cluster: cluster.clone() }),
        RosterChange::Remove if is_own => "is this cluster; use `causeway federation leave`",
        RosterChange::Remove => {
            named.retain(|member| member.id != federation.own);
            return Ok(named);
        }
        _ if named.len() > 1 => "is the name of several members; remove them and invite one again",
        RosterChange::Demote if is_own && is_last_admitter => {
            "is the only admitter; first make another member one"
        }
        _ => return Ok(named),
    };
    Err(CommandRefusal::MembershipConflict { cause: format!("{cluster} {cause}") }.into())
}
