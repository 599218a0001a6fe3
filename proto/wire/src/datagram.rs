//! Encoding of UDP payloads between sidecars, as DATAGRAM frames or as capsules on the flow's
//! stream, after its header and response.
//!
//! ```text
//! DATAGRAM frame (RFC 9221)       flow id (2) | payload
//! capsule (RFC 9297 section 3.2)  type (varint) | length (varint) | value
//! ```
//!
//! A payload that fits is sent in its own DATAGRAM frame, with a two-byte flow ID chosen by the
//! client. The quarter stream ID of RFC 9297 would take four bytes after 16,384 streams, and a
//! typical 1,400-byte payload would then no longer fit in a 1,452-byte packet.
//!
//! Larger payloads are sent as capsules of type 0. So is everything that the client sends before
//! the server's reply, because a datagram could overtake the stream that announces its flow. Other
//! capsule types are skipped.
//!
//! An [`OrderMarker`] keeps a flow's payloads in order when it changes between the two.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Maximum UDP payload in bytes: 65,527 over IPv6 (65,507 over IPv4).
pub const MAX_PAYLOAD: usize = 65_527;
/// Size of the flow ID prefix of a DATAGRAM frame, in bytes.
pub const FLOW_PREFIX: usize = 2;
/// Maximum size of a capsule header, in bytes.
pub const MAX_CAPSULE_HEAD: usize = 5;

/// The DATAGRAM capsule type (RFC 9297 section 3.5).
const DATAGRAM: u8 = 0;
/// A private capsule type: a payload whose [`OrderMarker`] follows earlier DATAGRAM frames.
const MARKED_DATAGRAM: u8 = 0x3c;

/// Identifies a flow. The client picks an ID that is unique among the connection's open flows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FlowId(pub u16);

impl fmt::Display for FlowId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FlowId {
    /// Prefixes an [`OrderMarker`]. Only clients that send none give it to a flow.
    pub const MARKER: Self = Self(u16::MAX);

    /// The prefix of this flow's DATAGRAM frames.
    #[inline]
    pub fn prefix(self) -> [u8; FLOW_PREFIX] {
        self.0.to_be_bytes()
    }

    /// Splits a DATAGRAM frame into flow ID and payload. `None` if it is too short.
    #[inline]
    pub fn split(mut datagram: Bytes) -> Option<(Self, Bytes)> {
        let prefix = datagram.first_chunk::<FLOW_PREFIX>()?;
        let flow = Self(u16::from_be_bytes(*prefix));
        datagram.advance(FLOW_PREFIX);
        Some((flow, datagram))
    }
}

/// A DATAGRAM frame that stands in for capsules: the flow's first `capsules` come after its
/// earlier frames, and before its later ones.
///
/// ```text
/// 0xffff | flow id (2) | capsules (8)
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OrderMarker {
    /// The flow.
    pub flow: FlowId,
    /// The number of payloads on its stream so far.
    pub capsules: u64,
}

impl OrderMarker {
    /// Encodes the whole frame.
    pub fn to_frame(self) -> Bytes {
        [&FlowId::MARKER.prefix()[..], &self.flow.prefix(), &self.capsules.to_be_bytes()]
            .concat()
            .into()
    }

    /// Decodes what follows [`FlowId::MARKER`]. `None` if it has another length.
    pub fn decode(payload: Bytes) -> Option<Self> {
        let (flow, count) = FlowId::split(payload)?;
        Some(Self { flow, capsules: u64::from_be_bytes(count[..].try_into().ok()?) })
    }
}

/// A payload on a flow's stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Capsule {
    /// The UDP payload.
    pub payload: Bytes,
    /// Whether an [`OrderMarker`] was sent for it.
    pub is_marked: bool,
}

/// A capsule encoding or decoding error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CapsuleError {
    /// The length exceeds the maximum UDP payload.
    #[error("a capsule of {0} bytes exceeds the maximum UDP payload of 65527")]
    Length(u64),
}

impl CapsuleError {
    /// A stable reason code for logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Length(_) => "capsule-length",
        }
    }
}

