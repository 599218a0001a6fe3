//! Passes a stream's data to and from quinn within its credit, and continues on
//! [stripes](crate::flow_control) once it is long.

use crate::flow_control::{
    CreditReader, CreditWriter, FlowControl, STRIPING_THRESHOLD, StripeReader, StripeWriter,
    poll_write_at_most,
};
use bytes::Bytes;
use causeway_wire::data::INITIAL_CREDIT;
use quinn::{ReadError, RecvStream, SendStream, WriteError};
use quinn_proto::Written;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// One half of a stream, with the states `C` and `L` that it has once it needs credit or is long.
#[derive(Debug)]
pub(super) struct StripedHalf<S, C, L> {
    pub(super) credit: Option<Box<C>>,
    pub(super) long: Option<Box<L>>,
    pub(super) main: S,
    offset: u64,
    flow_control: Arc<FlowControl>,
}

pub(super) type StripedSend = StripedHalf<SendStream, CreditWriter, StripeWriter>;
pub(super) type StripedRecv = StripedHalf<RecvStream, CreditReader, StripeReader>;

impl<S, C, L> StripedHalf<S, C, L> {
    pub(super) fn new(main: S, flow_control: &Arc<FlowControl>) -> Self {
        Self { credit: None, long: None, main, offset: 0, flow_control: Arc::clone(flow_control) }
    }
}

impl StripedSend {
    /// The bytes that its credit allows now.
    pub(super) fn room(&self) -> u64 {
        match &self.credit {
            Some(credit) => credit.room(self.offset),
            None if self.flow_control.uses_credit() => INITIAL_CREDIT - self.offset,
            None => u64::MAX,
        }
    }

    /// The state of its credit, which is created if needed.
    pub(super) fn start_credit(&mut self) -> Option<&mut CreditWriter> {
        if self.credit.is_none() && self.flow_control.uses_credit() {
            let credit = CreditWriter::new(&self.flow_control, self.main.id(), self.offset);
            self.credit = Some(Box::new(credit));
        }
        self.credit.as_deref_mut()
    }

    /// Writes as much of `chunks` as flow control allows, and removes that from them.
    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut [Bytes],
    ) -> Poll<Result<Written, WriteError>> {
        let length: u64 = chunks.iter().map(|chunk| chunk.len() as u64).sum();
        if self.credit.is_none() && self.offset + length >= INITIAL_CREDIT {
            self.start_credit();
        }
        let room = match &mut self.credit {
            Some(credit) if length > 0 && !credit.covers(self.offset + length) => {
                credit.poll_room(cx, &mut self.main, self.offset)?
            }
            _ => Poll::Ready(length),
        };
        let Poll::Ready(room) = room else {
            self.long.iter_mut().for_each(|long| long.was_blocked = true);
            return Poll::Pending;
        };
        let mut write = |chunks: &mut [Bytes]| match &mut self.long {
            Some(long) => long.poll_write(cx, &mut self.main, self.offset, chunks),
            None => pin!(self.main.write_chunks(chunks)).poll(cx),
        };
        let written =
            if length <= room { write(chunks) } else { poll_write_at_most(chunks, room, write) };
        let written = ready!(written)?;
        self.offset += written.bytes as u64;
        if let Some(credit) = &mut self.credit {
            credit.on_written(self.offset);
        }
        if written.chunks == chunks.len() {
            self.flow_control.on_whole_write(written.bytes);
        }
        if self.long.is_none() {
            self.flow_control.count_written(written.bytes);
            if self.offset >= STRIPING_THRESHOLD {
                self.long = Some(Box::new(StripeWriter::new(&self.flow_control, &self.main)));
            }
        }
        Poll::Ready(Ok(written))
    }
}

impl StripedRecv {
    /// Reads the next chunks, and returns their number; `None` at the end.
    pub(super) fn poll_chunks(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut [Bytes],
    ) -> Poll<Result<Option<usize>, ReadError>> {
        let mut count = 0;
        let mut read = |stream: &mut RecvStream, cx: &mut Context<'_>| {
            let read = ready!(pin!(stream.read_chunks(chunks)).poll(cx))?;
            count = read.unwrap_or(0);
            Poll::Ready(Ok(read.map(|count| chunks[..count].iter().map(Bytes::len).sum())))
        };
        self.poll_with(cx, &mut read).map_ok(|bytes| bytes.map(|_| count))
    }

    /// Calls `read` on the QUIC stream that has the next bytes. It returns their number.
    pub(super) fn poll_with(
        &mut self,
        cx: &mut Context<'_>,
        read: &mut impl FnMut(
            &mut RecvStream,
            &mut Context<'_>,
        ) -> Poll<Result<Option<usize>, ReadError>>,
    ) -> Poll<Result<Option<usize>, ReadError>> {
        let polled = match &mut self.long {
            Some(long) => long.poll_read(cx, &mut self.main, self.offset, read)?,
            None => read(&mut self.main, cx)?,
        };
        let Poll::Ready(bytes) = polled else {
            self.credit.iter().for_each(|credit| credit.on_wait(self.offset));
            return Poll::Pending;
        };
        self.offset += bytes.unwrap_or(0) as u64;
        if bytes.is_none() {
            self.credit = None;
        } else if self.offset >= INITIAL_CREDIT && self.flow_control.uses_credit() {
            let start = || Box::new(CreditReader::new(&self.flow_control, self.main.id()));
            self.credit.get_or_insert_with(start).on_read(self.offset);
        }
        if self.long.is_none() {
            self.flow_control.count_read(bytes.unwrap_or(0));
            if self.offset >= STRIPING_THRESHOLD {
                self.long = Some(Box::new(StripeReader::new(&self.flow_control, self.main.id())));
            }
        }
        Poll::Ready(Ok(bytes))
    }
}
