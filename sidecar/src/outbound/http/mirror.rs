//! Request mirroring (`requestMirror`).

use super::exchange::{AcceptedRequest, BufferedRequest, read_final_head};
use super::interim::InterimForwarder;
use super::request_log_entry;
use crate::access_log::AttemptRole;
use crate::outbound::OutboundAdmission;
use crate::outbound::open_stream::StreamConnector;
use crate::routing::OutboundRoute;
use crate::trace::RecordTrace;
use causeway_model::ReasonCode;
use causeway_runtime::logs::current_span;
use causeway_runtime::{InSpan, log_span};
use http_body_util::BodyExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Timeout of a mirrored request.
const MIRROR_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of concurrent mirrored requests. Further ones are skipped.
const MAX_MIRRORS: usize = 1000;

/// Sends copies of requests in the background, and discards their responses.
pub(super) struct MirrorSender {
    admission: OutboundAdmission,
    streams: Arc<StreamConnector>,
    permits: Arc<Semaphore>,
}

impl MirrorSender {
    pub(super) fn new(admission: OutboundAdmission, streams: Arc<StreamConnector>) -> Self {
        Self { admission, streams, permits: Arc::new(Semaphore::new(MAX_MIRRORS)) }
    }

    /// Mirrors `request` to each of `routes`, up to the limit on concurrent mirrors.
    pub(super) fn mirror(
        self: &Arc<Self>,
        request: &BufferedRequest,
        routes: &[OutboundRoute],
        trace: RecordTrace,
    ) {
        for route in routes {
            let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
                tracing::debug!(limit = MAX_MIRRORS, "not mirroring: too many are in flight");
                return;
            };
            let sender = Arc::clone(self);
            let request = request.clone();
            let route = route.clone();
            let mirror = async move {
                tokio::select! {
                    _ = timeout(MIRROR_TIMEOUT, sender.send_mirror(request, route, trace)) => {}
                    () = sender.admission.force_close.cancelled() => {}
                }
                drop(permit);
            };
            tokio::spawn(mirror.in_span(|| log_span!("mirror")).in_span(current_span()));
        }
    }

    async fn send_mirror(
        &self,
        mut request: BufferedRequest,
        mut route: OutboundRoute,
        trace: RecordTrace,
    ) {
        let mut access = request_log_entry(&self.admission, self.streams.identity(), &route);
        access.rule = Some("copy".to_owned());
        access.role = AttemptRole::Mirror;
        access.trace = trace;
        let AcceptedRequest { mut reader, writer: _writer, lease: _lease, .. } =
            match Box::pin(self.streams.open_with_retries(&mut request, &mut route, &mut access))
                .await
            {
                Ok(accepted) => accepted,
                Err(failure) => return access.record_failure(failure.reason(), &failure),
            };
        access.mark_connected();
        let drained = async {
            let head = read_final_head(&mut reader, &InterimForwarder::default()).await?;
            let mut body = reader.body(&head.headers, head.empty);
            while body.frame().await.transpose()?.is_some() {}
            Ok(())
        };
        match drained.await {
            Ok(()) => access.set_reason(ReasonCode::Done),
            Err::<_, causeway_http::MessageReadError>(error) => {
                access.record_failure(error.reason(), &error)
            }
        }
    }
}