/// Appends a capsule to `out`.
///
/// # Errors
/// The payload exceeds [`MAX_PAYLOAD`]. Nothing is appended.
pub fn put_capsule(out: &mut BytesMut, capsule: &Capsule) -> Result<(), CapsuleError> {
    let Capsule { payload, is_marked } = capsule;
    let length = match u32::try_from(payload.len()) {
        Ok(length) if payload.len() <= MAX_PAYLOAD => length,
        _ => return Err(CapsuleError::Length(payload.len() as u64)),
    };
    out.reserve(MAX_CAPSULE_HEAD + payload.len());
    out.put_u8(if *is_marked { MARKED_DATAGRAM } else { DATAGRAM });
    // The shortest varint encoding (RFC 9000 section 16).
    match (u8::try_from(length), u16::try_from(length)) {
        (Ok(length), _) if length < 1 << 6 => out.put_u8(length),
        (_, Ok(length)) if length < 1 << 14 => out.put_u16(length | 0x4000),
        _ => out.put_u32(length | 0x8000_0000),
    }
    out.put_slice(payload);
    Ok(())
}

/// Splits a byte stream into payloads. Buffers at most one capsule plus any bytes pushed after it.
#[derive(Debug, Default)]
pub struct CapsuleDecoder {
    buffer: BytesMut,
}

impl CapsuleDecoder {
    /// Creates a decoder for the start of a stream's capsules.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends bytes from the stream.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next payload, if it is complete.
    ///
    /// # Errors
    /// A capsule's length exceeds [`MAX_PAYLOAD`]. The rest of the stream is unreadable.
    pub fn next_capsule(&mut self) -> Result<Option<Capsule>, CapsuleError> {
        loop {
            let Some((kind, first)) = varint(&self.buffer) else { return Ok(None) };
            let rest = self.buffer.get(first..).unwrap_or_default();
            let Some((announced, second)) = varint(rest) else { return Ok(None) };
            let length = usize::try_from(announced).ok().filter(|length| *length <= MAX_PAYLOAD);
            let end = first + second + length.ok_or(CapsuleError::Length(announced))?;
            if self.buffer.len() < end {
                return Ok(None);
            }
            let mut capsule = self.buffer.split_to(end);
            capsule.advance(first + second);
            let is_marked = kind == u64::from(MARKED_DATAGRAM);
            if is_marked || kind == u64::from(DATAGRAM) {
                return Ok(Some(Capsule { payload: capsule.freeze(), is_marked }));
            }
        }
    }

    /// Whether no partial capsule is buffered, so that the stream may end here.
    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }
}

