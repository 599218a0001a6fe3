//! A request that access policies deny: its caller is told by which, in the answer of the called workload's sidecar.

use super::outbound_request::{ReceivedResponse, RequestRemainder};
use crate::inbound::InboundProxy;
use crate::peer::PeerConnection;
use causeway_policy::AccessOutcome;
use causeway_wire::CloseCode;
use causeway_wire::data::StreamHeader;
use http_body_util::{BodyExt, Limited};
use std::time::Duration;
use tokio::time::timeout;

/// The longest text that is read, in bytes.
const MAX_BODY_BYTES: usize = 8 * 1024;
/// How long it may take to come after the head of the answer.
const BODY_TIMEOUT: Duration = Duration::from_secs(1);

/// What `peer` is told, whose request `ruling` refuses. Those of other clusters are not told what is in a policy.
pub(super) fn denial_text(
    inbound: &InboundProxy,
    peer: &PeerConnection,
    header: &StreamHeader,
    ruling: &AccessOutcome,
) -> String {
    let (own, caller) = (inbound.membership.svid.current(), &peer.identity);
    let domain = own.id().trust_domain();
    let cluster = inbound.metrics.cluster_names.get(domain);
    let cluster = cluster.map_or_else(|| domain.to_string(), |name| name.to_string());
    let ruling = if caller.trust_domain() == domain { ruling.to_string() } else { ruling.external_message() };
    // which the answer begins with
    let ruling = ruling.strip_prefix(&denial_prefix()).unwrap_or(&ruling);
    let (service, port) = (&header.service, header.port);
    format!("{service}:{port} of cluster {cluster}, called by {caller}: {ruling}")
}

/// What an answer says that denies a request.
pub(super) async fn read_denial_text(received: ReceivedResponse) -> String {
    let (head, reader, _lease, rest) = received.into_parts();
    if let RequestRemainder::Writer(mut writer) = rest {
        writer.finish();
    }
    let body = Limited::new(reader.body(&head.headers, head.empty), MAX_BODY_BYTES);
    let collected = timeout(BODY_TIMEOUT, body.collect()).await.ok().and_then(Result::ok);
    let text = collected.and_then(|collected| String::from_utf8(collected.to_bytes().into()).ok());
    let text = text.as_deref().and_then(|text| text.strip_prefix(&denial_prefix()));
    text.unwrap_or(CloseCode::Denied.meaning()).trim_end().to_owned()
}

/// What an answer begins with that denies a request.
fn denial_prefix() -> String {
    format!("{}: ", CloseCode::Denied.reason())
}
