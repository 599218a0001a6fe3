//! Relays between a TCP connection and a QUIC stream until both sides have finished.
//!
//! A FIN maps to a finished stream, and vice versa. A TCP reset maps to a stream that is finished
//! and stopped, and vice versa, so that earlier data is still delivered. A stream reset also
//! becomes a TCP reset. Back-pressure applies in both directions. An idle relay holds no buffer: it
//! waits for readiness, then reads into a thread-local one.

mod abandoned;
mod capsules;
mod first_bytes;
mod flush;
mod idle;
mod plain;
mod quick_ack;
mod reset;
mod stop_check;
mod tunnel;

pub(crate) use capsules::{CapsuleWriter, FlowContext, FlowEnd, record_flow_end, relay_capsules};
pub(crate) use first_bytes::{FirstSender, wait_first_sender};
#[cfg(test)]
pub(crate) use flush::flush_tcp;
pub(crate) use idle::wait_plain_idle;
pub(crate) use plain::{RelaySide, relay_plain};
pub(crate) use reset::{reset_tcp, reset_unless_complete};
pub(crate) use tunnel::{relay_plain_tunnel, relay_tunnel};

use crate::access_log::ByteMeter;
use crate::peer::StalledReaders;
use crate::quic_stream::{
    AfterChunks, ChunkReader, ChunksResult, MAX_IO_SLICES, RelayEnd, RelayStream, is_reset,
};
use crate::wake_filter::poll_when_woken;
use abandoned::wait_abandoned;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use causeway_runtime::memory;
use causeway_runtime::tcp::try_read_draining;
use causeway_transport::{DataSendStream, StreamId};
use causeway_wire::CloseCode;
use libc::MSG_MORE;
use quick_ack::{QuickAckPolicy, acknowledge};
use reset::{flush_and_reset_stream, flush_and_reset_tcp, is_reset_announced};
use socket2::SockRef;
use std::cell::RefCell;
use std::io::{self, ErrorKind, IoSlice};
use std::net::Shutdown;
use std::pin::pin;
use std::slice::from_mut;
use std::time::Duration;
use stop_check::StopCheck;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::sleep;

/// The peer's TCP connection was reset.
const PEER_RESET: RelayEnd = RelayEnd::Stream(CloseCode::TcpReset.code() as u64);
/// A relay yields after this many bytes.
const BYTES_PER_YIELD: usize = 512 << 10;
/// For reads up to this size, check whether the stream has ended, so that data and FIN share a
/// segment.
const SMALL_MESSAGE_BYTES: usize = 16 << 10;
/// How long the acceptance waits for the application's first bytes, plus up to 1 ms of timer slack.
/// Most respond sooner, so both share one packet and wake the peer once.
const ACCEPT_DELAY: Duration = Duration::from_millis(1);
/// The size of the thread-local read buffer.
const SLAB_SIZE: usize = 256 << 10;
/// Minimum free capacity before a read.
const MIN_READ_CAPACITY: usize = 64 << 10;
/// Reads up to this size are copied.
const MAX_COPIED_BYTES: usize = 4 << 10;

/// Data read from either side before the relay starts.
#[derive(Debug, Default)]
pub(crate) struct RelayPrelude {
    /// Data still to be written to the stream.
    pub(crate) rest: Vec<Bytes>,
    /// `rest` may wait briefly for more data from the TCP side.
    pub(crate) may_delay: bool,
    /// The TCP side has finished; nothing follows `rest`.
    pub(crate) eof: bool,
    /// The result of an earlier read from the stream.
    pub(crate) received: Option<ChunksResult>,
}

impl RelayPrelude {
    /// A prelude with the TCP side's data or EOF; `None` if there is neither.
    pub(crate) fn new(rest: Vec<Bytes>, eof: bool) -> Option<Box<Self>> {
        (eof || !rest.is_empty()).then(|| Box::new(Self { rest, eof, ..Self::default() }))
    }

    /// A prelude with what has arrived on `stream`, if anything. After a short message, the TCP
    /// side gets a moment to respond.
    pub(crate) fn from_stream(stream: &mut RelayStream) -> Option<Box<Self>> {
        let received = stream.try_read()?;
        let may_delay =
            matches!(&received, Ok(Some(chunks)) if total_len(chunks) <= SMALL_MESSAGE_BYTES);
        Some(Box::new(Self { may_delay, received: Some(received), ..Self::default() }))
    }
}

/// Where a relay reports its bytes, and that its application has stopped reading.
#[derive(Clone, Copy)]
pub(crate) struct RelayContext<'a> {
    pub(crate) meter: &'a ByteMeter,
    /// `None` for a stream in memory.
    pub(crate) readers: Option<&'a StalledReaders>,
}

