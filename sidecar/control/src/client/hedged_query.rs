//! Questions that any gateway may answer.

use super::session::SessionRequest;
use super::shared_state::ClientState;
use super::vips::is_unknown_reason;
use causeway_wire::view::Refusal;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// How long a question may take, all gateways that are asked together.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long one gateway has until another one is asked, too: more than a change of the registry takes, and far less than it takes until
/// the connection to a gateway that was killed counts as lost.
pub(super) const HEDGE_DELAY: Duration = Duration::from_millis(300);
/// How soon gateways are looked for again when there is none to ask.
const SESSION_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A question.
pub(super) trait GatewayQuery: Clone + Send + 'static {
    /// What answers it.
    type Answer: Send + 'static;

    /// The question as a session takes it.
    fn into_request(self, reply: oneshot::Sender<Result<Self::Answer, Refusal>>) -> SessionRequest;
}

/// Asks the gateways that there are, and those that come, until one has answered. Nothing if no gateway has answered for a while, or this
/// sidecar is leaving.
pub(super) async fn query_gateways<Q: GatewayQuery>(
    shared: &ClientState,
    query: &Q,
) -> Option<Result<Q::Answer, Refusal>> {
    let mut state = shared.status.subscribe();
    loop {
        if shared.leaving.is_cancelled() || state.borrow_and_update().isolated_since.is_some() {
            return None;
        }
        if let Some(response) = query_hedged(shared.sessions(), query).await {
            return Some(response);
        }
        // this sidecar has just started, or its sessions have ended and others are being made
        let _ = timeout(SESSION_POLL_INTERVAL, state.changed()).await;
    }
}

/// Asks one session after the other, the next one as well when one is slow; nothing if all ended meanwhile. What one refuses another may
/// know: replicas of the registry lag behind each other.
pub(super) async fn query_hedged<Q: GatewayQuery>(
    mut sessions: Vec<mpsc::Sender<SessionRequest>>,
    query: &Q,
) -> Option<Result<Q::Answer, Refusal>> {
    if !sessions.is_empty() {
        // every gateway is the first one of some questions
        let first = rand::random_range(0..sessions.len());
        sessions.rotate_left(first);
    }
    let (mut sessions, mut in_flight, mut refused) = (sessions.into_iter(), JoinSet::new(), None);
    while sessions.len() > 0 || !in_flight.is_empty() {
        if let Some(session) = sessions.next() {
            in_flight.spawn(query_session(session, query.clone()));
        }
        let wait = if sessions.len() > 0 { HEDGE_DELAY } else { QUERY_TIMEOUT };
        match timeout(wait, in_flight.join_next()).await {
            Ok(Some(Ok(Some(Ok(known))))) => return Some(Ok(known)),
            Ok(Some(Ok(Some(Err(refusal))))) => refused = Some(more_specific_refusal(refused, refusal)),
            // it is slow, or its session has ended
            _ => {}
        }
    }
    refused.map(Err)
}

/// What one session says; nothing if it ends before.
async fn query_session<Q: GatewayQuery>(
    session: mpsc::Sender<SessionRequest>,
    query: Q,
) -> Option<Result<Q::Answer, Refusal>> {
    let (reply, response) = oneshot::channel();
    session.send(query.into_request(reply)).await.ok()?;
    response.await.ok()
}

/// Of two refusals the one that says more: a gateway that could not do it knew the name.
fn more_specific_refusal(one: Option<Refusal>, other: Refusal) -> Refusal {
    match one {
        Some(one) if !is_unknown_reason(&one.reason) => one,
        _ => other,
    }
}
