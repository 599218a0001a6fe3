//! Replaces the admitters of a federation that has lost them all.

use super::recording::{commit, record_own};
use super::signing::MemberSigner;
use crate::LinkError;
use causeway_api::LinkState;
use causeway_catalog::{CommandRefusal, FederationMember, RecordStatements, StatementCause};
use causeway_gateway_state::GatewayState;
use causeway_model::ClusterName;

/// Accepts the member `cluster` as an admitter, without an admitter's decision. If that is this
/// cluster, also tells the other members, each of which must confirm it too.
pub async fn confirm_takeover(
    state: &GatewayState,
    by: &str,
    cluster: &ClusterName,
) -> Result<(), LinkError> {
    let catalog = state.replica.registry.current().await?;
    let federation = catalog.require_federation()?;
    let roster = &federation.roster;
    let successor = roster.named(cluster).max_by_key(|member| member.id == federation.own);
    let successor =
        successor.ok_or_else(|| LinkError::MemberUnknown { cluster: cluster.clone() })?;
    if successor.is_admitter() {
        return Ok(());
    }
    let is_available = |member: &&FederationMember| {
        let link = catalog.link(&member.cluster.name).filter(|link| link.member == Some(member.id));
        member.id == federation.own
            || link.is_some_and(|link| {
                matches!(crate::link_state(state, link).0, LinkState::Up | LinkState::Paused)
            })
    };
    // The lost admitter may have returned after a takeover that other members have confirmed.
    let has_happened = state.links.unconfirmed_takeovers.lock().contains(&successor.id);
    if !has_happened
        && let Some(admitter) = roster.members().filter(|one| one.is_admitter()).find(is_available)
    {
        let cause = format!(
            "admitter {} is available; run `causeway federation promote {cluster}` there, or, if \
             it has just failed, wait until `causeway link list` shows its link as down",
            admitter.cluster.name
        );
        return Err(CommandRefusal::MembershipConflict { cause }.into());
    }
    let cause = StatementCause::Local;
    if successor.id != federation.own {
        let takeovers = [successor.id].into();
        let confirmation = RecordStatements { statements: Vec::new(), cause, takeovers };
        return commit(&state.replica, by, confirmation).await;
    }
    let draft = roster.draft_takeover(successor.id);
    let statement = MemberSigner::of(&state.replica)?.sign(draft)?;
    record_own(&state.replica, by, cause, vec![statement]).await
}
