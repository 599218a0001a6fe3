//! Stream data that shows where it belongs.

use causeway_transport::{DataRecvStream, DataSendStream, ReadError, WriteError};
use std::time::Duration;

/// Writes a stream in which every eight bytes are their own offset.
pub struct OffsetWriter {
    pub send: DataSendStream,
    pub written: usize,
}

impl OffsetWriter {
    pub async fn write(&mut self, until: usize) -> Result<(), WriteError> {
        while self.written < until {
            let end = until.min(self.written + 100_000);
            let chunk: Vec<[u8; 8]> =
                (self.written..end).step_by(8).map(usize::to_be_bytes).collect();
            self.send.write_chunk(chunk.into_flattened().into()).await?;
            self.written = end;
        }
        Ok(())
    }
}

/// Reads from `offset` to `until` or the end, checks the data, and returns the new offset.
pub async fn verify(
    recv: &mut DataRecvStream,
    mut offset: usize,
    until: usize,
) -> Result<usize, ReadError> {
    while offset < until {
        let read = tokio::time::timeout(Duration::from_secs(60), recv.read_chunk(until - offset));
        let Some(chunk) = read.await.unwrap()? else { break };
        // Chunks are packets, so a misplaced stripe shows in any of them.
        let skip = offset.next_multiple_of(8) - offset;
        if let Some(word) = chunk.get(skip..skip + 8) {
            assert_eq!(word, (offset + skip).to_be_bytes());
        }
        offset += chunk.len();
    }
    Ok(offset)
}
