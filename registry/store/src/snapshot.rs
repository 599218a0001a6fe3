//! Reassembles a snapshot from chunks, within a memory limit.

use crate::RaftCallError;
use crate::format::SnapshotHeader;
use crate::message::{MAX_SNAPSHOT_LEN, SnapshotChunk, refused};
use causeway_model::ReasonCode;

/// The result of adding a chunk.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ChunkProgress {
    /// More chunks are expected.
    Incomplete,
    /// The complete record.
    Complete(Vec<u8>),
    /// Earlier chunks are missing.
    Gap,
}

/// The snapshot being received. A new one replaces it.
#[derive(Debug, Default)]
pub(crate) struct IncomingSnapshot {
    current: Option<(SnapshotHeader, Vec<u8>)>,
}

impl IncomingSnapshot {
    /// Adds a chunk. Chunks arrive in order but may repeat.
    pub(crate) fn add_chunk(
        &mut self,
        chunk: &SnapshotChunk,
    ) -> Result<ChunkProgress, RaftCallError> {
        if chunk.offset == 0 {
            self.current = Some((chunk.head.clone(), Vec::new()));
        }
        let Some((head, bytes)) = &mut self.current else { return Ok(ChunkProgress::Gap) };
        let offset = usize::try_from(chunk.offset).unwrap_or(usize::MAX);
        if *head != chunk.head || offset > bytes.len() {
            return Ok(ChunkProgress::Gap);
        }
        if offset + chunk.data.len() > MAX_SNAPSHOT_LEN {
            self.current = None;
            return Err(refused(
                ReasonCode::TooLarge,
                &format!("the snapshot exceeds {MAX_SNAPSHOT_LEN} bytes"),
            ));
        }
        bytes.truncate(offset);
        bytes.extend_from_slice(&chunk.data);
        if !chunk.done {
            return Ok(ChunkProgress::Incomplete);
        }
        Ok(self
            .current
            .take()
            .map_or(ChunkProgress::Gap, |(_, bytes)| ChunkProgress::Complete(bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::StoredVote;
    use crate::raft::SnapshotMeta;
    use bytes::Bytes;
    use proptest::prelude::*;

    fn chunk(name: &str, offset: usize, data: &[u8], done: bool) -> SnapshotChunk {
        SnapshotChunk {
            disk: None,
            ballot: StoredVote { term: 1, node: 1, committed: true },
            head: SnapshotHeader { name: name.to_owned(), ..(&SnapshotMeta::default()).into() },
            offset: offset as u64,
            data: Bytes::copy_from_slice(data),
            done,
        }
    }

    proptest! {
        #[test]
        fn a_snapshot_is_reassembled_despite_duplicate_chunks(
            bytes: Vec<u8>, size in 1usize..9, again: Vec<bool>
        ) {
            let mut incoming = IncomingSnapshot::default();
            let mut again = again.into_iter().cycle();
            let mut taken = ChunkProgress::Incomplete;
            for offset in (0..=bytes.len()).step_by(size) {
                let end = bytes.len().min(offset + size);
                let done = offset + size > bytes.len();
                let piece = chunk("a", offset, &bytes[offset..end], done);
                if !done && again.next() == Some(true) {
                    prop_assert_eq!(incoming.add_chunk(&piece).unwrap(), ChunkProgress::Incomplete);
                }
                prop_assert_eq!(taken, ChunkProgress::Incomplete);
                taken = incoming.add_chunk(&piece).unwrap();
            }
            prop_assert_eq!(taken, ChunkProgress::Complete(bytes));
        }
    }

    #[test]
    fn a_chunk_out_of_order_or_of_another_snapshot_is_a_gap() {
        let mut incoming = IncomingSnapshot::default();
        assert_eq!(incoming.add_chunk(&chunk("a", 4, b"x", false)).unwrap(), ChunkProgress::Gap);
        assert_eq!(
            incoming.add_chunk(&chunk("a", 0, b"x", false)).unwrap(),
            ChunkProgress::Incomplete
        );
        assert_eq!(incoming.add_chunk(&chunk("a", 2, b"x", false)).unwrap(), ChunkProgress::Gap);
        assert_eq!(incoming.add_chunk(&chunk("b", 1, b"x", false)).unwrap(), ChunkProgress::Gap);
        assert_eq!(
            incoming.add_chunk(&chunk("a", usize::MAX, b"x", false)).unwrap(),
            ChunkProgress::Gap
        );
        assert_eq!(
            incoming.add_chunk(&chunk("a", 1, b"y", true)).unwrap(),
            ChunkProgress::Complete(b"xy".to_vec())
        );
    }
}
