//! Copies from the peer's stream to the TCP connection.

use super::quic::{AfterChunks, ChunkReader, ChunksResult};
use super::tcp::{self, WriteHint};
use super::{RelayEnd, SMALL_MESSAGE_BYTES, maybe_yield, total_len};
use crate::access_log::ByteMeter;
use crate::peer::StalledReaders;
use bytes::Bytes;
use tokio::net::TcpStream;

/// Holds stream data not yet written to TCP. It outlives the copy futures, so dropping them loses
/// nothing.
#[derive(Debug)]
pub(super) struct FromPeerCopier {
    received: Option<Box<ChunksResult>>,
    chunks: Vec<Bytes>,
    /// The size of `chunks` when they were read.
    count: usize,
    next: AfterChunks,
    since_yield: usize,
}

impl FromPeerCopier {
    pub(super) fn new(received: Option<ChunksResult>) -> Self {
        Self {
            received: received.map(Box::new),
            chunks: Vec::new(),
            count: 0,
            next: AfterChunks::Unknown,
            since_yield: 0,
        }
    }

    /// Copies until the peer finishes. Call [`write`](Self::write) afterwards: the last chunks are
    /// written differently before a FIN and before a reset. Cancel safe.
    pub(super) async fn copy(
        &mut self,
        reader: &mut ChunkReader<'_>,
        tcp: &TcpStream,
        ends: (&ByteMeter, &StalledReaders),
    ) -> Result<(), RelayEnd> {
        loop {
            if self.chunks.is_empty() {
                self.read(reader).await?;
            }
            if matches!(self.next, AfterChunks::End) {
                return Ok(());
            }
            let lost = tokio::select! {
                biased;
                written = self.write(tcp, WriteHint::SendNow, ends) => { written?; None }
                // while the write is blocked, nothing else would notice a stream reset
                end = reader.ended() => Some(end),
            };
            match lost {
                None => {}
                Some(RelayEnd::Connection(_)) => {
                    // the peer may have finished, with all data acknowledged, before the connection
                    // closed
                    while let Some(chunks) = reader.read().await? {
                        self.add(chunks);
                    }
                    self.next = AfterChunks::End;
                }
                Some(end) => return Err(end),
            }
        }
    }

    /// Reads the next chunks and, if known, what follows them.
    async fn read(&mut self, reader: &mut ChunkReader<'_>) -> Result<(), RelayEnd> {
        match std::mem::replace(&mut self.next, AfterChunks::Unknown) {
            AfterChunks::Unknown => {}
            AfterChunks::End => {
                self.next = AfterChunks::End;
                return Ok(());
            }
            AfterChunks::Failed(error) => return Err(error.into()),
        }
        let read = match self.received.take() {
            Some(received) => *received,
            None => reader.read().await,
        };
        let Some(mut chunks) = read? else {
            self.next = AfterChunks::End;
            return Ok(());
        };
        if total_len(&chunks) <= SMALL_MESSAGE_BYTES {
            self.next = reader.read_ahead(&mut chunks).await;
        }
        self.add(chunks);
        Ok(())
    }

    fn add(&mut self, chunks: Vec<Bytes>) {
        self.count += total_len(&chunks);
        self.chunks.extend(chunks);
    }

    /// Writes the buffered chunks. Cancel safe.
    pub(super) async fn write(
        &mut self,
        tcp: &TcpStream,
        more: WriteHint,
        (meter, readers): (&ByteMeter, &StalledReaders),
    ) -> Result<(), RelayEnd> {
        tokio::select! {
            biased;
            written = tcp::write_all(tcp, &mut self.chunks, more) => written?,
            never = readers.track_stall() => match never {},
        }
        self.chunks.clear();
        let count = std::mem::take(&mut self.count);
        meter.add_from_mesh(count);
        maybe_yield(&mut self.since_yield, count).await;
        Ok(())
    }
}
