//! One plaintext HTTP request: authorize, send to the application, relay the response.

mod response;

use super::{DialedApplication, PlaintextCall, reason};
use crate::access_log::{AccessLogEntry, HttpLogFields};
use crate::inbound::authorization::{
    AdmittedRequest, PortAccess, PortPolicies, RequestRejection, wait_policy_refusal,
};
use crate::inbound::http::MAX_SEND_ATTEMPTS;
use crate::inbound::http::half_close::HalfCloseForwarder;
use crate::inbound::http::upstream_error::UpstreamRequestError;
use crate::inbound::refusal::StreamRefusal;
use crate::local_response::{ErrorFormat, LocalResponse, denial_prefix};
use crate::metrics::TrafficDirection;
use causeway_http::{
    AppBody, AppConnectionPool, AppHttpVersion, AppSender, InterimResponses, InterimSender,
    RefusingHop, ReplayBody, RequestHead, ResetStream, SendRequestError, sanitize_from_peer,
};
use causeway_wire::CloseCode;
use http::{Request, Response, Version};
use http_body_util::{BodyExt, Full};
use parking_lot::Mutex;
use response::{PlaintextExchange, RequestedUpgrade};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use tokio::sync::SetOnce;
use tokio_util::task::AbortOnDropHandle;

/// State shared by the requests of one connection.
pub(super) struct PlaintextSession {
    pub(super) call: PlaintextCall,
    /// The number of requests so far.
    pub(super) begun: AtomicU64,
    /// Set to the cause when a policy change denies an open request.
    pub(super) revoked: SetOnce<String>,
    pub(super) half_close: HalfCloseForwarder,
    /// The connection was refused, so its requests do not wait for policies again.
    is_refused: bool,
    /// The connection that was opened during protocol detection.
    dialed: Mutex<Option<DialedApplication>>,
    /// Not shared with other callers, as without the sidecar.
    pool: AppConnectionPool<()>,
}

impl PlaintextSession {
    pub(super) fn new(
        call: PlaintextCall,
        dialed: Option<DialedApplication>,
        is_refused: bool,
    ) -> Self {
        let (begun, revoked, half_close, pool) = Default::default();
        Self { call, begun, revoked, half_close, is_refused, dialed: Mutex::new(dialed), pool }
    }

    /// Returns the application's response to `request`, or the reason why there is none.
    pub(super) async fn respond(
        self: Arc<Self>,
        request: Request<AppBody>,
        interim: InterimSender,
        upgrade: Option<RequestedUpgrade>,
    ) -> Response<AppBody> {
        self.begun.fetch_add(1, Relaxed);
        let metrics = &self.call.proxy.admission.metrics;
        let drain = &self.call.proxy.drain;
        let mut access =
            AccessLogEntry::for_request(TrafficDirection::Inbound, metrics, drain.guard());
        self.call.describe(&mut access);
        access.record_request(HttpLogFields::from_request(&request), request.headers());
        let format = ErrorFormat::for_request(request.headers());
        let mut exchange = PlaintextExchange::new(Arc::clone(&self), access);
        match self.forward(request, interim, &mut exchange).await {
            Ok((response, request)) => exchange.relay(response, &request.head, upgrade),
            Err(failure) => {
                let error = exchange.access.wait().and_then(|wait| wait.upload_error());
                let text = error.map(|error| format!("invalid request body: {error}"));
                let invalid =
                    text.map(|text| PlaintextFailure::new("bad-request", &text, text.clone()));
                invalid.unwrap_or(failure).into_response(format, &mut exchange.access)
            }
        }
    }

    async fn forward(
        self: &Arc<Self>,
        mut request: Request<AppBody>,
        interim: InterimSender,
        exchange: &mut PlaintextExchange,
    ) -> Result<(Response<AppBody>, Arc<AdmittedRequest>), PlaintextFailure> {
        // this also removes the headers that only a sidecar may set
        let head = RequestHead::of(&mut request)
            .map_err(|error| PlaintextFailure::new("bad-request", &error, error.to_string()))?;
        let mut admitted = AdmittedRequest::new(head)?;
        let policies =
            self.call.policies(self.call.proxy.mesh.get().ok_or_else(PortPolicies::unknown)?);
        if !self.is_refused {
            policies.wait_until_known().await;
        }
        // a caller that may make no request must not cause token verification
        let policy = Arc::clone(&policies.inbound.policy.borrow());
        policies.admit(&policy, PortAccess::Opening)?;
        policies.admit_request(&mut admitted, &exchange.access).await?;
        let checks = policies.external_checks(None, &admitted);
        Box::pin(admitted.ask_servers(policies.inbound, policies.caller, checks)).await?;
        let admitted = Arc::new(admitted);
        let watch = tokio::spawn(Arc::clone(self).watch_policies(Arc::clone(&admitted)));
        exchange.watch = Some(AbortOnDropHandle::new(watch));
        let body = inspect(request.into_body(), Arc::clone(&exchange.received));
        let body = exchange.access.watch_upload(body).boxed();
        let interim = InterimResponses::for_request(&admitted.head.headers).forwarded_to(interim);
        Ok((self.send(&admitted.head, body, &interim, exchange).await?, admitted))
    }

    /// Ends the connection when a policy change denies `request`. It runs as a task, because a
    /// caller can keep the bodies from being polled.
    async fn watch_policies(self: Arc<Self>, request: Arc<AdmittedRequest>) {
        let inbound = self.call.proxy.mesh.wait().await;
        let policies = self.call.policies(inbound);
        let wanted = PortAccess::Request(&request);
        let refused = wait_policy_refusal(inbound, |policy| policies.revokes(policy, wanted)).await;
        // another request may have been denied first
        let _ = self.revoked.set(refused.detail);
    }