/// Relays until both sides finish, one fails, or `idle` expires (zero disables it). On failure or
/// timeout, resets what is still open. Data sent before a reset is delivered first.
///
/// Dropping the future leaves both sides unchanged; a dropped [`RelayStream`] resets itself.
pub(crate) async fn relay(
    tcp: &TcpStream,
    stream: &mut RelayStream,
    mut prelude: Option<Box<RelayPrelude>>,
    context: RelayContext<'_>,
    idle: Duration,
) -> RelayEnd {
    let received = prelude.as_mut().and_then(|prelude| prelude.received.take());
    let shared = RelayState::default();
    let mut to_peer = ToPeerCopier::new(prelude, &shared);
    let mut from_peer = FromPeerCopier::new(received, &shared);
    let end = relay_both_ways(tcp, stream, &mut to_peer, &mut from_peer, context, idle).await;
    // boxed, because most relays end normally
    match end {
        RelayEnd::Done => {}
        RelayEnd::TcpReset => {
            Box::pin(flush_and_reset_stream(tcp, stream, &mut to_peer, context)).await
        }
        RelayEnd::Stream(_) | RelayEnd::Connection(_) => {
            Box::pin(flush_and_reset_tcp(tcp, stream, &mut from_peer, context)).await
        }
        RelayEnd::Idle => {
            stream.abort(CloseCode::TcpReset);
            reset_unless_complete(tcp);
        }
    }
    end
}

/// Resolves on a TCP reset or the idle timeout.
async fn wait_reset_or_idle(
    tcp: &TcpStream,
    stream: StreamId,
    context: RelayContext<'_>,
    idle: Duration,
) -> RelayEnd {
    tokio::select! {
        // a finished or back-pressured read does not notice a reset
        _ = tcp.ready(Interest::ERROR) => RelayEnd::TcpReset,
        () = idle::wait_idle(tcp, stream, context, idle) => RelayEnd::Idle,
    }
}

/// Progress of the direction from the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FromPeerState {
    /// The peer may send more.
    Open,
    /// The peer has finished; some data may still be unwritten.
    Last,
    /// Everything is written.
    Done,
}

/// The result of one direction's copy.
enum RelayStep {
    ToPeer(Result<(), RelayEnd>),
    FromPeer(Result<(), RelayEnd>),
}

async fn relay_both_ways(
    tcp: &TcpStream,
    stream: &mut RelayStream,
    to_peer: &mut ToPeerCopier<'_>,
    from_peer: &mut FromPeerCopier<'_>,
    context: RelayContext<'_>,
    idle: Duration,
) -> RelayEnd {
    let (send, recv) = stream.halves();
    let mut reader = ChunkReader::new(recv);
    let aborted = pin!(wait_reset_or_idle(tcp, send.id(), context, idle));
    let mut aborted = pin!(poll_when_woken(aborted));
    let mut to_peer_open = true;
    let mut state = FromPeerState::Open;
    while to_peer_open || state != FromPeerState::Done {
        let copy_from_peer = async {
            match state {
                FromPeerState::Open => from_peer.copy(&mut reader, tcp, context).await,
                FromPeerState::Last | FromPeerState::Done => {
                    from_peer.write(tcp, WriteHint::FinFollows, context).await
                }
            }
        };
        // boxed, so that an open relay has no room reserved for it
        let abandoned = async { Box::pin(wait_abandoned(tcp, context.meter)).await };
        let is_awaited =
            !to_peer_open && state == FromPeerState::Open && context.meter.is_outbound();
        let step = tokio::select! {
            biased;
            end = &mut aborted => return end,
            end = to_peer.copy(tcp, send, context.meter), if to_peer_open => RelayStep::ToPeer(end),
            // first, so that a response that nobody reads is not taken for a success
            () = abandoned, if is_awaited => return RelayEnd::TcpReset,
            end = copy_from_peer, if state != FromPeerState::Done => RelayStep::FromPeer(end),
        };
        match step {
            RelayStep::ToPeer(Ok(())) => {
                to_peer_open = false;
                context.meter.application_finished();
                // fails only if the peer stopped reading, which is checked below
                let _ = send.finish();
            }
            RelayStep::ToPeer(Err(end)) | RelayStep::FromPeer(Err(end)) => return end,
            RelayStep::FromPeer(Ok(())) if state == FromPeerState::Open => {
                if is_reset(send).await || is_reset_announced(send, context) {
                    return PEER_RESET;
                }
                state = FromPeerState::Last;
            }
            RelayStep::FromPeer(Ok(())) => {
                state = FromPeerState::Done;
                finish_tcp(tcp);
                from_peer.shared.stop_check.set_peer_finished();
                context.meter.peer_finished();
            }
        }
    }
    RelayEnd::Done
}

