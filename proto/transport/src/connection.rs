//! Operations on an established connection: the peer's identity, exported keys, RTT and closing.

use crate::congestion::{self, CongestionHandle};
use crate::error::{ConnectError, PeerError};
use causeway_model::SpiffeId;
use causeway_wire::CloseCode;
use quinn::Connection;
use quinn::crypto::rustls::HandshakeData;
use rustls::pki_types::CertificateDer;
use std::time::{Duration, Instant};

/// The peer's certificate chain, leaf first, or `None` if it presented none.
pub fn peer_chain(connection: &Connection) -> Option<Vec<CertificateDer<'static>>> {
    let chain = connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?;
    (!chain.is_empty()).then_some(*chain)
}

/// The peer's SPIFFE ID. Its chain was verified during the handshake.
///
/// # Errors
/// [`PeerError`] if it presented no certificate, or one without a SPIFFE ID.
pub fn peer_identity(connection: &Connection) -> Result<SpiffeId, PeerError> {
    let chain = peer_chain(connection).ok_or(PeerError::NoCertificate)?;
    Ok(causeway_identity::peer_id(&chain)?)
}

/// The negotiated ALPN protocol.
pub fn alpn(connection: &Connection) -> Option<Vec<u8>> {
    connection.handshake_data()?.downcast::<HandshakeData>().ok()?.protocol
}

/// Exports a key that only the two ends of the connection can derive (RFC 8446 section 7.5).
///
/// # Errors
/// [`ConnectError::Export`] if the export fails, such as before the handshake completes.
pub fn exporter(
    connection: &Connection,
    label: &[u8],
    context: &[u8],
) -> Result<[u8; 32], ConnectError> {
    let mut key = [0; 32];
    connection
        .export_keying_material(&mut key, label, context)
        .map_err(|_| ConnectError::Export)?;
    Ok(key)
}

/// The RTT without queues and stalls: the lowest of the last ten seconds. The smoothed RTT of a
/// connection with little traffic stays high long after a few late ACKs.
pub fn unloaded_rtt(connection: &Connection) -> Duration {
    let lowest = CongestionHandle::of(connection).min_rtt();
    let smoothed = connection.rtt();
    if lowest.is_zero() { smoothed } else { lowest.min(smoothed) }
}

/// Closes a connection; `message` is for the peer's operator.
pub fn close(connection: &Connection, code: CloseCode, message: &str) {
    CongestionHandle::of(connection).on_close();
    connection.close(code.code().into(), message.as_bytes());
}

/// Lets the next packet exceed the congestion window, which an outage has filled with lost ones.
pub fn expedite_next_packet(connection: &Connection) {
    CongestionHandle::of(connection).set_urgent();
}

/// When the newest packet that the peer has acknowledged was sent.
pub fn last_acked(connection: &Connection) -> Option<Instant> {
    congestion::last_acked(connection)
}

/// The congestion window in bytes. quinn's statistics also include what may exceed it for a moment.
pub fn congestion_window(connection: &Connection) -> u64 {
    CongestionHandle::of(connection).window()
}
