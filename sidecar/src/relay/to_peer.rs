//! Copies from the TCP connection to the peer's stream.

use super::{ACCEPT_DELAY, RelayEnd, RelayPrelude, quic, tcp};
use crate::access_log::ByteMeter;
use bytes::Bytes;
use causeway_transport::SendStream;
use std::slice::from_mut;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::sleep;

/// After this many bytes, a stream gets lower priority than short or interactive ones.
const BULK_THRESHOLD: u64 = 1 << 20;
/// The priority of such a stream; the default is 0.
const BULK_PRIORITY: i32 = -1;
/// How often an idle stream is checked for a stop once the peer has finished.
const STOP_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Whether the peer may still send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeerSendState {
    Open,
    Finished,
}

/// Holds TCP data not yet written to the stream. It outlives the copy futures, so dropping them
/// loses nothing.
#[derive(Debug)]
pub(super) struct ToPeerCopier {
    prelude: Option<Box<RelayPrelude>>,
    chunk: Bytes,
    total_bytes: u64,
    since_yield: usize,
    /// Nothing more will be read.
    eof: bool,
}

impl ToPeerCopier {
    pub(super) fn new(prelude: Option<Box<RelayPrelude>>) -> Self {
        Self { prelude, chunk: Bytes::new(), total_bytes: 0, since_yield: 0, eof: false }
    }

    /// Copies until the TCP side finishes. Cancel safe.
    ///
    /// # Errors
    /// [`RelayEnd::TcpReset`] if the TCP side was reset; its earlier data has been written by then.
    pub(super) async fn copy(
        &mut self,
        tcp: &TcpStream,
        send: &mut SendStream,
        meter: &ByteMeter,
        peer: PeerSendState,
    ) -> Result<(), RelayEnd> {
        self.write_prelude(tcp, send).await?;
        loop {
            while !self.chunk.is_empty() {
                let written = send.write_chunks(from_mut(&mut self.chunk)).await?;
                self.count(written.bytes, send, meter);
                super::maybe_yield(&mut self.since_yield, written.bytes).await;
            }
            if self.eof {
                return Ok(());
            }
            let read = tokio::select! {
                biased;
                read = tcp::read(tcp) => read,
                end = stopped(send), if peer == PeerSendState::Finished => return Err(end),
            };
            self.eof = read.as_ref().map_or(true, Bytes::is_empty);
            self.chunk = read?;
        }
    }

    /// Writes the data read before the relay started.
    async fn write_prelude(
        &mut self,
        tcp: &TcpStream,
        send: &mut SendStream,
    ) -> Result<(), RelayEnd> {
        let Some(prelude) = &mut self.prelude else { return Ok(()) };
        if prelude.may_delay {
            // the next read sees any error
            tokio::select! { biased; _ = tcp.readable() => {}, () = sleep(ACCEPT_DELAY) => {} }
            prelude.may_delay = false;
        }
        while !prelude.rest.is_empty() {
            let written = send.write_chunks(&mut prelude.rest).await?;
            prelude.rest.drain(..written.chunks);
        }
        self.eof = prelude.eof;
        self.prelude = None;
        Ok(())
    }

    fn count(&mut self, bytes: usize, send: &SendStream, meter: &ByteMeter) {
        meter.add_to_mesh(bytes);
        let before = self.total_bytes;
        self.total_bytes += bytes as u64;
        if before <= BULK_THRESHOLD && self.total_bytes > BULK_THRESHOLD {
            // fails only if the stream is closed
            let _ = send.set_priority(BULK_PRIORITY);
        }
    }
}

/// Resolves when the peer stops the stream or is gone. Needed only after the peer has finished;
/// before that, the reader notices a reset.
///
/// This polls, because quinn's `stopped` keeps an entry for every locally reset stream until the
/// connection closes.
async fn stopped(send: &mut SendStream) -> RelayEnd {
    loop {
        sleep(STOP_CHECK_INTERVAL).await;
        if let Err(error) = quic::check_writable(send).await {
            return error.into();
        }
    }
}
