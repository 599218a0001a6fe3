//! Keeps raw bytes, in which a caller could forge the identity header, off ports declared as HTTP.
//!
//! TLS may pass: an application that speaks it never gets the header from its sidecar.

use super::InboundProxy;
use super::call::port_of;
use super::refusal::StreamRefusal;
use crate::config::PlaintextMode;
use crate::first_bytes::MAX_BYTES;
use crate::quic_stream::{RelayStream, read_ready};
use crate::relay::RelayPrelude;
use causeway_model::{Defaults, Protocol};
use causeway_policy::{InboundPolicy, PortScope};
use causeway_wire::CloseCode;
use causeway_wire::data::StreamHeader;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long a caller that may only send requests can be silent. Load balancers connect in advance.
pub(super) const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The content type of the record that starts a TLS connection (RFC 8446 section 5.1).
const TLS_HANDSHAKE: u8 = 22;

/// Whether the services in `scope` exist, and all declare HTTP or gRPC.
pub(super) fn is_declared_http(policy: &InboundPolicy, scope: PortScope<'_>) -> bool {
    let protocols = policy.bindings(scope).map(|one| one.port.protocol);
    let mut is_http = protocols.map(|protocol| matches!(protocol, Protocol::Http | Protocol::Grpc));
    is_http.next() == Some(true) && is_http.all(|is_http| is_http)
}

pub(super) fn raw_bytes_refusal() -> StreamRefusal {
    let detail = "the port is declared as HTTP, but the caller has sent neither a request nor TLS: \
        declare another protocol for it";
    StreamRefusal::new(CloseCode::Denied, &detail)
}

/// Whether the connection that began with `header` may only carry TLS.
pub(super) fn needs_tls(inbound: &InboundProxy, header: &StreamHeader) -> bool {
    let is_enforced =
        matches!(inbound.config.plaintext, PlaintextMode::Enforce | PlaintextMode::Refuse);
    let is_guarded = is_enforced && *inbound.defaults.borrow() >= Defaults::V0_3;
    let is_from_outside = header.client.is_some();
    if !is_guarded && !is_from_outside {
        return false;
    }
    let policy = inbound.current_policy();
    let port = policy.application_port(&header.service, port_of(header));
    port.is_some_and(|port| is_declared_http(&policy, PortScope::Application(port)))
}

/// Whether a connection's first `bytes` are TLS that no server can take for a request; `None` if
/// more are needed.
///
/// Some servers accept any bytes as a method, so even a valid ClientHello can contain a request
/// line. A usual one has a line feed early: the number of the extension `supported_groups`.
pub(super) fn is_tls(bytes: &[u8]) -> Option<bool> {
    const VERSION: &[u8] = b"HTTP/";
    if *bytes.first()? != TLS_HANDSHAKE {
        return Some(false);
    }
    let line = &bytes[..bytes.iter().position(|byte| *byte == b'\n')?];
    Some(!line.windows(VERSION.len()).any(|window| window == VERSION))
}

/// Returns `prelude` once it has the first bytes of `stream`, or its end.
///
/// # Errors
/// They are not TLS, or do not arrive.
pub(super) async fn expect_tls(
    stream: &mut RelayStream,
    prelude: Option<Box<RelayPrelude>>,
) -> Result<Box<RelayPrelude>, StreamRefusal> {
    let deadline = Instant::now() + FIRST_REQUEST_TIMEOUT;
    let mut prelude = prelude.unwrap_or_default();
    let mut bytes = Vec::new();
    loop {
        let read = match prelude.received.take() {
            Some(read) => read,
            None => timeout_at(deadline, read_ready(stream.halves().1))
                .await
                .map_err(|_elapsed| raw_bytes_refusal())?,
        };
        match read {
            Ok(Some(chunks)) => chunks.iter().for_each(|chunk| bytes.extend_from_slice(chunk)),
            Ok(None) if !bytes.is_empty() => return Err(raw_bytes_refusal()),
            end => {
                prelude.received = Some(end);
                return Ok(prelude);
            }
        }
        match is_tls(&bytes) {
            Some(true) => {
                prelude.received = Some(Ok(Some(vec![bytes.into()])));
                return Ok(prelude);
            }
            None if bytes.len() < MAX_BYTES => {}
            _ => return Err(raw_bytes_refusal()),
        }
    }
}
