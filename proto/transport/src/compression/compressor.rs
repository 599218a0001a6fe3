//! Turns writes into blocks, and stops trying on data that does not shrink.

use super::{BLOCK_HEADER, BlockKind, HISTORY, StreamHistory};
use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use std::borrow::Cow;
use std::cell::RefCell;
use zstd_safe::CCtx;

/// zstd's fastest normal level. It runs on the thread that also serves other streams.
const LEVEL: i32 = 1;
/// A smaller block cannot make up for a frame's headers.
const MIN_INPUT: usize = 32;
/// Failures in a row before blocks are skipped. The first messages have no context yet.
const FREE_FAILURES: u32 = 2;
/// Each further failure doubles the skipped blocks, up to two to this power.
const MAX_SKIP_EXPONENT: u32 = 6;

thread_local! {
    /// zstd's working memory, and its output.
    static ENCODER: RefCell<(CCtx<'static>, Vec<u8>)> = RefCell::default();
}

/// Where a compressor counts its bytes.
#[derive(Clone, Debug, Default)]
pub struct CompressionCounters {
    /// The bytes before compression.
    pub input: Counter,
    /// How many fewer were sent, with the blocks' headers.
    pub saved: Counter,
}

/// The sending side of a compressed stream.
#[derive(Debug, Default)]
pub struct Compressor {
    history: StreamHistory,
    failures: u32,
    /// How many more blocks are sent without an attempt.
    skips: u32,
    /// Header bytes that no saving has made up for yet.
    overhead: usize,
    counters: CompressionCounters,
}

impl Compressor {
    /// Creates the compressor for a new stream.
    pub fn new(counters: CompressionCounters) -> Self {
        Self { counters, ..Self::default() }
    }

    /// Appends one block to `out`. `input` has 1 to [`MAX_BLOCK`](super::MAX_BLOCK) bytes.
    pub fn encode(&mut self, input: &[Bytes], out: &mut Vec<Bytes>) {
        let length: usize = input.iter().map(Bytes::len).sum();
        let sent = match self.compress(input, length) {
            Ok(block) => {
                let sent = block.len();
                out.push(block);
                sent
            }
            Err(kind) => {
                out.push(Bytes::copy_from_slice(&kind.header(length)));
                out.extend_from_slice(input);
                BLOCK_HEADER + length
            }
        };
        let spent = self.overhead + sent;
        self.overhead = spent.saturating_sub(length);
        self.counters.input.inc_by(length as u64);
        self.counters.saved.inc_by(length.saturating_sub(spent) as u64);
    }

    /// Returns the compressed block, or the kind of block to send instead.
    fn compress(&mut self, input: &[Bytes], length: usize) -> Result<Bytes, BlockKind> {
        if length < MIN_INPUT || self.skips > 0 {
            self.skips = self.skips.saturating_sub(1);
            return Err(BlockKind::Skipped);
        }
        let data = match input {
            [only] => Cow::Borrowed(&only[..]),
            several => Cow::Owned(several.concat()),
        };
        let block = ENCODER.with_borrow_mut(|(encoder, frame)| {
            frame.clear();
            frame.reserve_exact(zstd_safe::compress_bound(length));
            let size = encoder.compress_using_dict(frame, &data, self.history.dictionary(), LEVEL);
            let size = size.ok().filter(|size| *size < length - length / 16)?;
            Some([&BlockKind::Compressed.header(size), &frame[..]].concat().into())
        });
        self.history.add(&data);
        // the lack of a context does not explain the failure of a large block
        let earlier =
            if length > HISTORY { self.failures.max(FREE_FAILURES) } else { self.failures };
        self.failures = if block.is_some() { 0 } else { earlier.saturating_add(1) };
        if self.failures > FREE_FAILURES {
            self.skips = 1 << self.failures.min(MAX_SKIP_EXPONENT);
        }
        block.ok_or(BlockKind::Stored)
    }
}
