//! The response text for a request that access policies deny: written by the server's sidecar, read
//! by the client's.

use super::outbound_request::{ReceivedResponse, RequestRemainder};
use crate::inbound::InboundProxy;
use crate::peer::PeerConnection;
use causeway_policy::AccessOutcome;
use causeway_wire::CloseCode;
use causeway_wire::data::StreamHeader;
use http_body_util::{BodyExt, Limited};
use std::time::Duration;
use tokio::time::timeout;

/// Maximum size of the text, in bytes.
const MAX_BODY_BYTES: usize = 8 * 1024;
/// Time allowed for the text after the response head.
const BODY_TIMEOUT: Duration = Duration::from_secs(1);

/// The text sent to `peer` for `ruling`. Peers in other clusters get no policy details.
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
    let ruling = if caller.trust_domain() == domain {
        ruling.to_string()
    } else {
        ruling.external_message()
    };
    // the response adds this prefix itself
    let ruling = ruling.strip_prefix(&denial_prefix()).unwrap_or(&ruling);
    let (service, port) = (&header.service, header.port);
    format!("{service}:{port} of cluster {cluster}, called by {caller}: {ruling}")
}

/// Reads the text of a denial response.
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

/// The prefix of a denial response's body.
fn denial_prefix() -> String {
    format!("{}: ", CloseCode::Denied.reason())
}
