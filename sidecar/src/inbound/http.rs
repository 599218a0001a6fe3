//! The pipeline of an inbound HTTP request, for every kind of caller.
//!
//! | step                                                 | details in  |
//! |------------------------------------------------------|-------------|
//! | decide: limits, authorization servers, token, rules  | `admission` |
//! | connect to the application                           | `upstream`  |
//! | decide again, if the policy has changed by now       | `admission` |
//! | send, and relay the response until a policy forbids  | this file   |
//!
//! `stream_request` brings the requests of sidecars and of the ingress here, and `plaintext` those
//! of callers without a sidecar. Each has a [`Responder`] for the way back.

mod admission;
mod client_limits;
mod external_checks;
mod failure;
mod half_close;
mod held_body;
mod upstream;

pub(super) use admission::supervise_upload;
pub(super) use client_limits::client_limits;
pub(super) use failure::{RequestFailure, closed_response};
pub(super) use half_close::HalfCloseForwarder;

use super::call::InboundCall;
use super::refusal::violation;
use super::request::InboundRequest;
use crate::access_log::{AccessLogEntry, grpc_status};
use crate::external_auth::ClientHeaderEdits;
use crate::load_balancing::status_outcome;
use admission::Admission;
use bytes::Bytes;
use causeway_balance::{CallOutcome, LoadReport};
use causeway_http::{
    AppBody, AppHttpVersion, AppSender, InterimResponses, ReplayBody, RequestHead, ResponseHead,
    SendRequestError, binds_connection, content_length,
};
use causeway_wire::data::REQUEST_ACCEPT_DELAY;
use held_body::HeldBody;
use http::{HeaderMap, Request, Response, Version};
use hyper::body::Body;
use std::fmt::Display;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use upstream::{StreamPermit, Upstream};

/// Well below the default connect timeout, and above a normal authorization check.
const SLOW_DECISION: Duration = Duration::from_millis(500);

/// Passes what the application sends on to one kind of caller. It makes no decisions.
pub(super) trait Responder: Send {
    /// Where the interim responses to a request with `headers` go.
    fn interim_responses(&self, headers: &HeaderMap) -> InterimResponses;

    /// Reports that the request is being served, with the interim responses that were queued.
    fn send_progress(&mut self, interim: Vec<Bytes>) -> impl Future<Output = ()> + Send;

    /// Sets the load report to send with the response, if this kind of caller can use one.
    fn set_load(&mut self, _load: LoadReport) {}

    /// The changes to make in whichever response is sent.
    fn header_edits(&mut self) -> &mut ClientHeaderEdits;

    /// Sends the response to its end, and records how it ended. Calls `on_frame` for each frame of
    /// the body.
    fn send_response(
        &mut self,
        response: &mut Response<AppBody>,
        on_frame: impl FnMut() + Send,
        access: &mut AccessLogEntry,
    ) -> impl Future<Output = ()> + Send;

    /// Sends a response that switches protocols, and relays the tunnel to its end.
    fn relay_tunnel(
        &mut self,
        response: &mut Response<AppBody>,
        sender: AppSender,
        access: &mut AccessLogEntry,
    ) -> impl Future<Output = ()> + Send;
}

/// The body of an inbound request.
pub(super) trait RequestBody:
    Body<Data = Bytes, Error: Display + Send> + Send + Unpin + 'static
{
}

impl<B: Body<Data = Bytes, Error: Display + Send> + Send + Unpin + 'static> RequestBody for B {}

/// Serves one request. Dropping the future tells the application to stop working on it.
/// [`supervise_upload`] must follow.
pub(super) async fn serve_request(
    call: &InboundCall<'_>,
    request: &mut InboundRequest,
    body: impl RequestBody,
    responder: &mut impl Responder,
    half_close: &HalfCloseForwarder,
    access: &mut AccessLogEntry,
) -> Result<(), RequestFailure> {
    let mut admission = Admission::new(call, request);
    let _permit = if admission.may_ask_servers() {
        let decided = Box::pin(decide_with_progress(call, &mut admission, responder, access)).await;
        responder.header_edits().extend(std::mem::take(&mut admission.for_client));
        decided?
    } else {
        admission.decide(access).await?;
        Upstream::reserve(call)?
    };
    let mut upstream = Upstream::select(call, admission.request())?;
    let replay_interest = Arc::new(());
    let body = HeldBody::new(body, call);
    let mut body = ReplayBody::new(access.watch_upload(body), &replay_interest);
    let interim = responder.interim_responses(&admission.request().head.headers);
    let mut measured = upstream.measure();
    if let Some(measured) = &mut measured
        && let Some(wait) = access.wait()
    {
        measured.watch_caller(wait);
    }
    let mut sender = upstream.connect(&admission.request().head).await?;
    access.mark_connected();
    let mut response = loop {
        if admission.update_policy() {
            let decided = admission.decide(access).await;
            responder.header_edits().extend(std::mem::take(&mut admission.for_client));
            decided?;
        }
        let head = &admission.request().head;
        let outgoing = outgoing_request(call, head, sender.version(), body, access)?;
        half_close.set_connection(sender.half_close());
        let sent = tokio::select! {
            biased;
            refused = admission.revoked() => return Err(RequestFailure::Revoked(refused)),
            sent = send(&mut sender, outgoing, &interim, responder, access) => sent,
        };
        body = match sent {
            Ok(response) => break response,
            Err(failed) => {
                upstream.prepare_resend(head, sender.version(), failed).inspect_err(|_| {
                    if let Some(measured) = &mut measured {
                        measured.finish(CallOutcome::Failed, Duration::ZERO);
                    }
                })?
            }
        };
        drop(sender);
        sender = upstream.connect(head).await?;
    };
    drop(replay_interest);
    let outcome = status_outcome(Some(response.status().as_u16()), grpc_status(response.headers()));
    let upload = access.upload_time();
    let is_early = outcome == CallOutcome::Succeeded && may_precede_work(&response);
    if let Some(load) = measured.as_mut().and_then(|measured| {
        if is_early { measured.early_report() } else { measured.finish(outcome, upload) }
    }) {
        responder.set_load(load);
    }
    admission.set_upload(sender.take_upload());
    let request = admission.request();
    let is_logged_in =
        binds_connection(&request.head.headers) || binds_connection(response.headers());
    let end_wait = || {
        if let Some(measured) = &mut measured {
            measured.finish(outcome, upload);
        }
    };
    let used = tokio::select! {
        biased;
        refused = admission.revoked() => return Err(RequestFailure::Revoked(refused)),
        used = relay_response(request, &mut response, sender, responder, end_wait, access) => used,
    };
    drop(response);
    if let Some(measured) = &measured
        && !outcome.is_error()
        && let Some(http) = &access.http
        && http.outcome().is_error()
    {
        measured.record_late_failure(http.outcome());
    }
    if let Some(sender) = used
        && !(is_logged_in && upstream.is_shared())
    {
        tokio::select! {
            biased;
            _ = admission.revoked(), if request.upload.is_some() => {}
            () = upstream.release(sender) => {}
        }
    }
    Ok(())
}

