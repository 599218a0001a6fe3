//! Two TCP connections, carried both ways until both have said all. What one said before it was reset reaches the other before the reset does.

use super::reset::DELIVERY_TIMEOUT;
use super::tcp::{self, WriteHint};
use super::{maybe_yield, reset_tcp};
use bytes::Bytes;
use std::slice::from_mut;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// An end of the relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RelaySide {
    One,
    Other,
}

/// What was read from one end and not written to the other yet. It outlives the futures that carry it, so dropping them loses nothing.
#[derive(Debug, Default)]
struct TcpCopier {
    chunk: Bytes,
    since_yield: usize,
    /// Nothing more will be read.
    eof: bool,
    /// All is written, and the other end told.
    done: bool,
}

/// Which end of a way failed.
enum CopyError {
    Read,
    Write,
}

impl TcpCopier {
    /// Carries all that `from` says to `to`, and tells `count` of the bytes. Cancel safe.
    async fn copy(
        &mut self,
        from: &TcpStream,
        to: &TcpStream,
        count: impl Fn(usize),
    ) -> Result<(), CopyError> {
        loop {
            tcp::write_all(to, from_mut(&mut self.chunk), WriteHint::SendNow)
                .await
                .map_err(|_| CopyError::Write)?;
            if self.eof {
                return Ok(());
            }
            let read = tcp::read(from).await;
            self.eof = read.as_ref().map_or(true, Bytes::is_empty);
            self.chunk = read.map_err(|_| CopyError::Read)?;
            count(self.chunk.len());
            maybe_yield(&mut self.since_yield, self.chunk.len()).await;
        }
    }
}

/// Carries what `one` and `other` say, until both have said all, or one was reset: then the other is as well. `count` is told of the bytes that
/// each has said.
///
/// # Errors
/// Which one was reset.
pub(crate) async fn relay_plain(
    one: &TcpStream,
    other: &TcpStream,
    count: impl Fn(RelaySide, usize),
) -> Result<(), RelaySide> {
    let (mut up, mut down) = (TcpCopier::default(), TcpCopier::default());
    let (from_one, from_other) =
        (|bytes| count(RelaySide::One, bytes), |bytes| count(RelaySide::Other, bytes));
    let reset = loop {
        let (copier, to, ended) = tokio::select! {
            ended = up.copy(one, other, from_one), if !up.done => (&mut up, other, ended.map_err(|failed| match failed {
                CopyError::Read => RelaySide::One,
                CopyError::Write => RelaySide::Other,
            })),
            ended = down.copy(other, one, from_other), if !down.done => (&mut down, one, ended.map_err(|failed| match failed {
                CopyError::Read => RelaySide::Other,
                CopyError::Write => RelaySide::One,
            })),
            // one that has said all, or that waits until the other has room, is not read
            _ = one.ready(Interest::ERROR) => break RelaySide::One,
            _ = other.ready(Interest::ERROR) => break RelaySide::Other,
        };
        if let Err(side) = ended {
            break side;
        }
        tcp::finish(to);
        copier.done = true;
        if up.done && down.done {
            return Ok(());
        }
    };
    let flush = async {
        let (to, result) = match reset {
            RelaySide::One => (other, up.copy(one, other, from_one).await),
            RelaySide::Other => (one, down.copy(other, one, from_other).await),
        };
        if !matches!(result, Err(CopyError::Write)) {
            tcp::wait_flushed(to).await;
        }
    };
    // an end that reads nothing has to hear of it some time
    let _ = timeout(DELIVERY_TIMEOUT, flush).await;
    reset_tcp(one);
    reset_tcp(other);
    Err(reset)
}
