//! Looks up a virtual address or its name, in the cache or through gateways.

use super::hedged_query::{GatewayQuery, QUERY_TIMEOUT, query_gateways};
use super::session_request::SessionRequest;
use super::shared_state::ClientState;
use super::vips::{NamedVip, VipQuery, VipQueryError, VipQueryReply, VipQueryResult};
use causeway_wire::control::MAX_PENDING_VIP_REQUESTS;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

impl GatewayQuery for VipQuery {
    type Answer = NamedVip;

    fn into_request(self, reply: oneshot::Sender<VipQueryReply>) -> SessionRequest {
        SessionRequest::Vip { query: self, reply }
    }
}

/// Resolves `query` from the cache or through a gateway. Dropping the future does not cancel the
/// query, because others may be waiting for it; it times out after [`QUERY_TIMEOUT`].
pub(super) async fn resolve(shared: &Arc<ClientState>, query: VipQuery) -> VipQueryResult {
    if let Some(known) = shared.vips.cached(&query) {
        return Ok(known);
    }
    let mut answer = start_or_join_query(shared, query)?;
    // the sender is only dropped when the runtime shuts down
    let answered = answer.wait_for(Option::is_some).await.ok().and_then(|answer| answer.clone());
    answered.unwrap_or(Err(VipQueryError::NoGateway))
}

/// Starts a query, or joins an identical one in flight. Returns a receiver for the result.
fn start_or_join_query(
    shared: &Arc<ClientState>,
    query: VipQuery,
) -> Result<watch::Receiver<Option<VipQueryResult>>, VipQueryError> {
    let mut in_flight = shared.vips.in_flight();
    // an identical query may have ended since the caller looked at the cache
    if let Some(known) = shared.vips.cached(&query) {
        return Ok(watch::channel(Some(Ok(known))).1);
    }
    let full = in_flight.len() >= MAX_PENDING_VIP_REQUESTS;
    let slot = match in_flight.entry(query.clone()) {
        Entry::Occupied(same) => return Ok(same.get().clone()),
        Entry::Vacant(_) if full => return Err(VipQueryError::too_many()),
        Entry::Vacant(slot) => slot,
    };
    let (sender, answer) = watch::channel(None);
    slot.insert(answer.clone());
    drop(in_flight);
    let shared = shared.clone();
    tokio::spawn(async move {
        let result = match timeout(QUERY_TIMEOUT, query_gateways(&shared, &query)).await {
            Ok(Some(result)) => result.map_err(VipQueryError::from),
            Ok(None) => Err(VipQueryError::NoGateway),
            Err(_) => Err(VipQueryError::Timeout),
        };
        match &result {
            Ok(known) => {
                if shared.vips.insert(known.clone()) {
                    shared.storage.save_later();
                }
            }
            Err(error) => {
                shared.metrics.vip_failures.inc();
                tracing::debug!(?query, %error, "cannot look up a virtual address");
            }
        }
        // remove only after caching, so that later callers find the result
        shared.vips.in_flight().remove(&query);
        sender.send_replace(Some(result));
    });
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::super::hedged_query::{HEDGE_DELAY, query_hedged};
    use super::*;
    use causeway_model::Vip;
    use causeway_wire::view::Refusal;
    use std::time::Duration;
    use tokio::sync::mpsc;

    fn refusal(reason: &str) -> Refusal {
        Refusal { request: 1, reason: reason.into(), message: "no".into() }
    }

    /// A session that replies to each query with the result of `respond`, or ends.
    fn session(
        respond: impl Fn(VipQuery) -> Option<VipQueryReply> + Send + 'static,
    ) -> mpsc::Sender<SessionRequest> {
        let (requests, mut receiver) = mpsc::channel(8);
        tokio::spawn(async move {
            while let Some(SessionRequest::Vip { query, reply }) = receiver.recv().await {
                let Some(response) = respond(query) else { return };
                let _ = reply.send(response);
            }
        });
        requests
    }

    fn known(query: VipQuery) -> Option<VipQueryReply> {
        match query {
            VipQuery::Name(name) => Some(Ok((name, Vip::new(7).unwrap()))),
            VipQuery::Address(_) => None,
        }
    }

    #[tokio::test]
    async fn one_successful_gateway_is_enough() {
        let query = VipQuery::Name("web.shop".parse().unwrap());
        let expected = known(query.clone()).unwrap();
        for reason in ["service-unknown", "no-quorum"] {
            for _ in 0..8 {
                let sessions = vec![
                    session(move |_| Some(Err(refusal(reason)))),
                    session(known),
                    session(|_| None),
                ];
                assert_eq!(query_hedged(sessions, &query).await, Some(expected.clone()));
            }
        }
        assert_eq!(query_hedged(Vec::new(), &query).await, None);
        assert_eq!(query_hedged(vec![session(|_| None), session(|_| None)], &query).await, None);
    }

    #[tokio::test]
    async fn the_more_specific_refusal_wins() {
        let query = VipQuery::Name("web.shop".parse().unwrap());
        for _ in 0..8 {
            let sessions = vec![
                session(|_| Some(Err(refusal("service-unknown")))),
                session(|_| Some(Err(refusal("no-quorum")))),
                session(|_| None),
            ];
            assert_eq!(query_hedged(sessions, &query).await, Some(Err(refusal("no-quorum"))));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_unresponsive_gateway_costs_one_hedge_delay() {
        let query = VipQuery::Name("web.shop".parse().unwrap());
        let began = tokio::time::Instant::now();
        let (silent, mut unread) = mpsc::channel(8);
        for _ in 0..8 {
            let result = query_hedged(vec![silent.clone(), session(known)], &query).await;
            assert_eq!(result, known(query.clone()));
        }
        assert!(unread.try_recv().is_ok(), "it was never asked first");
        assert!(
            began.elapsed() <= 8 * HEDGE_DELAY + Duration::from_millis(10),
            "{:?}",
            began.elapsed()
        );
    }
}
