//! Hedged queries that any gateway can serve.

use super::session_request::SessionRequest;
use super::shared_state::ClientState;
use super::vips::is_unknown_reason;
use causeway_wire::view::Refusal;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Total timeout for a query across all gateways.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before also querying the next gateway. Longer than a registry write, and much shorter than
/// detecting a dead connection.
pub(super) const HEDGE_DELAY: Duration = Duration::from_millis(300);
/// How often to check for sessions while there are none.
const SESSION_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A query that can be sent on any session.
pub(super) trait GatewayQuery: Clone + Send + 'static {
    /// The response type.
    type Answer: Send + 'static;

    /// Converts the query into a session request.
    fn into_request(self, reply: oneshot::Sender<Result<Self::Answer, Refusal>>) -> SessionRequest;
}

/// Queries current and new sessions until one responds. Returns `None` if the sidecar is isolated
/// or shutting down.
pub(super) async fn query_gateways<Q: GatewayQuery>(
    shared: &ClientState,
    query: &Q,
) -> Option<Result<Q::Answer, Refusal>> {
    let mut state = shared.sessions.status.subscribe();
    loop {
        if shared.sessions.leaving.is_cancelled()
            || state.borrow_and_update().isolated_since.is_some()
        {
            return None;
        }
        if let Some(response) = query_hedged(shared.sessions.requests(), query).await {
            return Some(response);
        }
        // no session yet: the sidecar has just started or is reconnecting
        let _ = timeout(SESSION_POLL_INTERVAL, state.changed()).await;
    }
}

/// Queries the sessions in turn, adding the next one when one is slow. Returns `None` if none
/// responded. Continues after a refusal because registry replicas may lag.
pub(super) async fn query_hedged<Q: GatewayQuery>(
    mut sessions: Vec<mpsc::Sender<SessionRequest>>,
    query: &Q,
) -> Option<Result<Q::Answer, Refusal>> {
    if !sessions.is_empty() {
        // spread queries over the gateways
        let first = rand::random_range(0..sessions.len());
        sessions.rotate_left(first);
    }
    let mut sessions = sessions.into_iter();
    let mut in_flight = JoinSet::new();
    let mut refused = None;
    while sessions.len() > 0 || !in_flight.is_empty() {
        if let Some(session) = sessions.next() {
            in_flight.spawn(query_session(session, query.clone()));
        }
        let wait = if sessions.len() > 0 { HEDGE_DELAY } else { QUERY_TIMEOUT };
        match timeout(wait, in_flight.join_next()).await {
            Ok(Some(Ok(Some(Ok(known))))) => return Some(Ok(known)),
            Ok(Some(Ok(Some(Err(refusal))))) => {
                tracing::debug!(cause = refusal.message, "a gateway refused a query");
                refused = Some(more_specific_refusal(refused, refusal))
            }
            Ok(_) => tracing::debug!("a session ended before it answered a query"),
            Err(_) => tracing::debug!(?wait, "a gateway is slow to answer a query"),
        }
    }
    refused.map(Err)
}

/// Queries one session. Returns `None` if it ends first.
async fn query_session<Q: GatewayQuery>(
    session: mpsc::Sender<SessionRequest>,
    query: Q,
) -> Option<Result<Q::Answer, Refusal>> {
    let (reply, response) = oneshot::channel();
    session.send(query.into_request(reply)).await.ok()?;
    response.await.ok()
}

/// Prefers the more informative refusal: any reason other than "unknown" means that the gateway
/// knew the name.
fn more_specific_refusal(one: Option<Refusal>, other: Refusal) -> Refusal {
    match one {
        Some(one) if !is_unknown_reason(&one.reason) => one,
        _ => other,
    }
}
