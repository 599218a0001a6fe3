//! From the TCP side to the peer.

use super::{ACCEPT_DELAY, RelayEnd, RelayPrelude, quic, tcp};
use crate::access_log::ByteMeter;
use bytes::Bytes;
use causeway_transport::SendStream;
use std::slice::from_mut;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::sleep;

/// A stream that carried so many bytes leaves room to those that did not: they are short, or wait for an answer.
const BULK_THRESHOLD: u64 = 1 << 20;
/// The priority of such a stream; others have 0.
const BULK_PRIORITY: i32 = -1;
/// How often an idle stream is looked at whose peer has said all.
const STOP_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Whether the peer may still say something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeerSendState {
    Open,
    Finished,
}

/// What was read from the TCP side and not written to the stream yet. It outlives the futures that carry it, so dropping them loses nothing.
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

    /// Carries all that the TCP side says until its end. Cancel safe.
    ///
    /// # Errors
    /// [`RelayEnd::TcpReset`] if the TCP side was reset: what it said before is written then.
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

    /// Writes what was said before the relay began.
    async fn write_prelude(&mut self, tcp: &TcpStream, send: &mut SendStream) -> Result<(), RelayEnd> {
        let Some(prelude) = &mut self.prelude else { return Ok(()) };
        if prelude.may_delay {
            // an error is read again later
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
            // it fails only if the stream is closed
            let _ = send.set_priority(BULK_PRIORITY);
        }
    }
}

/// Resolves when the peer no longer reads, or is gone. That matters only once the peer has said all: until then, its reset is
/// noticed where it is heard.
///
/// It looks now and then: quinn's `stopped` would keep an entry for each stream that is reset here as long as the connection lives.
async fn stopped(send: &mut SendStream) -> RelayEnd {
    loop {
        sleep(STOP_CHECK_INTERVAL).await;
        if let Err(error) = quic::check_writable(send).await {
            return error.into();
        }
    }
}
