//! Request hedging: sends a slow request to a second endpoint, if its rule allows.

use super::exchange::{AcceptedRequest, BufferedRequest, RequestOpener, read_final_head};
use super::interim::InterimForwarder;
use super::response_error::record_response_failure;
use crate::access_log::{AccessLogEntry, AttemptRole};
use crate::load_balancing::EndpointPick;
use crate::outbound::open_stream::StreamConnector;
use crate::outbound::opener::StreamOpener;
use crate::routing::{OutboundRoute, RoutedRequest};
use causeway_http::{MessageReadError, ResponseHead, is_denied, is_rate_limited};
use causeway_model::ReasonCode;
use causeway_runtime::{Drain, InSpan, log_span};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Which response is used.
pub(super) enum HedgeWinner {
    /// The first endpoint's response or error.
    First(Result<ResponseHead, MessageReadError>),
    /// The hedge's response.
    Second(Box<AcceptedRequest>, ResponseHead),
}

/// The response to a hedge.
struct HedgeResponse {
    accepted: AcceptedRequest,
    head: ResponseHead,
    access: AccessLogEntry,
}

/// Sends hedges and chooses between the two responses.
pub(super) struct HedgeSender {
    streams: Arc<StreamConnector>,
    drain: Drain,
}

impl HedgeSender {
    pub(super) fn new(streams: Arc<StreamConnector>, drain: Drain) -> Self {
        Self { streams, drain }
    }

    /// Awaits `first`, the response to a fully sent request, and sends a hedge if it takes longer
    /// than `after`. `access` becomes the winner's log entry.
    pub(super) async fn hedged(
        &self,
        mut first: Pin<&mut (impl Future<Output = Result<ResponseHead, MessageReadError>> + Send)>,
        routed: &RoutedRequest,
        after: Duration,
        opener: &RequestOpener,
        route: &OutboundRoute,
        access: &mut AccessLogEntry,
    ) -> HedgeWinner {
        let Some(mut copy) = opener.buffered() else {
            tracing::debug!("not hedging: the request cannot be copied");
            return HedgeWinner::First(first.await);
        };
        if let Ok(head) = timeout(after, &mut first).await {
            return HedgeWinner::First(head);
        }
        let permit = routed.try_acquire();
        if let Err(error) = &permit {
            tracing::debug!(%error, "not hedging");
            return HedgeWinner::First(first.await);
        }
        if !routed.may_hedge() {
            tracing::debug!("not hedging: the rule's hedge.budget is exhausted");
            return HedgeWinner::First(first.await);
        }
        tracing::debug!(?after, "hedging");
        opener.avoided().iter().for_each(|tried| copy.avoid(Some(*tried)));
        copy.avoid(access.endpoint());
        let mut other = access.for_hedge(self.drain.guard());
        other.set_reason(ReasonCode::Outrun);
        let hedge = pin!(self.send_hedge(copy, route.clone(), other));
        let mut hedge = hedge.in_span(|| log_span!("hedge"));
        let (head, hedge) = tokio::select! {
            biased;
            head = &mut first => match head {
                Ok(_) => (Some(head), None),
                Err(_) => (Some(head), hedge.await),
            },
            hedge = &mut hedge => (None, hedge),
        };
        match (head, hedge) {
            (first, Some(HedgeResponse { accepted, head, access: winner })) => {
                tracing::debug!("using the response to the hedge");
                let mut loser = std::mem::replace(access, winner);
                access.role = AttemptRole::Used;
                loser.role = AttemptRole::Unused;
                if let Some(Err(error)) = &first {
                    record_response_failure(error, &loser);
                    loser.record_failure(error.reason(), error);
                } else {
                    loser.pick().into_iter().for_each(EndpointPick::record_wait);
                    loser.set_reason(ReasonCode::Outrun);
                }
                HedgeWinner::Second(Box::new(accepted), head)
            }
            (Some(head), None) => HedgeWinner::First(head),
            (None, None) => HedgeWinner::First(first.await),
        }
    }

    /// Sends the hedge to another endpoint, or to the same one if there is no other. Returns `None`
    /// for errors, 5xx, rate limits and denials.
    async fn send_hedge(
        &self,
        mut copy: BufferedRequest,
        mut route: OutboundRoute,
        mut access: AccessLogEntry,
    ) -> Option<HedgeResponse> {
        let opened =
            Box::pin(self.streams.open_with_retries(&mut copy, &mut route, &mut access)).await;
        let mut accepted =
            opened.inspect_err(|failure| access.record_failure(failure.reason(), failure)).ok()?;
        access.mark_connected();
        let head = read_final_head(&mut accepted.reader, &InterimForwarder::default()).await;
        let head = head.inspect_err(|error| access.record_failure(error.reason(), error)).ok()?;
        access.record_peer_response(&head);
        let is_usable = !head.status.is_server_error()
            && !is_rate_limited(&head.headers)
            && !is_denied(&head.headers);
        is_usable.then_some(HedgeResponse { accepted, head, access })
    }
}
