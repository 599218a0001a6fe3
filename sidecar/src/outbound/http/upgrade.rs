//! Relays a connection after a protocol upgrade or `CONNECT`.

use super::exchange::{ReceivedResponse, RequestRemainder};
use super::response_body::ProxyResponseBody;
use crate::access_log::AccessLogEntry;
use crate::relay::relay_tunnel;
use bytes::Bytes;
use causeway_http::PendingUpgrade;
use causeway_model::ReasonCode;
use causeway_runtime::InSpan;
use http::Response;
use tokio_util::sync::CancellationToken;

/// Returns the upgrade response and then relays the tunnel.
pub(super) fn tunnel(
    received: ReceivedResponse,
    upgrade: Option<PendingUpgrade>,
    mut access: AccessLogEntry,
    force_close: CancellationToken,
) -> Response<ProxyResponseBody> {
    let ReceivedResponse { mut head, reader, lease, rest, guards } = received;
    let mut response = Response::new(ProxyResponseBody::local(Bytes::new()));
    *response.status_mut() = head.status;
    let body = reader.body(&head.headers, false);
    head.restore_upgrade();
    *response.headers_mut() = head.headers;
    access.record_response(head.status, response.headers());
    access.count_while_open();
    let span = access.log_span();
    let relay = async move {
        tracing::debug!("relaying a tunnel");
        let relayed = async {
            let RequestRemainder::Writer(mut writer) = rest else { return None };
            let tunnel = upgrade?.wait().await?;
            Some(relay_tunnel(tunnel, &mut writer, body, &access.meter, lease.peer()).await)
        };
        let relayed = tokio::select! {
            relayed = relayed => relayed, () = force_close.cancelled() => None
        };
        match relayed {
            Some(Ok(())) => access.set_reason(ReasonCode::Done),
            Some(Err(error)) => access.record_failure(error.reason(), &error),
            None => {}
        }
        drop((lease, guards));
    };
    tokio::spawn(relay.in_span(span));
    response
}
