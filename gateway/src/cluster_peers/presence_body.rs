//! Encodes presence messages, whose frames do not state their format.

use causeway_model::format;
use causeway_presence::PresenceMessage;
use causeway_wire::CodecError;
use causeway_wire::codec::{from_slice, to_vec};

/// The format of a body without a prefix.
const UNMARKED_FORMAT: u16 = 4;
/// Precedes a newer format's number. No message starts with it.
const MARKER: u8 = u8::MAX;

/// Earlier releases can read the result, unless `message` uses a field that they lack.
pub(super) fn encode(message: &PresenceMessage) -> Result<Vec<u8>, CodecError> {
    match format::in_oldest_version(UNMARKED_FORMAT, || to_vec(message)) {
        (UNMARKED_FORMAT, body) => body,
        (version, body) => Ok([&[MARKER][..], &version.to_be_bytes(), &body?].concat()),
    }
}

pub(super) fn decode(body: &[u8]) -> Result<PresenceMessage, CodecError> {
    let (version, body) = match body {
        [MARKER, high, low, rest @ ..] => (u16::from_be_bytes([*high, *low]), rest),
        _ => (UNMARKED_FORMAT, body),
    };
    format::in_version(version, || from_slice(body))
}
