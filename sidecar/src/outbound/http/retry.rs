//! Retries and per-attempt timeouts of routed requests.

use super::exchange::{
    AcceptedRequest, ReceivedResponse, RequestOpener, RouteGuards, read_final_head, upload,
};
use super::hedge::{HedgeSender, HedgeWinner};
use super::mirror::MirrorSender;
use super::response_error::{record_response_failure, response_error};
use crate::access_log::{AccessLogEntry, AwaitedStep};
use crate::config::BalanceConfig;
use crate::outbound::OutboundAdmission;
use crate::outbound::error::{OutboundError, connection_lost, is_retryable_refusal};
use crate::outbound::lost_endpoint::wait_lost;
use crate::outbound::open_stream::StreamConnector;
use crate::peer::StreamPeer;
use crate::routing::{BackendOutcome, OutboundRoute, RoutedRequest};
use causeway_balance::EndpointFault;
use causeway_http::{REASON, ResponseHead, is_denied, is_rate_limited};
use causeway_model::ReasonCode;
use causeway_policy::route::AttemptFailure as Cause;
use http::{Method, StatusCode};
use prometheus_client::metrics::counter::Counter;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout_at};

/// An attempt that an endpoint accepted.
struct RequestAttempt {
    accepted: AcceptedRequest,
    /// The response head; `None` if the request outgrew the replay buffer or was truncated first.
    head: Option<ResponseHead>,
}

/// Sends the requests that match a route rule.
pub(super) struct RoutedSender {
    streams: Arc<StreamConnector>,
    hedges: HedgeSender,
    mirrors: Arc<MirrorSender>,
    config: BalanceConfig,
    retries: Counter,
}

impl RoutedSender {
    pub(super) fn new(
        admission: &OutboundAdmission,
        streams: &Arc<StreamConnector>,
        config: BalanceConfig,
    ) -> Self {
        Self {
            streams: Arc::clone(streams),
            hedges: HedgeSender::new(Arc::clone(streams), admission.drain.clone()),
            mirrors: Arc::new(MirrorSender::new(admission.clone(), Arc::clone(streams))),
            config,
            retries: admission.metrics.proxy.retries.clone(),
        }
    }

    /// Sends the request and awaits the response, applying the rule's timeouts and retry policy.
    pub(super) async fn exchange(
        &self,
        routed: &RoutedRequest,
        method: &Method,
        mut opener: RequestOpener,
        route: &mut OutboundRoute,
        access: &mut AccessLogEntry,
    ) -> Result<ReceivedResponse, OutboundError> {
        routed.record_request();
        opener.set_session(routed.session);
        let detects_outliers = routed.matched.rule.spec().outlier_detection.is_some();
        if detects_outliers {
            self.streams.picker().balancer(route).set_rule(&routed.matched.rule);
        }
        let mut prior_attempts = 0;
        loop {
            access.await_step(AwaitedStep::Local(ReasonCode::MaxRequests));
            let acquired = async { routed.acquire().await.map_err(OutboundError::from) };
            let mut permit = with_deadline(routed.deadline.at(), acquired).await?;
            let began = Instant::now();
            let until = routed.deadline.for_response_head(began);
            access.dst = None;
            let hedge = routed.hedge_delay(method).map(|after| (routed, after));
            let attempt =
                with_deadline(until, self.attempt_request(&mut opener, hedge, route, access)).await;
            if let Ok(RequestAttempt { head: Some(head), .. }) = &attempt {
                if let Some(pick) = access.pick()
                    && detects_outliers
                    && head.status.is_server_error()
                {
                    pick.record_outlier_status();
                }
                access.record_peer_response(head);
            }
            if let Err(failure) = &attempt {
                tracing::debug!(reason = %failure.reason(), %failure, "got no response");
            }
            // a shorter timeout is not held against the endpoint
            let min_time = self.config.attempt_timeout.get() / 10;
            let too_short = matches!(&attempt, Err(OutboundError::RequestTimeout { .. }))
                && !routed.deadline.is_backend_timeout(began, Instant::now(), min_time);
            let (causes, end) = if too_short {
                (vec![Cause::TimedOut], None)
            } else {
                classify_attempt(&attempt, access)
            };
            let recorded = too_short || end.is_some();
            if let Some((permit, end)) = permit.as_mut().zip(end) {
                permit.record(end);
            }
            if prior_attempts == 0 && !routed.mirrors.is_empty() {
                match opener.buffered() {
                    Some(request) => self.mirrors.mirror(&request, &routed.mirrors, access.trace),
                    None => tracing::debug!("not mirroring: the request cannot be copied"),
                }
            }
            let pause = match routed.retry() {
                Some(_) => {
                    routed.retry_delay(method, &causes, prior_attempts, opener.is_replayable())
                }
                None => self.default_retry_delay(&attempt, &mut opener, prior_attempts),
            };
            let Some(pause) = pause else {
                if routed.retry().is_none() && !causes.is_empty() {
                    tracing::debug!(?causes, "not retrying: the rule has no retry policy");
                }
                let response = finish(opener, attempt?, until, access).await;
                let end = match &response {
                    _ if access.wait().is_some_and(|wait| wait.upload_error().is_some()) => None,
                    Ok(response) => classify_response(&response.head).1,
                    // the client's slow upload may have caused the timeout
                    Err(OutboundError::RequestTimeout { .. })
                        if !routed.deadline.is_backend_timeout(
                            began,
                            Instant::now(),
                            Duration::MAX,
                        ) =>
                    {
                        None
                    }
                    Err(_) => Some(BackendOutcome::Failed),
                };
                if let Some((permit, end)) = permit.as_mut().zip(end)
                    && !recorded
                {
                    permit.record(end);
                }
                let mut response = response?;
                response.guards = RouteGuards {
                    permit,
                    deadline: routed.deadline.for_response_end(began).map(Into::into),
                };
                return Ok(response);
            };
            tracing::debug!(?causes, ?pause, retry = prior_attempts + 1, "retrying");
            self.retries.inc();
            opener.avoid(access.endpoint());
            drop((attempt, permit));
            sleep(pause).await;
            prior_attempts += 1;
        }
    }