fn total_len(chunks: &[Bytes]) -> usize {
    chunks.iter().map(Bytes::len).sum()
}

async fn maybe_yield(since_yield: &mut usize, count: usize) {
    *since_yield += count;
    if *since_yield >= BYTES_PER_YIELD {
        *since_yield = 0;
        tokio::task::yield_now().await;
    }
}

/// What both directions of a relay share.
#[derive(Debug, Default)]
struct RelayState {
    stop_check: StopCheck,
    quick_ack: QuickAckPolicy,
}

/// Holds TCP data not yet written to the stream. It outlives the copy futures, so dropping them
/// loses nothing.
#[derive(Debug)]
struct ToPeerCopier<'a> {
    shared: &'a RelayState,
    prelude: Option<Box<RelayPrelude>>,
    chunk: Bytes,
    since_yield: usize,
    /// Nothing more will be read.
    eof: bool,
}

impl<'a> ToPeerCopier<'a> {
    fn new(prelude: Option<Box<RelayPrelude>>, shared: &'a RelayState) -> Self {
        Self { shared, prelude, chunk: Bytes::new(), since_yield: 0, eof: false }
    }

    /// Copies until the TCP side finishes. Cancel safe.
    ///
    /// # Errors
    /// [`RelayEnd::TcpReset`] if the TCP side was reset; its earlier data has been written by then.
    async fn copy(
        &mut self,
        tcp: &TcpStream,
        send: &mut DataSendStream,
        meter: &ByteMeter,
    ) -> Result<(), RelayEnd> {
        self.write_prelude(tcp, send).await?;
        loop {
            while !self.chunk.is_empty() {
                let written = send.write_chunks(from_mut(&mut self.chunk)).await?;
                meter.add_to_mesh(written.bytes);
                maybe_yield(&mut self.since_yield, written.bytes).await;
            }
            if self.eof {
                return Ok(());
            }
            // what the credit does not cover would hold its whole slab while it waits
            let most = send.room().max(MAX_COPIED_BYTES);
            let read = tokio::select! {
                biased;
                read = read_tcp_up_to(tcp, most) => read,
                end = self.shared.stop_check.stopped(send) => return Err(end),
            };
            self.eof = read.as_ref().map_or(true, Bytes::is_empty);
            self.chunk = read?;
            if self.shared.quick_ack.record_read() {
                acknowledge(tcp, self.chunk.len());
            }
        }
    }

    /// Writes the data read before the relay started.
    async fn write_prelude(
        &mut self,
        tcp: &TcpStream,
        send: &mut DataSendStream,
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
}

/// Holds stream data not yet written to TCP. It outlives the copy futures, so dropping them loses
/// nothing.
#[derive(Debug)]
struct FromPeerCopier<'a> {
    shared: &'a RelayState,
    received: Option<Box<ChunksResult>>,
    chunks: Vec<Bytes>,
    /// The size of `chunks` when they were read.
    count: usize,
    next: AfterChunks,
    since_yield: usize,
}

impl<'a> FromPeerCopier<'a> {
    fn new(received: Option<ChunksResult>, shared: &'a RelayState) -> Self {
        Self {
            shared,
            received: received.map(Box::new),
            chunks: Vec::new(),
            count: 0,
            next: AfterChunks::Unknown,
            since_yield: 0,
        }
    }

    /// Copies until the peer finishes. Call [`write`](Self::write) afterwards: the last chunks are
    /// written differently before a FIN and before a reset. Cancel safe.
    async fn copy(
        &mut self,
        reader: &mut ChunkReader<'_>,
        tcp: &TcpStream,
        context: RelayContext<'_>,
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
                written = self.write(tcp, WriteHint::SendNow, context) => { written?; None }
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
        if memory::is_short() {
            // a chunk keeps its whole batch of packets allocated
            return self.chunks.push(chunks.concat().into());
        }
        self.chunks.extend(chunks);
    }

    /// Writes the buffered chunks. Cancel safe.
    async fn write(
        &mut self,
        tcp: &TcpStream,
        more: WriteHint,
        RelayContext { meter, readers }: RelayContext<'_>,
    ) -> Result<(), RelayEnd> {
        let blocked = async {
            self.shared.stop_check.set_write_blocked(true);
            // lets the other direction see that
            tokio::task::yield_now().await;
            let Some(readers) = readers else { return std::future::pending().await };
            // boxed, so that an idle relay has no room reserved for it
            Box::pin(readers.track_stall()).await
        };
        tokio::select! {
            biased;
            written = write_tcp(tcp, &mut self.chunks, more) => written?,
            never = blocked => match never {},
        }
        self.shared.stop_check.set_write_blocked(false);
        self.shared.quick_ack.record_write();
        self.chunks.clear();
        let count = std::mem::take(&mut self.count);
        meter.add_from_mesh(count);
        maybe_yield(&mut self.since_yield, count).await;
        Ok(())
    }
}

