//! Collects and forwards interim (1xx) responses (RFC 9110 section 15.2).

mod channel;

pub use channel::InterimSender;
pub(crate) use channel::{InterimReceiver, interim_channel};

use crate::frame::frame;
use crate::head::{ResponseHead, sanitize_from_app, sanitize_from_peer};
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, EXPECT};
use http::{HeaderMap, Response, StatusCode};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Notify;

/// Maximum number of interim responses per request. The client's sidecar treats more as a protocol
/// violation.
pub const MAX_INTERIM: usize = 15;
/// Maximum total size of their frames, the same as for one head.
const MAX_BYTES: usize = 64 << 10;

#[derive(Debug, Default)]
struct InterimQueue {
    /// Frames that were not taken yet.
    frames: Vec<Bytes>,
    /// The total number and size so far.
    count: usize,
    bytes: usize,
}

#[derive(Debug, Default)]
struct SharedInterimQueue {
    queue: Mutex<InterimQueue>,
    wake: Notify,
}

/// The interim responses to one request. Those over the limit are dropped, since clients cannot
/// rely on them. Clones share the queue.
#[derive(Clone, Debug, Default)]
pub struct InterimResponses {
    shared: Arc<SharedInterimQueue>,
    /// Whether the client sent `Expect` and waits for 100 Continue.
    expects_continue: bool,
    /// Receives the responses instead of the queue.
    client: Option<InterimSender>,
}

impl InterimResponses {
    /// Creates the queue for a request with `headers`.
    pub fn for_request(headers: &HeaderMap) -> Self {
        Self {
            shared: Arc::default(),
            expects_continue: headers.contains_key(EXPECT),
            client: None,
        }
    }

    /// Sends the responses straight to `client`, which is connected to this sidecar.
    #[must_use]
    pub fn forwarded_to(self, client: InterimSender) -> Self {
        Self { client: Some(client), ..self }
    }

    /// Queues an interim response.
    pub(crate) fn push(&self, status: StatusCode, headers: &HeaderMap) {
        if status == StatusCode::CONTINUE && !self.expects_continue {
            return;
        }
        let Some(head) = ResponseHead::interim(status, headers) else { return };
        if let Some(client) = &self.client {
            return client.send(head);
        }
        let Ok(frame) = frame(&head) else { return };
        let mut queue = self.shared.queue.lock();
        let bytes = queue.bytes + frame.len();
        if queue.count < MAX_INTERIM && bytes <= MAX_BYTES {
            queue.count += 1;
            queue.bytes = bytes;
            queue.frames.push(frame);
            drop(queue);
            self.shared.wake.notify_one();
        }
    }

    /// Takes the queued frames.
    pub fn take(&self) -> Vec<Bytes> {
        std::mem::take(&mut self.shared.queue.lock().frames)
    }

    /// Waits until there may be frames to [take](Self::take). Supports one waiter at a time.
    pub async fn wait(&self) {
        self.shared.wake.notified().await;
    }
}

impl ResponseHead {
    /// Builds the head of an interim response; `None` for any other status.
    fn interim(status: StatusCode, headers: &HeaderMap) -> Option<Self> {
        let mut head = Self::new(status, headers.clone(), false);
        if !head.is_interim() {
            return None;
        }
        sanitize_from_app(&mut head.headers);
        head.headers.remove(CONTENT_LENGTH);
        Some(head)
    }

    /// Converts an [interim](Self::is_interim) head for an HTTP/2 client.
    pub(crate) fn into_interim(mut self) -> Response<()> {
        sanitize_from_peer(&mut self.headers);
        self.headers.remove(CONTENT_LENGTH);
        let mut response = Response::new(());
        (*response.status_mut(), *response.headers_mut()) = (self.status, self.headers);
        response
    }

    /// Encodes an [interim](Self::is_interim) head for an HTTP/1.1 client.
    pub fn into_interim_http1(mut self) -> Vec<u8> {
        // The mesh adds no headers to interim responses, so any with its names are forged.
        sanitize_from_peer(&mut self.headers);
        self.headers.remove(CONTENT_LENGTH);
        let reason = self.status.canonical_reason().unwrap_or_default();
        let mut text = format!("HTTP/1.1 {} {reason}\r\n", self.status.as_str()).into_bytes();
        for (name, value) in &self.headers {
            for part in [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"] {
                text.extend_from_slice(part);
            }
        }
        text.extend_from_slice(b"\r\n");
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{HEADER, HeadCodec};

    fn headers(list: &[(&'static str, &str)]) -> HeaderMap {
        let pair = |(name, value): &(&'static str, &str)| {
            (http::HeaderName::from_static(name), value.parse().unwrap())
        };
        list.iter().map(pair).collect()
    }

    #[test]
    fn interim_responses_lose_mesh_and_hop_by_hop_headers() {
        let interim = InterimResponses::default();
        let link = ("link", "</style.css>; rel=preload");
        let said =
            headers(&[link, ("content-length", "5"), ("connection", "x-hop"), ("x-hop", "1")]);
        // The client does not expect 100 Continue.
        interim.push(StatusCode::CONTINUE, &said);
        interim.push(StatusCode::SWITCHING_PROTOCOLS, &said);
        interim.push(StatusCode::EARLY_HINTS, &said);
        let frames = interim.take();
        assert_eq!((frames.len(), interim.take().len()), (1, 0));
        let head = ResponseHead::read(frames[0].slice(HEADER..)).unwrap();
        assert!(head.is_interim());
        assert_eq!(head.headers, headers(&[link]));
        let text = "HTTP/1.1 103 Early Hints\r\nlink: </style.css>; rel=preload\r\n\r\n";
        assert_eq!(head.into_interim_http1(), text.as_bytes());
        // Headers from a peer are sanitized too.
        let said = headers(&[
            ("causeway-reason", "denied"),
            ("transfer-encoding", "chunked"),
            ("x-a", "b"),
        ]);
        let head = ResponseHead::new(StatusCode::PROCESSING, said, false);
        assert_eq!(head.into_interim_http1(), b"HTTP/1.1 102 Processing\r\nx-a: b\r\n\r\n");
    }

    #[test]
    fn interim_responses_are_bounded() {
        let interim = InterimResponses::default();
        let long = "x".repeat(MAX_BYTES / 4);
        let mut all = Vec::new();
        for _ in 0..10 {
            interim.push(StatusCode::EARLY_HINTS, &headers(&[("link", &long)]));
            all.extend(interim.take());
        }
        assert_eq!(all.len(), 3);
        for _ in 0..100 {
            interim.push(StatusCode::PROCESSING, &HeaderMap::new());
        }
        assert_eq!(all.len() + interim.take().len(), MAX_INTERIM);
    }
}