    /// The default without a retry policy: resend immediately if the endpoint failed before
    /// responding and a resend is safe.
    fn default_retry_delay(
        &self,
        attempt: &Result<RequestAttempt, OutboundError>,
        opener: &mut RequestOpener,
        prior_attempts: u32,
    ) -> Option<Duration> {
        let gone = match attempt {
            Err(OutboundError::Connection { .. }) => opener.may_repeat(),
            Err(OutboundError::Undelivered { .. }) => opener.is_replayable(),
            Ok(RequestAttempt { head: Some(head), .. }) => opener.take_crash_retry(head),
            _ => false,
        };
        (gone && prior_attempts + 1 < self.config.attempts).then_some(Duration::ZERO)
    }

    /// Makes one attempt: opens a stream and sends the replayable part of the body while awaiting
    /// the response.
    async fn attempt_request(
        &self,
        opener: &mut RequestOpener,
        hedge: Option<(&RoutedRequest, Duration)>,
        route: &mut OutboundRoute,
        access: &mut AccessLogEntry,
    ) -> Result<RequestAttempt, OutboundError> {
        let mut accepted = Box::pin(self.streams.open_with_retries(opener, route, access)).await?;
        access.mark_connected();
        let received = {
            let AcceptedRequest { writer, reader, rest, lease } = &mut accepted;
            let interim = opener.interim.clone();
            let mut head = pin!(read_final_head(reader, &interim));
            let all = tokio::select! {
                biased;
                head = &mut head => Err(head),
                all = opener.send_body(writer, rest, &access.meter) => Ok(
                    all.map_err(|attempt| attempt.failure)?
                ),
            };
            let may_repeat = opener.may_repeat();
            match (all, hedge) {
                (Err(head), _) => Some(head),
                (Ok(false), _) => None,
                (Ok(true), None) => Some(unless_lost(head, may_repeat, lease.peer(), route).await?),
                (Ok(true), Some((routed, after))) => {
                    let watched = route.clone();
                    let hedged =
                        Box::pin(self.hedges.hedged(head, routed, after, opener, route, access));
                    match unless_lost(hedged, may_repeat, lease.peer(), &watched).await? {
                        HedgeWinner::First(head) => Some(head),
                        HedgeWinner::Second(accepted, head) => {
                            return Ok(RequestAttempt { accepted: *accepted, head: Some(head) });
                        }
                    }
                }
            }
        };
        let head = received.transpose().map_err(|error| {
            record_response_failure(&error, access);
            response_error(&error, access)
        })?;
        Ok(RequestAttempt { accepted, head })
    }
}

