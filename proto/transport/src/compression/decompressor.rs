//! Turns blocks into data again, one at a time, so that a small input cannot fill the memory.

use super::{BLOCK_HEADER, BlockKind, HISTORY, MAX_BLOCK, StreamHistory};
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::VecDeque;
use zstd_safe::DCtx;

thread_local! {
    static DECODER: RefCell<DCtx<'static>> = RefCell::default();
}

/// The peer has sent something other than a block within the limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid compression block")]
pub struct InvalidBlock;

/// The receiving side of a compressed stream.
#[derive(Debug, Default)]
pub struct Decompressor {
    input: VecDeque<Bytes>,
    /// The start of a header or a zstd frame.
    partial: Vec<u8>,
    /// The current block and its remaining length, after its header.
    block: Option<(BlockKind, usize)>,
    history: StreamHistory,
}

impl Decompressor {
    /// Adds received data.
    pub fn push(&mut self, chunk: Bytes) {
        self.input.extend(Some(chunk).filter(|chunk| !chunk.is_empty()));
    }

    /// The bytes that are waiting to be decoded.
    pub fn buffered(&self) -> usize {
        self.input.iter().map(Bytes::len).sum()
    }

    /// Whether the stream may end here.
    pub fn is_at_boundary(&self) -> bool {
        self.block.is_none() && self.partial.is_empty() && self.input.is_empty()
    }

    /// Returns the next 1 to [`MAX_BLOCK`] bytes, or `None` if that needs more input.
    ///
    /// # Errors
    /// The stream is unusable after an error.
    pub fn decode(&mut self) -> Result<Option<Bytes>, InvalidBlock> {
        if self.block.is_none() {
            let Some(header) = self.take_exactly(BLOCK_HEADER) else { return Ok(None) };
            self.block = header.first_chunk().copied().and_then(BlockKind::parse);
        }
        let (kind, left) = self.block.ok_or(InvalidBlock)?;
        let taken = match kind {
            BlockKind::Compressed => self.take_exactly(left),
            BlockKind::Skipped | BlockKind::Stored => self.take_up_to(left),
        };
        let Some(mut data) = taken else { return Ok(None) };
        self.block = (data.len() < left).then(|| (kind, left - data.len()));
        if kind == BlockKind::Compressed {
            data = self.decompress(&data).ok_or(InvalidBlock)?;
        }
        // a stored block comes in many parts, and each addition moves the whole context
        if kind != BlockKind::Skipped && self.block.is_none_or(|(_, left)| left < HISTORY) {
            self.history.add(&data);
        }
        Ok(Some(data))
    }

    fn decompress(&self, frame: &[u8]) -> Option<Bytes> {
        let size = usize::try_from(zstd_safe::get_frame_content_size(frame).ok()??).ok();
        let size = size.filter(|size| (1..=MAX_BLOCK).contains(size))?;
        let mut data = Vec::with_capacity(size);
        let written = DECODER.with_borrow_mut(|decoder| {
            decoder.decompress_using_dict(&mut data, frame, self.history.dictionary())
        });
        (written.ok() == Some(size)).then(|| data.into())
    }

    fn take_up_to(&mut self, most: usize) -> Option<Bytes> {
        let first = self.input.front_mut()?;
        if first.len() > most { Some(first.split_to(most)) } else { self.input.pop_front() }
    }

    fn take_exactly(&mut self, length: usize) -> Option<Bytes> {
        while self.partial.len() < length {
            let part = self.take_up_to(length - self.partial.len())?;
            if part.len() == length {
                return Some(part);
            }
            self.partial.extend_from_slice(&part);
        }
        Some(std::mem::take(&mut self.partial).into())
    }
}