/// Decodes a varint (RFC 9000 section 16) and returns it with its length. `None` if it is
/// incomplete.
fn varint(bytes: &[u8]) -> Option<(u64, usize)> {
    let first = *bytes.first()?;
    let length = 1 << (first >> 6);
    let rest = bytes.get(1..length)?;
    let value =
        rest.iter().fold(u64::from(first & 0x3f), |value, byte| value << 8 | u64::from(*byte));
    Some((value, length))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Decodes a stream that arrives in `pieces`. Returns the payloads, and either an error or
    /// whether the stream ended on a capsule boundary.
    fn read<'a>(
        pieces: impl IntoIterator<Item = &'a [u8]>,
    ) -> (Vec<Bytes>, Result<bool, CapsuleError>) {
        let mut decoder = CapsuleDecoder::new();
        let mut payloads = Vec::new();
        for piece in pieces {
            decoder.push(piece);
            loop {
                match decoder.next_capsule() {
                    Ok(Some(capsule)) => payloads.push(capsule.payload),
                    Ok(None) => break,
                    Err(error) => return (payloads, Err(error)),
                }
            }
        }
        (payloads, Ok(decoder.is_empty()))
    }

    fn plain(payload: &[u8]) -> Capsule {
        Capsule { payload: Bytes::copy_from_slice(payload), is_marked: false }
    }

    #[test]
    fn markers_and_marked_capsules_have_a_fixed_encoding() {
        let marker = OrderMarker { flow: FlowId(0x0102), capsules: 3 };
        assert_eq!(marker.to_frame()[..], [0xff, 0xff, 1, 2, 0, 0, 0, 0, 0, 0, 0, 3]);
        assert_eq!(OrderMarker::decode(marker.to_frame().slice(2..)), Some(marker));
        assert_eq!(OrderMarker::decode(marker.to_frame().slice(3..)), None);
        let capsule = Capsule { is_marked: true, ..plain(&[9]) };
        let mut stream = BytesMut::new();
        put_capsule(&mut stream, &capsule).unwrap();
        assert_eq!(stream[..], [0x3c, 1, 9]);
        let mut decoder = CapsuleDecoder::new();
        decoder.push(&stream);
        assert_eq!(decoder.next_capsule(), Ok(Some(capsule)));
    }

    #[test]
    fn the_rfc_9000_varint_examples_are_decoded() {
        // RFC 9000 appendix A.1
        for (bytes, value) in [
            (&[0xc2, 0x19, 0x7c, 0x5e, 0xff, 0x14, 0xe8, 0x8c][..], 151_288_809_941_952_652),
            (&[0x9d, 0x7f, 0x3e, 0x7d], 494_878_333),
            (&[0x7b, 0xbd], 15_293),
            (&[0x25], 37),
        ] {
            assert_eq!(varint(bytes), Some((value, bytes.len())));
            assert_eq!(varint(&bytes[..bytes.len() - 1]), None);
        }
    }

    #[test]
    fn payloads_up_to_the_maximum_length_round_trip() {
        for length in [0, 1, 63, 64, 1400, 16_383, 16_384, 65_507, MAX_PAYLOAD] {
            let payload = vec![7; length];
            let mut stream = BytesMut::new();
            put_capsule(&mut stream, &plain(&payload)).unwrap();
            assert!(stream.len() - length <= MAX_CAPSULE_HEAD);
            assert_eq!(read([&stream[..]]), (vec![Bytes::from(payload)], Ok(true)));
        }
        let mut stream = BytesMut::new();
        let error = put_capsule(&mut stream, &plain(&vec![0; MAX_PAYLOAD + 1])).unwrap_err();
        assert_eq!((error.reason(), stream.len()), ("capsule-length", 0));
    }

    #[test]
    fn unknown_capsules_are_skipped_and_oversized_ones_refused() {
        let stream = [0x40, 0x37, 2, 1, 1, 0, 1, 9];
        assert_eq!(read([&stream[..]]), (vec![Bytes::from_static(&[9])], Ok(true)));
        let endless = [0x37, 0x80, 0x01, 0x00, 0x00];
        assert_eq!(read([&endless[..]]), (Vec::new(), Err(CapsuleError::Length(65_536))));
    }

    proptest! {
        #[test]
        fn encoding_round_trips_in_any_chunking(
            payloads in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..200), 0..10),
            step in 1usize..50,
        ) {
            let mut stream = BytesMut::new();
            for payload in &payloads {
                put_capsule(&mut stream, &plain(payload)).unwrap();
            }
            let (got, end) = read(stream.chunks(step));
            prop_assert_eq!(got, payloads.into_iter().map(Bytes::from).collect::<Vec<_>>());
            prop_assert_eq!(end, Ok(true));
        }

        #[test]
        fn decoding_does_not_depend_on_chunking(
            bytes in prop::collection::vec(any::<u8>(), 0..300), step in 1usize..20
        ) {
            prop_assert_eq!(read(bytes.chunks(step)), read([&bytes[..]]));
        }

        #[test]
        fn any_frame_is_split_or_too_short(bytes in prop::collection::vec(any::<u8>(), 0..50)) {
            match FlowId::split(bytes.clone().into()) {
                Some((flow, payload)) => prop_assert_eq!(
                    [&flow.prefix()[..], &payload].concat(), bytes
                ),
                None => prop_assert!(bytes.len() < FLOW_PREFIX),
            }
        }
    }
}
