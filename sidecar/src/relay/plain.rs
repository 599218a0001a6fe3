//! Relays between two TCP connections. Data sent before a reset is delivered before the reset.

use super::flush::deliver_last_bytes;
use super::quick_ack::acknowledge;
use super::reset::reset_unless_complete;
use super::{WriteHint, finish_tcp, maybe_yield, read_tcp, write_tcp};
use bytes::Bytes;
use std::slice::from_mut;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::io::Interest;
use tokio::net::TcpStream;

/// One side of the relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RelaySide {
    One,
    Other,
}

/// Holds data read from one side and not yet written to the other. It outlives the copy futures, so
/// dropping them loses nothing.
#[derive(Debug, Default)]
struct TcpCopier {
    chunk: Bytes,
    since_yield: usize,
    /// Nothing more will be read.
    eof: bool,
    /// All data and the FIN have been written.
    done: bool,
}

/// Which operation of a copy failed.
enum CopyError {
    Read,
    Write,
}

impl TcpCopier {
    /// Copies `from` to `to` until EOF, reporting bytes to `count`. Cancel safe.
    async fn copy(
        &mut self,
        from: &TcpStream,
        to: &TcpStream,
        count: impl Fn(usize),
    ) -> Result<(), CopyError> {
        loop {
            write_tcp(to, from_mut(&mut self.chunk), WriteHint::SendNow).await.map_err(
                |error| {
                    tracing::debug!(%error, "cannot write to a TCP connection");
                    CopyError::Write
                },
            )?;
            if self.eof {
                return Ok(());
            }
            let read = read_tcp(from).await;
            self.eof = read.as_ref().map_or(true, Bytes::is_empty);
            self.chunk = read.map_err(|error| {
                tracing::debug!(%error, "cannot read from a TCP connection");
                CopyError::Read
            })?;
            acknowledge(from, self.chunk.len());
            count(self.chunk.len());
            maybe_yield(&mut self.since_yield, self.chunk.len()).await;
        }
    }
}

/// Relays until both sides finish or one is reset, which resets the other. Reports each side's
/// bytes to `count`.
///
/// # Errors
/// The side that was reset.
pub(crate) async fn relay_plain(
    one: &TcpStream,
    other: &TcpStream,
    count: impl Fn(RelaySide, usize),
) -> Result<(), RelaySide> {
    let mut up = TcpCopier::default();
    let mut down = TcpCopier::default();
    let from_one = |bytes| count(RelaySide::One, bytes);
    let from_other = |bytes| count(RelaySide::Other, bytes);
    let reset = loop {
        let (copier, to, ended) = tokio::select! {
            ended = up.copy(one, other, from_one),
            if !up.done => (&mut up, other, ended.map_err(|failed| match failed {
                CopyError::Read => RelaySide::One,
                CopyError::Write => RelaySide::Other,
            })),
            ended = down.copy(other, one, from_other),
            if !down.done => (&mut down, one, ended.map_err(|failed| match failed {
                CopyError::Read => RelaySide::Other,
                CopyError::Write => RelaySide::One,
            })),
            // a finished or back-pressured side is not being read
            _ = one.ready(Interest::ERROR) => break RelaySide::One,
            _ = other.ready(Interest::ERROR) => break RelaySide::Other,
        };
        if let Err(side) = ended {
            break side;
        }
        finish_tcp(to);
        copier.done = true;
        if up.done && down.done {
            return Ok(());
        }
    };
    let (copier, from, to) = match reset {
        RelaySide::One => (&mut up, one, other),
        RelaySide::Other => (&mut down, other, one),
    };
    let copied = AtomicUsize::new(0);
    let on_copied = |bytes| {
        copied.fetch_add(bytes, Relaxed);
        count(reset, bytes);
    };
    // the outcome is already known
    let copy = async {
        let _ = copier.copy(from, to, on_copied).await;
    };
    Box::pin(deliver_last_bytes(to, copy, || copied.load(Relaxed))).await;
    reset_unless_complete(one);
    reset_unless_complete(other);
    Err(reset)
}
