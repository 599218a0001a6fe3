//! Payloads of a UDP flow's stream decode the same for any chunking, and round-trip.
#![no_main]

use bytes::{Bytes, BytesMut};
use causeway_wire::datagram::{
    Capsule, CapsuleDecoder, CapsuleError, FLOW_PREFIX, FlowId, MAX_PAYLOAD, put_capsule,
};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|stream: &[u8]| {
    let whole = payloads(std::iter::once(stream));
    // Chunks of 1 to 32 bytes, with boundaries derived from the input.
    let pieces = stream.chunk_by(|before, _| before % 32 != 0).flat_map(|piece| piece.chunks(32));
    assert_eq!(payloads(pieces), whole);
    let mut written = BytesMut::new();
    for capsule in &whole.0 {
        assert!(capsule.payload.len() <= MAX_PAYLOAD);
        put_capsule(&mut written, capsule).expect("it was read");
    }
    assert_eq!(payloads(std::iter::once(&written[..])), (whole.0, Ok(true)));
    match FlowId::split(Bytes::copy_from_slice(stream)) {
        Some((flow, payload)) => assert_eq!([&flow.prefix()[..], &payload].concat(), stream),
        None => assert!(stream.len() < FLOW_PREFIX),
    }
});

/// The payloads in a stream, and how it ended: in an error, between two capsules, or inside one.
fn payloads<'a>(
    pieces: impl Iterator<Item = &'a [u8]>,
) -> (Vec<Capsule>, Result<bool, CapsuleError>) {
    let mut decoder = CapsuleDecoder::new();
    let mut payloads = Vec::new();
    for piece in pieces {
        decoder.push(piece);
        loop {
            match decoder.next_capsule() {
                Ok(Some(payload)) => payloads.push(payload),
                Ok(None) => break,
                Err(error) => return (payloads, Err(error)),
            }
        }
    }
    (payloads, Ok(decoder.is_empty()))
}
