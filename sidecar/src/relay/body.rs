//! A body received from the mesh.
//!
//! A short body is read on demand. A long one gets a reader task, which detects a stalled
//! application so that it does not block other streams.

use crate::peer::PeerConnection;
use bytes::Bytes;
use causeway_http::{BodyError, PeerBody};
use causeway_transport::RecvStream;
use hyper::body::{Body, Frame, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};
use tokio::sync::{mpsc, oneshot};

/// Bodies longer than this move to a reader task.
const MAX_INLINE_BYTES: u64 = 64 << 10;

type BodyFrameResult = Result<Frame<Bytes>, BodyError>;

enum MeshBodySource {
    Stream(Box<PeerBody<RecvStream>>),
    Task(mpsc::Receiver<BodyFrameResult>),
    /// The body has been fully read.
    End,
}

/// The source of tunneled bytes after a protocol upgrade.
pub(crate) enum TunnelSource {
    /// The stream, directly after the head.
    Head(PeerBody<RecvStream>),
    /// The stream, once the body has ended.
    Body(oneshot::Receiver<Box<PeerBody<RecvStream>>>),
}

impl TunnelSource {
    /// Returns the stream; `None` if the body was truncated.
    pub(crate) async fn stream(self) -> Option<PeerBody<RecvStream>> {
        match self {
            Self::Head(body) => Some(body),
            Self::Body(stream) => stream.await.ok().map(|body| *body),
        }
    }
}

/// A body from a peer, with a count of the bytes read.
pub(crate) struct MeshBody {
    source: MeshBodySource,
    hint: SizeHint,
    bytes: Arc<AtomicU64>,
    peer: Arc<PeerConnection>,
    /// Receives the stream after the body, if a tunnel follows.
    tunnel_sender: Option<oneshot::Sender<Box<PeerBody<RecvStream>>>>,
}

impl MeshBody {
    /// Wraps `body`, received from `peer`.
    pub(crate) fn new(body: PeerBody<RecvStream>, peer: &Arc<PeerConnection>) -> Self {
        let hint = body.size_hint();
        let source = if body.is_end_stream() {
            MeshBodySource::End
        } else {
            MeshBodySource::Stream(Box::new(body))
        };
        Self { source, hint, bytes: Arc::default(), peer: Arc::clone(peer), tunnel_sender: None }
    }

    /// Wraps a body that precedes a tunnel, and returns the tunnel's source.
    pub(crate) fn before_tunnel(
        body: PeerBody<RecvStream>,
        peer: &Arc<PeerConnection>,
    ) -> (Self, TunnelSource) {
        let (tunnel_sender, stream) = oneshot::channel();
        (
            Self { tunnel_sender: Some(tunnel_sender), ..Self::new(body, peer) },
            TunnelSource::Body(stream),
        )
    }

    /// An empty body.
    pub(crate) fn empty(peer: &Arc<PeerConnection>) -> Self {
        let hint = SizeHint::with_exact(0);
        Self {
            source: MeshBodySource::End,
            hint,
            bytes: Arc::default(),
            peer: Arc::clone(peer),
            tunnel_sender: None,
        }
    }

    /// The peer that sends it.
    pub(crate) fn peer(&self) -> &Arc<PeerConnection> {
        &self.peer
    }

    /// Whether the declared length has been read. Readers that know the length may never poll for
    /// the end.
    pub(crate) fn is_complete(&self) -> bool {
        self.hint.exact() == Some(self.bytes.load(Relaxed))
    }

    /// A shared count of the bytes read.
    pub(crate) fn bytes(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.bytes)
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<BodyFrameResult>> {
        match &mut self.source {
            MeshBodySource::Stream(body) => {
                let polled = Pin::new(&mut **body).poll_frame(cx);
                let ended = body.is_end_stream();
                let trailers =
                    matches!(&polled, Poll::Ready(Some(Ok(frame))) if frame.is_trailers());
                if trailers && let Some(tunnel_sender) = self.tunnel_sender.take() {
                    if let MeshBodySource::Stream(body) =
                        std::mem::replace(&mut self.source, MeshBodySource::End)
                    {
                        // the receiver may be gone
                        let _ = tunnel_sender.send(body);
                    }
                    return Poll::Ready(None);
                }
                if ended {
                    self.source = MeshBodySource::End;
                }
                polled
            }
            MeshBodySource::Task(frames) => frames.poll_recv(cx),
            MeshBodySource::End => Poll::Ready(None),
        }
    }

    /// Moves the rest of the body to a reader task, unless it has one.
    fn spawn_reader(&mut self) {
        if self.tunnel_sender.is_some() {
            return;
        }
        let (frames, receiver) = mpsc::channel(1);
        self.source = match std::mem::replace(&mut self.source, MeshBodySource::End) {
            MeshBodySource::Stream(body) => {
                tokio::spawn(read(body, frames, Arc::clone(&self.peer)));
                MeshBodySource::Task(receiver)
            }
            other => other,
        };
    }
}

/// Reads `body` as fast as `frames` is drained.
async fn read(
    mut body: Box<PeerBody<RecvStream>>,
    frames: mpsc::Sender<BodyFrameResult>,
    peer: Arc<PeerConnection>,
) {
    loop {
        let permit = tokio::select! {
            biased;
            permit = frames.reserve() => permit,
            never = peer.readers.track_stall() => match never {},
        };
        let Ok(permit) = permit else { return };
        let next = tokio::select! {
            next = http_body_util::BodyExt::frame(&mut body) => next,
            () = frames.closed() => return,
        };
        match next {
            Some(frame) => permit.send(frame),
            None => return,
        }
    }
}

impl Body for MeshBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<BodyFrameResult>> {
        let polled = self.poll(cx);
        if let Poll::Ready(Some(Ok(frame))) = &polled {
            let count = frame.data_ref().map_or(0, Bytes::len) as u64;
            if self.bytes.fetch_add(count, Relaxed) + count > MAX_INLINE_BYTES {
                self.spawn_reader();
            }
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.source, MeshBodySource::End)
    }

    fn size_hint(&self) -> SizeHint {
        self.hint
    }
}
