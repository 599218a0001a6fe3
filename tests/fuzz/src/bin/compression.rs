//! Arbitrary and damaged compression blocks: the output stays within the limit, and does not depend
//! on how the stream is split. Undamaged ones yield their input.
#![no_main]

use bytes::Bytes;
use causeway_transport::compression::{Compressor, Decompressor, InvalidBlock, MAX_BLOCK};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let [piece, high, low, flip, data @ ..] = input else { return };
    let piece = 1 + usize::from(*piece);
    assert_eq!(decode(data, piece), decode(data, usize::MAX));
    let mut compressor = Compressor::default();
    let mut blocks = Vec::new();
    for message in data.split_inclusive(|byte| byte == flip) {
        compressor.encode(&[Bytes::copy_from_slice(message)], &mut blocks);
    }
    let mut stream = blocks.concat();
    assert_eq!(decode(&stream, piece), Ok((data.to_vec(), true)));
    if let Some(at) = usize::from(u16::from_be_bytes([*high, *low])).checked_rem(stream.len()) {
        stream[at] ^= flip;
        assert_eq!(decode(&stream, piece), decode(&stream, usize::MAX));
    }
});

/// The data, and whether the stream may end there.
fn decode(stream: &[u8], piece: usize) -> Result<(Vec<u8>, bool), InvalidBlock> {
    let mut decompressor = Decompressor::default();
    let mut data = Vec::new();
    for chunk in stream.chunks(piece) {
        decompressor.push(Bytes::copy_from_slice(chunk));
        while let Some(part) = decompressor.decode()? {
            assert!((1..=MAX_BLOCK).contains(&part.len()));
            data.extend_from_slice(&part);
        }
    }
    Ok((data, decompressor.is_at_boundary()))
}
