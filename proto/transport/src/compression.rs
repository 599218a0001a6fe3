//! Compresses the data of a stream with zstd. Pure: no I/O or clock.
//!
//! Each write becomes a block at once, so nothing waits for more data. A block has a 3-byte header:
//! 2 bits for its kind, and 22 for its length.
//!
//! A stream's context is the last 16 KiB of its data, which the next block may refer to. zstd's
//! much larger working memory belongs to the thread, and keeps no data from one block to the next.

mod compressor;
mod decompressor;
#[cfg(test)]
mod tests;

pub use compressor::{CompressionCounters, Compressor};
pub use decompressor::{Decompressor, InvalidBlock};

/// The most bytes in a block, both before and after compression.
pub const MAX_BLOCK: usize = 128 << 10;
/// The size of a stream's context in bytes. Each block takes time to index it.
const HISTORY: usize = 16 << 10;
const BLOCK_HEADER: usize = 3;
/// zstd would parse a context that starts like this as a trained dictionary (RFC 8878 section 5).
const DICTIONARY_MAGIC: [u8; 4] = 0xEC30_A437_u32.to_le_bytes();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BlockKind {
    /// Unchanged data that does not enter the context.
    Skipped = 0,
    /// Unchanged data that does.
    Stored = 1,
    /// One zstd frame with its content size.
    Compressed = 2,
}

impl BlockKind {
    fn header(self, length: usize) -> [u8; BLOCK_HEADER] {
        let [.., high, middle, low] = length.to_be_bytes();
        [(self as u8) << 6 | high, middle, low]
    }

    /// The kind and length in `header`, if both are valid.
    fn parse([high, middle, low]: [u8; BLOCK_HEADER]) -> Option<(Self, usize)> {
        let kind = *[Self::Skipped, Self::Stored, Self::Compressed].get(usize::from(high >> 6))?;
        let length = u32::from_be_bytes([0, high & 0x3f, middle, low]) as usize;
        (1..=MAX_BLOCK).contains(&length).then_some((kind, length))
    }
}

/// The latest data of one direction. Both ends have the same.
#[derive(Debug, Default)]
struct StreamHistory(Vec<u8>);

impl StreamHistory {
    fn add(&mut self, data: &[u8]) {
        let data = &data[data.len().saturating_sub(HISTORY)..];
        self.0.drain(..(self.0.len() + data.len()).saturating_sub(HISTORY));
        self.0.reserve_exact(data.len());
        self.0.extend_from_slice(data);
    }

    fn dictionary(&self) -> &[u8] {
        &self.0[usize::from(self.0.starts_with(&DICTIONARY_MAGIC))..]
    }
}
