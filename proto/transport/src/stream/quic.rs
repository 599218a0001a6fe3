//! The halves of a QUIC stream. Their data may be compressed, and then striped.

use super::compressed::{CompressingWriter, DecompressingReader};
use super::striped::{StripedRecv, StripedSend};
use crate::compression::CompressionCounters;
use crate::flow_control::FlowControl;
use bytes::Bytes;
use quinn::{
    ClosedStream, ReadError, RecvStream, ResetError, SendStream, StoppedError, StreamId, VarInt,
    WriteError,
};
use quinn_proto::Written;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

#[derive(Debug)]
pub(super) struct QuicSend {
    striped: StripedSend,
    blocks: Option<Box<CompressingWriter>>,
}

#[derive(Debug)]
pub(super) struct QuicRecv {
    striped: StripedRecv,
    blocks: Option<Box<DecompressingReader>>,
}

impl QuicSend {
    pub(super) fn new(send: SendStream, flow_control: &Arc<FlowControl>) -> Self {
        Self { striped: StripedSend::new(send, flow_control), blocks: None }
    }

    pub(super) fn id(&self) -> StreamId {
        self.striped.main.id()
    }

    pub(super) fn room(&self) -> u64 {
        self.striped.room()
    }

    pub(super) fn ignore_credit(&mut self) {
        if let Some(credit) = self.striped.start_credit() {
            credit.is_ignored = true;
        }
    }

    pub(super) fn compress(&mut self, prefix: Option<Bytes>, counters: CompressionCounters) {
        self.blocks = Some(Box::new(CompressingWriter::new(prefix, counters)));
    }

    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut [Bytes],
    ) -> Poll<Result<Written, WriteError>> {
        match &mut self.blocks {
            Some(blocks) => blocks.poll_write(cx, &mut self.striped, chunks),
            None => self.striped.poll_write(cx, chunks),
        }
    }

    pub(super) fn finish(&mut self) -> Result<(), ClosedStream> {
        if let Some(long) = &mut self.striped.long {
            long.finish();
        }
        self.striped.main.finish()
    }

    pub(super) fn reset(&mut self, code: VarInt) -> Result<(), ClosedStream> {
        if let Some(long) = &mut self.striped.long {
            long.reset(code);
        }
        if let Some(credit) = &self.striped.credit {
            credit.on_reset();
        }
        self.striped.main.reset(code)
    }

    pub(super) fn stopped(
        &self,
    ) -> impl Future<Output = Result<Option<VarInt>, StoppedError>> + Send + use<> {
        let main = self.striped.main.stopped();
        let stripes = self.striped.long.as_ref().and_then(|long| long.stopped());
        async move {
            match (main.await, stripes) {
                (Ok(None), Some(stripes)) => stripes.await,
                (outcome, _) => outcome,
            }
        }
    }
}

impl QuicRecv {
    pub(super) fn new(recv: RecvStream, flow_control: &Arc<FlowControl>) -> Self {
        Self { striped: StripedRecv::new(recv, flow_control), blocks: None }
    }

    pub(super) fn decompress(&mut self) {
        self.blocks = Some(Box::default());
    }

    pub(super) fn poll_chunks(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut [Bytes],
    ) -> Poll<Result<Option<usize>, ReadError>> {
        match &mut self.blocks {
            Some(blocks) => blocks.poll_chunks(cx, &mut self.striped, chunks),
            None => self.striped.poll_chunks(cx, chunks),
        }
    }

    pub(super) async fn read_chunk(&mut self, most: usize) -> Result<Option<Bytes>, ReadError> {
        if let Some(blocks) = &mut self.blocks {
            return poll_fn(|cx| blocks.poll_chunk(cx, &mut self.striped, most)).await;
        }
        let mut chunk = None;
        let mut read = |stream: &mut RecvStream, cx: &mut Context<'_>| {
            chunk = ready!(pin!(stream.read_chunk(most, true)).poll(cx))?.map(|chunk| chunk.bytes);
            Poll::Ready(Ok(chunk.as_ref().map(Bytes::len)))
        };
        let bytes = poll_fn(|cx| self.striped.poll_with(cx, &mut read)).await?;
        Ok(bytes.and(chunk))
    }

    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<Result<usize, ReadError>> {
        if let Some(blocks) = &mut self.blocks {
            return blocks.poll_read(cx, &mut self.striped, buffer);
        }
        let mut read = |stream: &mut RecvStream, cx: &mut Context<'_>| {
            stream.poll_read(cx, buffer).map_ok(|count| (count > 0).then_some(count))
        };
        self.striped.poll_with(cx, &mut read).map_ok(Option::unwrap_or_default)
    }

    pub(super) fn stop(&mut self, code: VarInt) -> Result<(), ClosedStream> {
        if let Some(credit) = self.striped.credit.take() {
            credit.on_stop();
        }
        let had_stripes = self.striped.long.as_mut().is_some_and(|long| long.stop(code));
        self.striped
            .main
            .stop(code)
            .or_else(|closed| if had_stripes { Ok(()) } else { Err(closed) })
    }

    pub(super) async fn received_reset(&mut self) -> Result<Option<VarInt>, ResetError> {
        let reset = self.striped.main.received_reset().await;
        match (&reset, &mut self.blocks) {
            (Err(ResetError::ConnectionLost(_)), Some(blocks)) => {
                let is_whole = poll_fn(|cx| blocks.poll_rest(cx, &mut self.striped)).await;
                if is_whole { Ok(None) } else { reset }
            }
            _ => reset,
        }
    }
}