/// Whether the application may have sent the head before doing the work.
fn may_precede_work(response: &Response<AppBody>) -> bool {
    !response.body().is_end_stream() && content_length(response.headers()).is_none()
}

/// Reports progress during a slow decision, which would otherwise end at the caller's connect
/// timeout instead of the authorization server's.
async fn decide_with_progress<'a>(
    call: &'a InboundCall<'a>,
    admission: &mut Admission<'_>,
    responder: &mut impl Responder,
    access: &mut AccessLogEntry,
) -> Result<StreamPermit<'a>, RequestFailure> {
    let mut decision = pin!(admission.decide(access));
    if let Ok(decided) = timeout(SLOW_DECISION, &mut decision).await {
        decided?;
        return Ok(Upstream::reserve(call)?);
    }
    // after progress, the caller cannot try another endpoint
    let permit = Upstream::reserve(call)?;
    responder.send_progress(Vec::new()).await;
    decision.await?;
    Ok(permit)
}

/// Builds the request for a connection that uses `negotiated`.
fn outgoing_request<B>(
    call: &InboundCall<'_>,
    head: &RequestHead,
    negotiated: AppHttpVersion,
    body: B,
    access: &AccessLogEntry,
) -> Result<Request<B>, RequestFailure> {
    let version = match negotiated {
        AppHttpVersion::Http2 => Version::HTTP_2,
        AppHttpVersion::Http1 if head.version == Version::HTTP_2 => Version::HTTP_11,
        AppHttpVersion::Http1 => head.version,
    };
    let mut request = head.request_in(version, body).map_err(|error| violation(&error))?;
    if !call.is_unmeshed() {
        // only now, so that policies see the caller's headers
        access.trace.write_headers(request.headers_mut());
    }
    Ok(request)
}

/// Sends `request`, and waits for the head of its response.
async fn send<B: RequestBody>(
    sender: &mut AppSender,
    request: Request<B>,
    interim: &InterimResponses,
    responder: &mut impl Responder,
    access: &mut AccessLogEntry,
) -> Result<Response<AppBody>, SendRequestError<B>> {
    match sender {
        AppSender::Http1(connection) => {
            let response = pin!(connection.send(request, interim));
            await_response(response, interim, responder, access).await
        }
        AppSender::Http2(stream) => {
            let response = pin!(stream.send(request, interim));
            await_response(response, interim, responder, access).await
        }
    }
}

/// Awaits the response and forwards interim responses. Reports progress without them after
/// [`REQUEST_ACCEPT_DELAY`].
async fn await_response<T>(
    mut response: Pin<&mut impl Future<Output = T>>,
    interim: &InterimResponses,
    responder: &mut impl Responder,
    access: &mut AccessLogEntry,
) -> T {
    let mut is_waiting = false;
    let response = loop {
        tokio::select! {
            biased;
            response = &mut response => break response,
            () = interim.wait() => responder.send_progress(interim.take()).await,
            () = sleep(REQUEST_ACCEPT_DELAY), if !is_waiting => {
                is_waiting = true;
                access.mark_waiting();
                responder.send_progress(Vec::new()).await;
            }
        }
    };
    let late = interim.take();
    if !late.is_empty() {
        responder.send_progress(late).await;
    }
    response
}

/// Relays `response` to its end. Returns its connection, unless that has become a tunnel.
async fn relay_response(
    request: &InboundRequest,
    response: &mut Response<AppBody>,
    sender: AppSender,
    responder: &mut impl Responder,
    mut end_wait: impl FnMut() + Send,
    access: &mut AccessLogEntry,
) -> Option<AppSender> {
    if request.may_switch_protocol() && ResponseHead::is_tunnel_of(response, &request.head.method) {
        tracing::debug!("switching protocols");
        end_wait();
        Box::pin(responder.relay_tunnel(response, sender, access)).await;
        return None;
    }
    responder.send_response(response, &mut end_wait, access).await;
    end_wait();
    Some(sender)
}
