//! Request mirroring (`requestMirror`).

use super::exchange::{AcceptedRequest, BufferedRequest, read_final_head};
use super::interim::InterimForwarder;
use crate::access_log::AttemptRole;
use crate::outbound::OutboundProxy;
use crate::routing::OutboundRoute;
use crate::trace::RecordTrace;
use causeway_wire::CloseCode;
use http_body_util::BodyExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Timeout of a mirrored request.
const MIRROR_TIMEOUT: Duration = Duration::from_secs(30);

impl OutboundProxy {
    /// Mirrors `request` to each of `routes`, up to the limit on concurrent mirrors.
    pub(super) fn mirror(
        self: &Arc<Self>,
        request: &BufferedRequest,
        routes: &[OutboundRoute],
        trace: RecordTrace,
    ) {
        for route in routes {
            let Some(permit) = self.routing.try_acquire_mirror() else { return };
            let (outbound, request, route) = (Arc::clone(self), request.clone(), route.clone());
            tokio::spawn(async move {
                tokio::select! {
                    _ = timeout(MIRROR_TIMEOUT, outbound.send_mirror(request, route, trace)) => {}
                    () = outbound.admission.force_close.cancelled() => {}
                }
                drop(permit);
            });
        }
    }

    async fn send_mirror(
        &self,
        mut request: BufferedRequest,
        mut route: OutboundRoute,
        trace: RecordTrace,
    ) {
        let mut access = self.request_log_entry(&route);
        access.rule = Some("copy".to_owned());
        (access.role, access.trace) = (AttemptRole::Mirror, trace);
        let AcceptedRequest { mut reader, writer: _writer, lease: _lease, .. } =
            match Box::pin(self.open_with_retries(&mut request, &mut route, &mut access)).await {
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
            Ok(()) => access.set_reason(CloseCode::Done.reason()),
            Err::<_, causeway_http::MessageReadError>(error) => {
                access.record_failure(error.reason(), &error)
            }
        }
    }
}