/// Awaits a `response`. If the request `may_repeat`, fails once its endpoint is lost.
async fn unless_lost<T>(
    response: impl Future<Output = T>,
    may_repeat: bool,
    peer: &StreamPeer,
    route: &OutboundRoute,
) -> Result<T, OutboundError> {
    tokio::select! {
        biased;
        response = response => Ok(response),
        () = wait_lost(peer, route), if may_repeat => {
            Err(connection_lost(peer, ReasonCode::InstanceGone, "its sidecar is silent".to_owned()))
        }
    }
}

/// Awaits `work`, failing with a request timeout at `until`.
pub(super) async fn with_deadline<T>(
    until: Option<Instant>,
    work: impl Future<Output = Result<T, OutboundError>>,
) -> Result<T, OutboundError> {
    let Some(until) = until else { return work.await };
    let began = Instant::now();
    let late = |_| Err(OutboundError::RequestTimeout { after: began.elapsed() });
    timeout_at(until.into(), work).await.unwrap_or_else(late)
}

/// Completes the last attempt. Uploads the rest of a request that was too long to replay.
async fn finish(
    opener: RequestOpener,
    RequestAttempt { accepted, head }: RequestAttempt,
    until: Option<Instant>,
    access: &AccessLogEntry,
) -> Result<ReceivedResponse, OutboundError> {
    match head {
        Some(head) => Ok(ReceivedResponse::new(opener, accepted, head)),
        None => {
            let rest = async {
                upload(opener, accepted).await.map_err(|error| response_error(&error, access))
            };
            with_deadline(until, rest).await
        }
    }
}

/// Returns an attempt's retry causes and its outcome for the backend's circuit breaker.
fn classify_attempt(
    attempt: &Result<RequestAttempt, OutboundError>,
    access: &AccessLogEntry,
) -> (Vec<Cause>, Option<BackendOutcome>) {
    match attempt {
        Ok(RequestAttempt { head: Some(head), .. }) => classify_response(head),
        Ok(RequestAttempt { head: None, .. }) | Err(OutboundError::ClientGone) => {
            (Vec::new(), None)
        }
        Err(OutboundError::RequestTimeout { .. }) => {
            // the endpoint accepted the request but did not respond
            if let Some(pick) = access.pick()
                && access.dst.is_some()
            {
                pick.record_failure(EndpointFault::Hung);
            }
            (vec![Cause::TimedOut], Some(BackendOutcome::Lost))
        }
        Err(OutboundError::ResetStream { .. }) => {
            (vec![Cause::Reset], Some(BackendOutcome::Failed))
        }
        // the request was sent and may have been executed
        Err(OutboundError::Timeout { .. }) if access.dst.is_some() => {
            (vec![Cause::TimedOut], Some(BackendOutcome::Lost))
        }
        Err(OutboundError::Refused { code, .. }) if !is_retryable_refusal(*code) => {
            (Vec::new(), None)
        }
        Err(OutboundError::Refused { .. } | OutboundError::Undelivered { .. }) => {
            (vec![Cause::Refused], Some(BackendOutcome::Lost))
        }
        Err(OutboundError::Connection { .. }) if access.dst.is_some() => {
            (vec![Cause::Reset], Some(BackendOutcome::Failed))
        }
        Err(_) => (vec![Cause::Connect], Some(BackendOutcome::Failed)),
    }
}

fn classify_response(head: &ResponseHead) -> (Vec<Cause>, Option<BackendOutcome>) {
    if is_denied(&head.headers) {
        return (Vec::new(), None);
    }
    if is_rate_limited(&head.headers) {
        // endpoints count separately, so a retry would bypass the limit; the backend was never
        // reached
        return (Vec::new(), None);
    }
    let grpc = if head.empty { head.headers.get("grpc-status") } else { None };
    let code = grpc.and_then(|code| code.to_str().ok()?.parse().ok()).filter(|code| *code != 0);
    let mut causes: Vec<Cause> = code.map(Cause::Grpc).into_iter().collect();
    if head.status.is_client_error() || head.status.is_server_error() {
        causes.push(Cause::Status(head.status));
    }
    // the server's sidecar sends this when the application closed the connection
    if head.headers.contains_key(REASON) && head.status == StatusCode::BAD_GATEWAY {
        causes.push(Cause::Reset);
    }
    let end = match head.status {
        StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => BackendOutcome::Lost,
        status if status.is_server_error() => BackendOutcome::Failed,
        _ => BackendOutcome::Succeeded,
    };
    (causes, Some(end))
}
