use super::*;
use bytes::Bytes;
use causeway_wire::cid::mix;
use proptest::collection::vec;
use proptest::prelude::*;

fn noise(seed: u64, length: usize) -> Vec<u8> {
    (0..).flat_map(|at| mix(mix(seed) ^ at).to_le_bytes()).take(length).collect()
}

fn encode(compressor: &mut Compressor, data: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    compressor.encode(&[Bytes::copy_from_slice(data)], &mut out);
    out.concat()
}

fn kind(block: &[u8]) -> BlockKind {
    BlockKind::parse(*block.first_chunk().unwrap()).unwrap().0
}

fn decode(decompressor: &mut Decompressor, bytes: &[u8]) -> Result<Vec<u8>, InvalidBlock> {
    decompressor.push(Bytes::copy_from_slice(bytes));
    let parts: Result<Vec<_>, _> =
        std::iter::from_fn(|| decompressor.decode().transpose()).collect();
    Ok(parts?.concat())
}

#[test]
fn the_layout_is_fixed() {
    // the frame has one block that repeats a byte five times (RFC 8878 section 3.1.1.2)
    let blocks = b"\0\0\x01a\x40\0\x02bc\x80\0\x0a\x28\xb5\x2f\xfd\x20\x05\x2b\0\0d";
    assert_eq!(decode(&mut Decompressor::default(), blocks).unwrap(), b"abcddddd");
}

#[test]
fn a_message_refers_to_its_own_stream_only_and_the_savings_are_counted() {
    let secret = noise(1, 500);
    let counters = CompressionCounters::default();
    let mut own = Compressor::new(counters.clone());
    let mut other = Compressor::default();
    assert_eq!([encode(&mut own, &secret).len(), encode(&mut other, &secret).len()], [503; 2]);
    let repeated = encode(&mut own, &secret).len() as u64;
    assert!(repeated < 40, "{repeated}");
    assert_eq!((counters.input.get(), counters.saved.get()), (1000, 1000 - 503 - repeated));
}

#[test]
fn random_data_is_rarely_tried_and_compression_resumes_after_it() {
    let mut compressor = Compressor::default();
    let kinds = (0..1000).map(|seed| kind(&encode(&mut compressor, &noise(seed, 200))));
    assert_eq!(kinds.filter(|kind| *kind == BlockKind::Stored).count(), 20);
    let kinds: Vec<_> = (0..100).map(|_| kind(&encode(&mut compressor, &[7; 200]))).collect();
    assert_eq!(kinds[64..], [BlockKind::Compressed; 36]);
}

#[test]
fn a_large_stored_block_leaves_the_same_context_however_it_is_split() {
    let large = noise(1, 100_000);
    let mut compressor = Compressor::default();
    let context = &large[large.len() - HISTORY..];
    let messages = [&[&large[..]][..], &[&b"skipped"[..]; 8], &[context]].concat();
    let blocks: Vec<_> = messages.iter().flat_map(|data| encode(&mut compressor, data)).collect();
    assert!(blocks.len() < large.len() + 1000, "the last message refers to the context");
    for size in [1, 1400, HISTORY, 90_000] {
        let mut decompressor = Decompressor::default();
        let parts = blocks.chunks(size).flat_map(|part| decode(&mut decompressor, part).unwrap());
        assert!(parts.eq(messages.concat()), "parts of {size} bytes");
    }
}

#[test]
fn blocks_beyond_the_limits_are_rejected() {
    let mut frame = Vec::with_capacity(1000);
    zstd_safe::compress(&mut frame, &vec![0; MAX_BLOCK + 1], 1).unwrap();
    let expands = [&BlockKind::Compressed.header(frame.len()), &frame[..]].concat();
    let too_long = BlockKind::Stored.header(MAX_BLOCK + 1);
    for bytes in [&expands[..], &too_long, b"\0\0\0", b"\xc0\0\x01", b"\x80\0\x01x"] {
        assert_eq!(decode(&mut Decompressor::default(), bytes), Err(InvalidBlock), "{bytes:?}");
    }
}

fn message() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        (0u64..3, 1usize..20_000).prop_map(|(seed, length)| noise(seed, length)),
        (vec(any::<u8>(), 1..32), 1usize..4096).prop_map(|(word, count)| word.repeat(count)),
        (1usize..8192).prop_map(|count| DICTIONARY_MAGIC.repeat(count)),
    ]
}

proptest! {
    #[test]
    fn each_message_is_complete_before_the_next_however_it_is_split(
        messages in vec(message(), 1..6), piece in prop_oneof![1usize..4, 100usize..3000],
    ) {
        let (mut compressor, mut decompressor) = Default::default();
        for message in messages {
            let block = encode(&mut compressor, &message);
            prop_assert!(block.len() <= BLOCK_HEADER + message.len());
            let (head, rest) = block.split_at(block.len().min(50 * piece));
            let parts = head.chunks(piece).chain([rest]);
            let parts: Vec<_> =
                parts.map(|part| decode(&mut decompressor, part).unwrap()).collect();
            prop_assert!(parts.concat() == message && decompressor.is_at_boundary());
        }
    }
}
