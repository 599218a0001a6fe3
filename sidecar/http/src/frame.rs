//! The frames of a message on its stream: one byte of kind, three of length, and so many bytes.

use bytes::{Buf, Bytes, BytesMut};
use std::mem;

/// The bytes before a frame's payload.
pub(crate) const HEADER: usize = 4;
/// The longest payload that a frame can have, in bytes.
const MAX_PAYLOAD: usize = (1 << 24) - 1;
/// The longest head, and the longest trailers, in bytes; applications allow 8 to 64 KiB.
pub(crate) const MAX_HEAD: usize = 64 << 10;

/// What a frame carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HttpFrameKind {
    /// The head of a request or of an answer; before the last one of an answer there may be others, with status codes from 100 to 199.
    Head,
    /// Some of the body.
    Data,
    /// The trailers, after the body.
    Trailers,
    /// The message ends here, for the reason that the application gave: an error code of HTTP/2, in four bytes.
    Reset,
}

impl HttpFrameKind {
    fn from_byte(byte: u8) -> Option<Self> {
        [Self::Head, Self::Data, Self::Trailers, Self::Reset].into_iter().find(|kind| *kind as u8 + 1 == byte)
    }
}

/// What comes before a payload of `length` bytes.
///
/// # Errors
/// The payload is too long for one frame.
pub(crate) fn header(kind: HttpFrameKind, length: usize) -> Result<[u8; HEADER], HttpFrameError> {
    let max = if kind == HttpFrameKind::Data { MAX_PAYLOAD } else { MAX_HEAD };
    let short = u32::try_from(length).ok().filter(|_| length <= max);
    let [_, a, b, c] = short.ok_or(HttpFrameError::Length { length, max })?.to_be_bytes();
    Ok([kind as u8 + 1, a, b, c])
}

/// What a peer said that is no message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HttpFrameError {
    /// A frame is longer than one of its kind may be.
    #[error("a frame of {length} bytes, where at most {max} are allowed")]
    Length {
        /// Its length.
        length: usize,
        /// The longest one.
        max: usize,
    },
    /// The stream ended within a frame.
    #[error("the stream ended within a frame")]
    Truncated,
}

/// What was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MessagePiece {
    /// A whole head.
    Head(Bytes),
    /// Some of the body: a frame of it may come in several pieces.
    Data(Bytes),
    /// The whole trailers.
    Trailers(Bytes),
    /// The error code of HTTP/2 by which the application ended the message.
    Reset(u32),
}

#[derive(Debug)]
enum HttpDecoderState {
    /// So many bytes of a frame's header are here.
    Header([u8; HEADER], usize),
    /// So many bytes of the body are left of the frame.
    Data(usize),
    /// So many bytes are left of a frame that is read as a whole.
    Buffered(HttpFrameKind, BytesMut, usize),
    /// So many bytes are left of a frame of a kind that a later release may know.
    Skip(usize),
}

/// Takes the chunks of a stream, and gives their pieces. Holds at most one head beside the chunk.
#[derive(Debug)]
pub(crate) struct HttpFrameDecoder {
    chunk: Bytes,
    state: HttpDecoderState,
}

impl Default for HttpFrameDecoder {
    fn default() -> Self {
        Self { chunk: Bytes::new(), state: HttpDecoderState::Header([0; HEADER], 0) }
    }
}

impl HttpFrameDecoder {
    /// Adds the next chunk, once there is [no further piece](Self::next).
    pub(crate) fn push(&mut self, chunk: Bytes) {
        if self.chunk.is_empty() {
            self.chunk = chunk;
        } else {
            self.chunk = [mem::take(&mut self.chunk), chunk].concat().into();
        }
    }

    /// Whether the stream may end here.
    pub(crate) fn is_at_boundary(&self) -> bool {
        self.chunk.is_empty() && matches!(self.state, HttpDecoderState::Header(_, 0))
    }

    /// The next piece of what was added; `None` if more must be added first.
    ///
    /// # Errors
    /// A frame is too long.
    pub(crate) fn next(&mut self) -> Result<Option<MessagePiece>, HttpFrameError> {
        while !self.chunk.is_empty() {
            if let Some(piece) = self.step()? {
                return Ok(Some(piece));
            }
        }
        Ok(None)
    }

    fn step(&mut self) -> Result<Option<MessagePiece>, HttpFrameError> {
        match &mut self.state {
            HttpDecoderState::Header(bytes, filled) => {
                let count = self.chunk.len().min(HEADER - *filled);
                self.chunk.copy_to_slice(&mut bytes[*filled..*filled + count]);
                *filled += count;
                if *filled == HEADER {
                    let bytes = *bytes;
                    return self.begin_frame(bytes);
                }
            }
            HttpDecoderState::Data(left) => {
                let piece = self.chunk.split_to(self.chunk.len().min(*left));
                *left -= piece.len();
                if *left == 0 {
                    self.state = HttpDecoderState::Header([0; HEADER], 0);
                }
                return Ok(Some(MessagePiece::Data(piece)));
            }
            HttpDecoderState::Buffered(kind, so_far, left) => {
                let more = self.chunk.split_to(self.chunk.len().min(*left));
                *left -= more.len();
                so_far.extend_from_slice(&more);
                if *left == 0 {
                    let (kind, complete_frame) = (*kind, mem::take(so_far).freeze());
                    return Ok(Some(self.complete_frame(kind, complete_frame)));
                }
            }
            HttpDecoderState::Skip(left) => {
                let count = self.chunk.len().min(*left);
                self.chunk.advance(count);
                *left -= count;
                if *left == 0 {
                    self.state = HttpDecoderState::Header([0; HEADER], 0);
                }
            }
        }
        Ok(None)
    }

