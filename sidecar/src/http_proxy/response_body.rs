//! What an application gets to its request: the answer of an endpoint, or one that the mesh makes.

use super::mesh_body::MeshBody;
use super::outbound_request::{RequestRemainder, RouteGuards};
use super::relay_end_of;
use crate::access_log::AccessLogEntry;
use crate::peer::StreamLease;
use crate::relay::RelayEnd;
use crate::routing::BackendPermit;
use bytes::Bytes;
use causeway_http::{BodyError, HttpRefusal, RefusingHop};
use causeway_wire::CloseCode;
use http::Response;
use http_body_util::Full;
use hyper::body::{Body, Frame, SizeHint};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Sleep, sleep_until, timeout};

/// What is left of a request's body goes to its endpoint meanwhile.
pub(super) type UploadFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The body of an answer.
pub(crate) enum ProxyResponseBody {
    /// What the mesh says.
    Local(Full<Bytes>),
    /// What an endpoint says.
    Peer(Box<PeerResponse>),
}

/// How long the rest of a request may take whose answer is over. One that is cut off at once can cost the caller its answer: what it
/// still sends is refused by a reset then. Servers read on for as long.
const UPLOAD_LINGER: Duration = Duration::from_secs(30);

/// The answer to a request, and what is left of that.
pub(crate) struct PeerResponse {
    body: MeshBody,
    open: Option<InFlightRequest>,
}

/// A request and its answer, until both are over. Its record is written then.
struct InFlightRequest {
    rest: Option<(UploadFuture, Arc<AtomicU64>)>,
    access: AccessLogEntry,
    lease: StreamLease,
    /// When it must be over.
    deadline: Option<Pin<Box<Sleep>>>,
    _permit: Option<BackendPermit>,
}

/// The answer that the mesh makes for `refusal`.
pub(super) fn refusal_response(
    refusal: &HttpRefusal,
    hop: RefusingHop,
    grpc: bool,
) -> Response<ProxyResponseBody> {
    let (status, fields, text) = refusal.to_response(hop, grpc);
    let mut response = Response::new(ProxyResponseBody::Local(Full::new(text)));
    (*response.status_mut(), *response.headers_mut()) = (status, fields);
    response
}

impl PeerResponse {
    pub(super) fn new(
        body: MeshBody,
        rest: RequestRemainder,
        access: AccessLogEntry,
        (lease, bounds): (StreamLease, RouteGuards),
    ) -> Self {
        let rest = match rest {
            RequestRemainder::Writer(mut writer) => {
                writer.finish();
                None
            }
            RequestRemainder::Upload(upload, bytes) => Some((upload, bytes)),
        };
        let deadline =
            bounds.deadline.filter(|_| !body.is_end_stream()).map(|until| Box::pin(sleep_until(until)));
        let mut open = InFlightRequest { rest, access, lease, deadline, _permit: bounds.permit };
        // until the end is read, it is the application that leaves
        open.access.set_reason(CloseCode::TcpReset.reason());
        open.check_complete(&body);
        Self { body, open: Some(open) }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Some(open) = &mut self.open else { return Poll::Ready(None) };
        let _ = open.poll_upload(cx);
        if let Some(error) = open.poll_deadline(cx) {
            return Poll::Ready(Some(Err(error)));
        }
        let next = ready!(Pin::new(&mut self.body).poll_frame(cx));
        open.record_frame(&next, &self.body);
        Poll::Ready(next)
    }
}

impl Drop for PeerResponse {
    /// Says the rest of a request that was answered before it was over.
    fn drop(&mut self) {
        let left = self.open.take().filter(|open| open.rest.is_some() && self.body.is_end_stream());
        if let (Some(mut open), Ok(runtime)) = (left, Handle::try_current()) {
            runtime.spawn(async move { timeout(UPLOAD_LINGER, poll_fn(|cx| open.poll_upload(cx))).await });
        }
    }
}

impl InFlightRequest {
    /// The error by which the answer ends if its time is over.
    fn poll_deadline(&mut self, cx: &mut Context<'_>) -> Option<BodyError> {
        if self.deadline.as_mut()?.as_mut().poll(cx).is_pending() {
            return None;
        }
        self.deadline = None;
        let text = "the answer was not over in the time that the route or the caller allows";
        self.access.record_failure("request-timeout", &text);
        Some(BodyError::Reset(CloseCode::DeadlineExceeded.code().into()))
    }

    /// Says more of the request; whether that was all.
    fn poll_upload(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some((upload, bytes)) = &mut self.rest else { return Poll::Ready(()) };
        let progress = upload.as_mut().poll(cx);
        self.access.meter.add_to_mesh(usize::try_from(bytes.swap(0, Relaxed)).unwrap_or(usize::MAX));
        if progress.is_ready() {
            self.rest = None;
        }
        progress
    }

    fn record_frame(&mut self, next: &Option<Result<Frame<Bytes>, BodyError>>, record_frame: &MeshBody) {
        match next {
            Some(Ok(frame)) => {
                self.access.meter.add_from_mesh(frame.data_ref().map_or(0, Bytes::len));
                self.check_complete(record_frame);
            }
            None => self.access.record_relay_end(RelayEnd::Done, self.lease.peer()),
            Some(Err(error)) => match relay_end_of(error) {
                Some(end) => self.access.record_relay_end(end, self.lease.peer()),
                None => self.access.record_failure(error.reason(), error),
            },
        }
    }

    /// Sees whether all of the answer was read.
    fn check_complete(&mut self, record_frame: &MeshBody) {
        if record_frame.is_end_stream() {
            self.access.record_relay_end(RelayEnd::Done, self.lease.peer());
        } else if record_frame.is_complete() {
            self.access.set_reason(RelayEnd::Done.reason());
        }
    }
}

impl Body for ProxyResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match &mut *self {
            Self::Local(text) => Pin::new(text).poll_frame(cx).map_err(|never| match never {}),
            Self::Peer(exchange) => exchange.poll(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Local(text) => text.is_end_stream(),
            Self::Peer(exchange) => exchange.body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Local(text) => text.size_hint(),
            Self::Peer(exchange) => exchange.body.size_hint(),
        }
    }
}