    /// Sends a request, and again if the application had closed the idle connection.
    async fn send(
        &self,
        head: &RequestHead,
        body: AppBody,
        interim: &InterimResponses,
        exchange: &mut PlaintextExchange,
    ) -> Result<Response<AppBody>, UpstreamRequestError> {
        let wanted = Arc::new(());
        let mut body = ReplayBody::new(body, &wanted);
        let mut sent = 0;
        loop {
            let (mut sender, reused) = self.connect(head.version).await?;
            if sent == 0 {
                exchange.access.mark_connected();
                exchange.access.mark_waiting();
            }
            sent += 1;
            self.half_close.set_connection(sender.half_close());
            let invalid = |error| StreamRefusal::new(CloseCode::ProtocolViolation, &error);
            let request = head.request(body).map_err(invalid)?;
            let result = match &mut sender {
                AppSender::Http1(connection) => connection.send(request, interim).await,
                AppSender::Http2(stream) => stream.send(request, interim).await,
            };
            let SendRequestError { error, unprocessed } = match result {
                Ok(response) => {
                    exchange.sender = Some(sender);
                    return Ok(response);
                }
                Err(error) => error,
            };
            let is_safe = reused && head.empty && head.is_idempotent() && error.reset().is_none();
            let empty = || is_safe.then(|| ReplayBody::new(AppBody::default(), &wanted));
            let again = unprocessed.and_then(ReplayBody::rewind).or_else(empty);
            let again = if sent < MAX_SEND_ATTEMPTS { again } else { None };
            body = again.ok_or(error)?;
        }
    }

    /// Returns a connection in the caller's HTTP `version`, and whether it is reused.
    async fn connect(&self, version: Version) -> Result<(AppSender, bool), UpstreamRequestError> {
        let version =
            if version == Version::HTTP_2 { AppHttpVersion::Http2 } else { AppHttpVersion::Http1 };
        let _connecting = self.pool.lock_connect(&()).await;
        if let Some(sender) = self.pool.take(&(), version) {
            return Ok((sender, true));
        }
        let dialed = self.dialed.lock().take();
        let (tcp, descriptor) = match dialed {
            Some(dialed) => dialed,
            None => self.call.dial().await?,
        };
        Ok(match version {
            AppHttpVersion::Http1 => (self.pool.add_http1(tcp, descriptor), false),
            AppHttpVersion::Http2 => (self.pool.add_http2(&(), tcp, descriptor).await?, false),
        })
    }
}

/// Counts a request's `body` in `received`, and removes the mesh's headers from its trailers.
fn inspect(body: AppBody, received: Arc<AtomicUsize>) -> AppBody {
    let body = body.map_frame(move |mut frame| {
        received.fetch_add(frame.data_ref().map_or(0, |data| data.len()), Relaxed);
        frame.trailers_mut().into_iter().for_each(sanitize_from_peer);
        frame
    });
    body.boxed()
}

/// Why the sidecar responds instead of the application.
struct PlaintextFailure {
    /// For the caller.
    response: LocalResponse,
    /// For the operator.
    detail: String,
    reset: Option<ResetStream>,
}

impl PlaintextFailure {
    fn new(reason: &'static str, text: &impl ToString, detail: String) -> Self {
        Self { response: LocalResponse::new(reason, text), detail, reset: None }
    }

    fn into_response(self, format: ErrorFormat, access: &mut AccessLogEntry) -> Response<AppBody> {
        let reason = self.response.refusal.reason;
        let (status, headers, text) = self.response.into_parts(RefusingHop::Server, format, access);
        access.record_failure(reason, &self.detail);
        let mut response = Response::new(Full::new(text).map_err(|never| match never {}).boxed());
        (*response.status_mut(), *response.headers_mut()) = (status, headers);
        if let Some(reset) = self.reset {
            response.extensions_mut().insert(reset);
        }
        response
    }
}

impl From<StreamRefusal> for PlaintextFailure {
    fn from(refused: StreamRefusal) -> Self {
        let text = match &refused.decision {
            Some(outcome) => {
                let why = outcome.external_message();
                format!(
                    "called from outside the mesh: {}",
                    why.trim_start_matches(&denial_prefix())
                )
            }
            None if refused.code == CloseCode::Draining => refused.detail.clone(),
            None => refused.code.meaning().to_owned(),
        };
        Self::new(reason(&refused), &text, refused.detail)
    }
}

impl From<RequestRejection> for PlaintextFailure {
    fn from(rejection: RequestRejection) -> Self {
        match rejection {
            RequestRejection::Refused(refused) => refused.into(),
            RequestRejection::BadToken { why, .. } => {
                let (reason, text) = why.client_error();
                Self::new(reason, &text, why.detail)
            }
            RequestRejection::Local { response, .. } => {
                Self { detail: response.refusal.text.clone(), response, reset: None }
            }
        }
    }
}

impl From<UpstreamRequestError> for PlaintextFailure {
    fn from(error: UpstreamRequestError) -> Self {
        match error {
            UpstreamRequestError::Refused(refused) => refused.into(),
            UpstreamRequestError::NoResponse { reason, text, detail } => {
                Self::new(reason, &text, detail)
            }
            UpstreamRequestError::Reset(code) => {
                let text = format!("the application reset the request with error code {code}");
                Self {
                    reset: Some(ResetStream(code)),
                    ..Self::new("upstream-closed", &text, text.clone())
                }
            }
        }
    }
}
