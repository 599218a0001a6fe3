//! Writes a body over HTTP/2, with flow control.

use bytes::Bytes;
use h2::SendStream;
use http_body_util::BodyExt;
use hyper::body::Body;
use std::future::poll_fn;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// Why a body was not fully sent.
#[derive(Debug)]
pub(super) enum Http2WriteError<E> {
    /// The peer reset the stream, or the connection closed.
    Stream,
    /// The body returned an error.
    Body(E),
}

impl<E> From<h2::Error> for Http2WriteError<E> {
    fn from(_: h2::Error) -> Self {
        Self::Stream
    }
}

/// Writes one body.
#[derive(Debug)]
pub(super) struct Http2Writer<B> {
    pub(super) body: B,
    pub(super) stream: SendStream<Bytes>,
    /// Data that is waiting for capacity, and whether it ends the body.
    next: Option<(Bytes, bool)>,
    /// How long to wait for the peer's window.
    pub(super) timeout: Option<Duration>,
}

impl<B: Body<Data = Bytes> + Unpin> Http2Writer<B> {
    /// Creates a writer for `body` on `stream`.
    pub(super) fn new(body: B, stream: SendStream<Bytes>) -> Self {
        Self { body, stream, next: None, timeout: None }
    }

    /// Sends the rest. Cancel safe.
    pub(super) async fn finish(&mut self) -> Result<(), Http2WriteError<B::Error>> {
        loop {
            if self.next.as_ref().is_some_and(|(data, _)| !data.is_empty()) {
                self.wait_for_capacity().await?;
            }
            if let Some((data, last)) = self.next.take() {
                self.stream.send_data(data, last)?;
                if last {
                    return Ok(());
                }
            }
            let reset = poll_fn(|cx| self.stream.poll_reset(cx));
            let frame = tokio::select! {
                biased;
                _ = reset => return Err(Http2WriteError::Stream),
                frame = self.body.frame() => frame,
            };
            let Some(frame) = frame.transpose().map_err(Http2WriteError::Body)? else {
                return Ok(self.stream.send_data(Bytes::new(), true)?);
            };
            match frame.into_data() {
                Ok(data) => self.next = Some((data, self.body.is_end_stream())),
                Err(frame) => {
                    if let Ok(trailers) = frame.into_trailers() {
                        return Ok(self.stream.send_trailers(trailers)?);
                    }
                }
            }
        }
    }

    /// Resets the stream after what has been sent. `h2` alone would discard the frames that are
    /// still queued, including the head.
    pub(super) async fn reset(&mut self, reason: h2::Reason) {
        // There is capacity only once all queued data has a share of the peer's window.
        if self.wait_for_capacity().await.is_err() {
            return;
        }
        // The connection's task writes the frames.
        tokio::task::yield_now().await;
        self.stream.send_reset(reason);
    }

    fn poll_capacity(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), Http2WriteError<B::Error>>> {
        if self.stream.poll_reset(cx).is_ready() {
            return Poll::Ready(Err(Http2WriteError::Stream));
        }
        while self.stream.capacity() == 0 {
            if !matches!(ready!(self.stream.poll_capacity(cx)), Some(Ok(_))) {
                return Poll::Ready(Err(Http2WriteError::Stream));
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Waits until the stream has some capacity. The whole chunk is then passed to `h2`, which
    /// buffers the rest.
    async fn wait_for_capacity(&mut self) -> Result<(), Http2WriteError<B::Error>> {
        self.stream.reserve_capacity(1);
        let limit = match self.timeout {
            Some(timeout) if self.stream.capacity() == 0 => Some(timeout),
            _ => None,
        };
        let capacity = poll_fn(|cx| self.poll_capacity(cx));
        let Some(limit) = limit else { return capacity.await };
        let waited = Box::pin(tokio::time::timeout(limit, capacity)).await;
        waited.unwrap_or_else(|_| {
            self.stream.send_reset(h2::Reason::CANCEL);
            Err(Http2WriteError::Stream)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{Request, Response};
    use http_body_util::Empty;

    #[tokio::test(start_paused = true)]
    async fn a_reset_follows_the_data_however_late_the_client_reads() {
        const BEYOND_THE_WINDOW: usize = 100_000;
        let (client, server) = tokio::io::duplex(1 << 20);
        tokio::spawn(async move {
            let mut connection = h2::server::handshake(server).await.unwrap();
            let (_, mut responder) = connection.accept().await.unwrap().unwrap();
            let mut stream = responder.send_response(Response::new(()), false).unwrap();
            stream.send_data(vec![0; BEYOND_THE_WINDOW].into(), false).unwrap();
            let mut writer = Http2Writer::new(Empty::new(), stream);
            tokio::spawn(async move { writer.reset(h2::Reason::INTERNAL_ERROR).await });
            connection.accept().await;
        });
        let (mut sender, connection) = h2::client::handshake(client).await.unwrap();
        tokio::spawn(connection);
        let request = Request::get("http://pay/").body(()).unwrap();
        let (response, _) = sender.send_request(request, true).unwrap();
        let mut body = response.await.unwrap().into_body();

        tokio::time::sleep(Duration::from_secs(3600)).await;
        let mut read = 0;
        while let Ok(data) = body.data().await.expect("it looks complete") {
            read += data.len();
            body.flow_control().release_capacity(data.len()).unwrap();
        }
        assert_eq!(read, BEYOND_THE_WINDOW);
    }
}