/// Reads the next bytes; empty at EOF. Cancel safe, and holds no buffer while waiting.
async fn read_tcp(tcp: &TcpStream) -> io::Result<Bytes> {
    read_tcp_up_to(tcp, usize::MAX).await
}

/// Like [`read_tcp`], limited to `most` bytes.
pub(crate) async fn read_tcp_up_to(tcp: &TcpStream, most: usize) -> io::Result<Bytes> {
    loop {
        tcp.readable().await?;
        let mut pacer = memory::ReadPacer::default();
        let allowed =
            std::future::poll_fn(|cx| pacer.poll_turn(cx, || memory::unread_bytes(tcp))).await;
        match try_read_slab(tcp, most.min(allowed)) {
            Err(error) if should_retry(&error) => {}
            result => return result.inspect(|data| pacer.on_read(data.len())),
        }
    }
}

thread_local! {
    /// The buffer for TCP reads. A large read splits off its part without copying, so quinn gets
    /// big chunks. A small read is copied, so that a few unacknowledged bytes do not pin it all.
    static SLAB: RefCell<BytesMut> = RefCell::new(BytesMut::new());
}

/// Reads up to `most` bytes without waiting; empty at EOF.
fn try_read_slab(tcp: &TcpStream, most: usize) -> io::Result<Bytes> {
    SLAB.with_borrow_mut(|slab| {
        if slab.capacity() < MIN_READ_CAPACITY && !slab.try_reclaim(SLAB_SIZE) {
            *slab = BytesMut::with_capacity(SLAB_SIZE);
        }
        let count = try_read_draining(tcp, &mut slab.limit(most))?;
        // with little credit, the data may wait for long
        if count > MAX_COPIED_BYTES && most > MIN_READ_CAPACITY {
            return Ok(slab.split().freeze());
        }
        let copy = Bytes::copy_from_slice(slab);
        slab.clear();
        Ok(copy)
    })
}

/// What follows a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteHint {
    /// Unknown, so send immediately.
    SendNow,
    /// [`finish_tcp`] follows immediately and should share the last segment.
    FinFollows,
}

/// Writes all `chunks`, leaving them empty. The first write skips the readiness check: the socket
/// is usually writable, and a new one has no readiness event yet.
async fn write_tcp(tcp: &TcpStream, chunks: &mut [Bytes], hint: WriteHint) -> io::Result<()> {
    let mut rest = chunks;
    let mut waited = false;
    loop {
        let done = rest.iter().take_while(|chunk| chunk.is_empty()).count();
        rest = &mut rest[done..];
        if rest.is_empty() {
            return Ok(());
        }
        let written = if waited {
            tcp.try_io(Interest::WRITABLE, || write_once(tcp, rest, hint))
        } else {
            write_once(tcp, rest, hint)
        };
        match written {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(count) => advance(rest, count),
            Err(error) if should_retry(&error) => {
                waited = true;
                // boxed, because few relays ever wait here
                Box::pin(tcp.writable()).await?;
            }
            Err(error) => return Err(error),
        }
    }
}

fn write_once(tcp: &TcpStream, chunks: &[Bytes], hint: WriteHint) -> io::Result<usize> {
    let mut slices = [IoSlice::new(&[]); MAX_IO_SLICES];
    let mut count = 0;
    for (slice, chunk) in slices.iter_mut().zip(chunks) {
        *slice = IoSlice::new(chunk);
        count += 1;
    }
    let flags = if hint == WriteHint::FinFollows { MSG_MORE } else { 0 };
    SockRef::from(tcp).send_vectored_with_flags(&slices[..count], flags)
}

/// Removes the first `count` bytes from `chunks`.
fn advance(chunks: &mut [Bytes], mut count: usize) {
    for chunk in chunks {
        let part = count.min(chunk.len());
        if part == chunk.len() {
            *chunk = Bytes::new();
        } else {
            chunk.advance(part);
        }
        count -= part;
        if count == 0 {
            return;
        }
    }
}

fn should_retry(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

/// Sends a FIN.
fn finish_tcp(tcp: &TcpStream) {
    // an error means the connection is gone, which the reading half notices
    let _ = SockRef::from(tcp).shutdown(Shutdown::Write);
}

#[cfg(test)]
mod tests;
