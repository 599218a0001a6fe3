//! A body that comes out of the mesh. One that is short is read when the application takes it. One that is long has a task that reads it,
//! which notices when the application takes nothing: then others must not be stalled by it.

use crate::peer::PeerConnection;
use bytes::Bytes;
use causeway_http::{BodyError, PeerBody};
use causeway_transport::RecvStream;
use hyper::body::{Body, Frame, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll};
use tokio::sync::{mpsc, oneshot};

/// So many bytes are short.
const MAX_INLINE_BYTES: u64 = 64 << 10;

type BodyFrameResult = Result<Frame<Bytes>, BodyError>;

enum MeshBodySource {
    Stream(Box<PeerBody<RecvStream>>),
    Task(mpsc::Receiver<BodyFrameResult>),
    /// Nowhere, all was read.
    End,
}

/// What the bytes of another protocol are heard from.
pub(super) enum TunnelSource {
    /// The stream, on which nothing else comes.
    Head(PeerBody<RecvStream>),
    /// The stream, once the body is over.
    Body(oneshot::Receiver<Box<PeerBody<RecvStream>>>),
}

impl TunnelSource {
    /// The stream; `None` if the body was cut short.
    pub(super) async fn stream(self) -> Option<PeerBody<RecvStream>> {
        match self {
            Self::Head(body) => Some(body),
            Self::Body(stream) => stream.await.ok().map(|body| *body),
        }
    }
}

/// The body, and how many bytes of it were read.
pub(crate) struct MeshBody {
    source: MeshBodySource,
    hint: SizeHint,
    bytes: Arc<AtomicU64>,
    peer: Arc<PeerConnection>,
    /// Takes the stream at the end of the body, if another protocol follows.
    tunnel_sender: Option<oneshot::Sender<Box<PeerBody<RecvStream>>>>,
}

impl MeshBody {
    /// What `heard` has, which comes from `peer`.
    pub(super) fn new(body: PeerBody<RecvStream>, peer: &Arc<PeerConnection>) -> Self {
        let hint = body.size_hint();
        let source =
            if body.is_end_stream() { MeshBodySource::End } else { MeshBodySource::Stream(Box::new(body)) };
        Self { source, hint, bytes: Arc::default(), peer: Arc::clone(peer), tunnel_sender: None }
    }

    /// The same of a body after which another protocol follows, and what it is heard from then.
    pub(super) fn before_tunnel(
        body: PeerBody<RecvStream>,
        peer: &Arc<PeerConnection>,
    ) -> (Self, TunnelSource) {
        let (tunnel_sender, stream) = oneshot::channel();
        (Self { tunnel_sender: Some(tunnel_sender), ..Self::new(body, peer) }, TunnelSource::Body(stream))
    }

    /// Nothing, for `peer`.
    pub(super) fn empty(peer: &Arc<PeerConnection>) -> Self {
        let hint = SizeHint::with_exact(0);
        Self {
            source: MeshBodySource::End,
            hint,
            bytes: Arc::default(),
            peer: Arc::clone(peer),
            tunnel_sender: None,
        }
    }

    /// Whose it is.
    pub(super) fn peer(&self) -> &Arc<PeerConnection> {
        &self.peer
    }

    /// Whether as many bytes were read as are said to come. Who knows that does not ask for the end.
    pub(super) fn is_complete(&self) -> bool {
        self.hint.exact() == Some(self.bytes.load(Relaxed))
    }

    /// Counts the bytes that were read.
    pub(super) fn bytes(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.bytes)
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<BodyFrameResult>> {
        match &mut self.source {
            MeshBodySource::Stream(body) => {
                let polled = Pin::new(&mut **body).poll_frame(cx);
                let ended = body.is_end_stream();
                let trailers = matches!(&polled, Poll::Ready(Some(Ok(frame))) if frame.is_trailers());
                if trailers && let Some(tunnel_sender) = self.tunnel_sender.take() {
                    if let MeshBodySource::Stream(body) =
                        std::mem::replace(&mut self.source, MeshBodySource::End)
                    {
                        // nobody may want it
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

    /// Leaves the rest to a task, unless one has it already.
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

/// Reads `heard` as fast as `frames` are taken.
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