    fn begin_frame(&mut self, [kind, a, b, c]: [u8; HEADER]) -> Result<Option<MessagePiece>, HttpFrameError> {
        let length = u32::from_be_bytes([0, a, b, c]) as usize;
        let kind = HttpFrameKind::from_byte(kind);
        self.state = match kind {
            _ if length == 0
                && !matches!(
                    kind,
                    Some(HttpFrameKind::Head | HttpFrameKind::Trailers | HttpFrameKind::Reset)
                ) =>
            {
                HttpDecoderState::Header([0; HEADER], 0)
            }
            None => HttpDecoderState::Skip(length),
            Some(HttpFrameKind::Data) => HttpDecoderState::Data(length),
            Some(_) if length > MAX_HEAD => return Err(HttpFrameError::Length { length, max: MAX_HEAD }),
            Some(kind) if length <= self.chunk.len() => {
                let complete_frame = self.chunk.split_to(length);
                return Ok(Some(self.complete_frame(kind, complete_frame)));
            }
            // grows as bytes arrive, not by what the peer says
            Some(kind) => HttpDecoderState::Buffered(kind, BytesMut::new(), length),
        };
        Ok(None)
    }

    fn complete_frame(&mut self, kind: HttpFrameKind, bytes: Bytes) -> MessagePiece {
        self.state = HttpDecoderState::Header([0; HEADER], 0);
        match kind {
            HttpFrameKind::Trailers => MessagePiece::Trailers(bytes),
            // one of another length says as much as an unknown code does
            HttpFrameKind::Reset => {
                MessagePiece::Reset(bytes[..].try_into().map_or(u32::MAX, u32::from_be_bytes))
            }
            HttpFrameKind::Head | HttpFrameKind::Data => MessagePiece::Head(bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn frame(kind: HttpFrameKind, payload: &[u8]) -> Vec<u8> {
        [&header(kind, payload.len()).unwrap()[..], payload].concat()
    }

    fn read(chunks: impl IntoIterator<Item = Bytes>) -> Result<(Vec<MessagePiece>, bool), HttpFrameError> {
        let (mut decoder, mut pieces) = (HttpFrameDecoder::default(), Vec::new());
        for chunk in chunks {
            decoder.push(chunk);
            while let Some(piece) = decoder.next()? {
                match (pieces.last_mut(), piece) {
                    (Some(MessagePiece::Data(before)), MessagePiece::Data(more)) => {
                        *before = [before.clone(), more].concat().into();
                    }
                    (_, piece) => pieces.push(piece),
                }
            }
        }
        Ok((pieces, decoder.is_at_boundary()))
    }

    proptest! {
        #[test]
        fn frames_are_read_however_they_are_cut(
            head in prop::collection::vec(any::<u8>(), 0..300),
            body in prop::collection::vec(any::<u8>(), 1..300),
            trailers in prop::collection::vec(any::<u8>(), 0..50),
            cuts in prop::collection::vec(1..40_usize, 1..50),
        ) {
            let half = body.len() / 2;
            let unknown = [&[9, 0, 0, 5][..], b"later"].concat();
            let all: Bytes = [
                frame(HttpFrameKind::Head, &head), unknown, frame(HttpFrameKind::Data, &body[..half]), frame(HttpFrameKind::Data, &body[half..]),
                frame(HttpFrameKind::Trailers, &trailers),
            ].concat().into();
            let mut rest = all;
            let mut cuts = cuts.into_iter().cycle();
            let chunks = std::iter::from_fn(|| {
                let count = rest.len().min(cuts.next().unwrap());
                (count > 0).then(|| rest.split_to(count))
            });
            let (pieces, whole) = read(chunks).unwrap();
            prop_assert!(whole);
            let expected = vec![MessagePiece::Head(head.into()), MessagePiece::Data(body.into()), MessagePiece::Trailers(trailers.into())];
            prop_assert_eq!(pieces, expected);
        }

        #[test]
        fn what_a_peer_makes_up_is_refused_or_read(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = read([Bytes::from(bytes)]);
        }
    }

    #[test]
    fn a_head_has_a_limit_and_an_end() {
        let long = HttpFrameError::Length { length: MAX_HEAD + 1, max: MAX_HEAD };
        assert_eq!(header(HttpFrameKind::Head, MAX_HEAD + 1), Err(long));
        let [_, a, b, c] = u32::try_from(MAX_HEAD + 1).unwrap().to_be_bytes();
        assert_eq!(read([Bytes::from(vec![1, a, b, c])]), Err(long));
        let (pieces, whole) = read([Bytes::from(frame(HttpFrameKind::Head, b"hello")).slice(..7)]).unwrap();
        assert!(pieces.is_empty() && !whole);
    }
}
