//! Takes the requests of one plaintext connection to the HTTP pipeline.

use super::PlaintextCall;
use super::responder::PlaintextResponder;
use crate::access_log::{AccessLogEntry, HttpLogFields};
use crate::inbound::authorization::CallPolicies;
use crate::inbound::http::{HalfCloseForwarder, RequestFailure, serve_request, supervise_upload};
use crate::inbound::request::InboundRequest;
use crate::local_response::{ErrorFormat, LocalResponse};
use crate::metrics::TrafficDirection;
use causeway_http::{
    AppBody, InterimSender, PendingUpgrade, RequestHead, WithholdResponse, sanitize_from_peer,
};
use causeway_model::ReasonCode;
use causeway_runtime::InSpan;
use causeway_runtime::workers::spawn_in_place;
use http::{Request, Response};
use http_body_util::BodyExt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// State shared by the requests of one connection.
pub(super) struct PlaintextSession {
    pub(super) call: PlaintextCall,
    /// The number of requests so far.
    pub(super) begun: AtomicU64,
    /// The open requests.
    pub(super) requests: TaskTracker,
    /// Cancelled when the connection ends. A request cancels it to have the connection reset.
    pub(super) closed: CancellationToken,
    pub(super) half_close: HalfCloseForwarder,
    /// The connection was refused, so its requests do not wait for policies again.
    is_refused: bool,
}

impl PlaintextSession {
    pub(super) fn new(call: PlaintextCall, is_refused: bool) -> Self {
        Self {
            call,
            begun: AtomicU64::new(0),
            requests: TaskTracker::new(),
            closed: CancellationToken::new(),
            half_close: HalfCloseForwarder::default(),
            is_refused,
        }
    }

    /// Returns the response to `request`. The pipeline runs as a task, because a caller that does
    /// not read must not keep it from seeing policy changes.
    pub(super) async fn respond(
        self: Arc<Self>,
        request: Request<AppBody>,
        interim: InterimSender,
        upgrade: Option<PendingUpgrade>,
    ) -> Response<AppBody> {
        self.begun.fetch_add(1, Relaxed);
        let proxy = &self.call.proxy;
        let mut access = AccessLogEntry::for_request(
            TrafficDirection::Inbound,
            &proxy.admission.metrics,
            proxy.drain.guard(),
        );
        self.call.describe(&mut access);
        access.record_request(HttpLogFields::from_request(&request), request.headers());
        let (head, response) = oneshot::channel();
        let responder = PlaintextResponder {
            header_edits: Default::default(),
            head: Some(head),
            interim,
            upgrade,
            version: request.version(),
            format: ErrorFormat::for_request(request.headers()),
            abandoned: self.closed.child_token(),
            connection: self.closed.clone(),
        };
        let waiting = responder.abandoned.clone().drop_guard();
        let span = access.log_span();
        let task = Arc::clone(&self).run(request, responder, access).in_span(span);
        spawn_in_place(self.requests.track_future(task));
        let response = response.await;
        waiting.disarm();
        response.unwrap_or_else(|_| {
            // the connection is being reset
            let mut response = Response::default();
            response.extensions_mut().insert(WithholdResponse);
            response
        })
    }

    async fn run(
        self: Arc<Self>,
        request: Request<AppBody>,
        mut responder: PlaintextResponder,
        mut access: AccessLogEntry,
    ) {
        let received = Arc::default();
        let abandoned = responder.abandoned.clone();
        let served = Box::pin(self.serve(request, &received, &mut responder, &mut access));
        if let Some(Err(failure)) = abandoned.run_until_cancelled(served).await {
            responder.fail(failure, &mut access);
        }
        self.half_close.record(&mut access);
        access.meter.add_from_mesh(received.load(Relaxed));
    }

    async fn serve(
        &self,
        mut request: Request<AppBody>,
        received: &Arc<AtomicUsize>,
        responder: &mut PlaintextResponder,
        access: &mut AccessLogEntry,
    ) -> Result<(), RequestFailure> {
        // this also removes the headers that only a sidecar may set
        let head = RequestHead::of(&mut request)
            .map_err(|error| LocalResponse::new(ReasonCode::BadRequest, &error))?;
        let body = inspect(request.into_body(), Arc::clone(received));
        let mut request = InboundRequest::new(head)?;
        let call = self.call.to(self.call.proxy.mesh.get().ok_or_else(CallPolicies::unknown)?);
        if !self.is_refused {
            CallPolicies::of(&call).wait_until_known().await;
        }
        {
            let served =
                pin!(serve_request(&call, &mut request, body, responder, &self.half_close, access));
            call.inbound.silence_hold.apply(call.path(), served).await?;
        }
        supervise_upload(&call, &mut request).await;
        Ok(())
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
