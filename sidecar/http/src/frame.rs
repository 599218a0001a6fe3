//! The frames of a message on its stream: a one-byte kind, a three-byte length and the payload.

use bytes::{Buf, Bytes, BytesMut};
use std::mem;

/// The length of a frame header.
pub(crate) const HEADER: usize = 4;
/// Maximum payload length in bytes.
const MAX_PAYLOAD: usize = (1 << 24) - 1;
/// Maximum size of a head or of trailers in bytes. Applications typically allow 8 to 64 KiB.
pub(crate) const MAX_HEAD: usize = 64 << 10;

/// The type of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HttpFrameKind {
    /// A request or response head. Interim (1xx) heads may precede the final response head.
    Head,
    /// Part of the body.
    Data,
    /// The trailers, after the body.
    Trailers,
    /// The application reset the message. The payload is a four-byte HTTP/2 error code.
    Reset,
}

impl HttpFrameKind {
    fn from_byte(byte: u8) -> Option<Self> {
        [Self::Head, Self::Data, Self::Trailers, Self::Reset]
            .into_iter()
            .find(|kind| *kind as u8 + 1 == byte)
    }
}

/// Encodes the header for a payload of `length` bytes.
///
/// # Errors
/// The payload is too long for one frame.
pub(crate) fn header(kind: HttpFrameKind, length: usize) -> Result<[u8; HEADER], HttpFrameError> {
    let max = if kind == HttpFrameKind::Data { MAX_PAYLOAD } else { MAX_HEAD };
    let short = u32::try_from(length).ok().filter(|_| length <= max);
    let [_, a, b, c] = short.ok_or(HttpFrameError::Length { length, max })?.to_be_bytes();
    Ok([kind as u8 + 1, a, b, c])
}

/// An invalid frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HttpFrameError {
    /// A frame exceeds the limit for its kind.
    #[error("a frame of {length} bytes exceeds the limit of {max}")]
    Length {
        /// Its length.
        length: usize,
        /// The limit.
        max: usize,
    },
    /// The stream ended within a frame.
    #[error("the stream ended within a frame")]
    Truncated,
}

/// A decoded piece of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MessagePiece {
    /// A complete head.
    Head(Bytes),
    /// Part of the body. One data frame may yield several pieces.
    Data(Bytes),
    /// The complete trailers.
    Trailers(Bytes),
    /// The HTTP/2 error code with which the application reset the message.
    Reset(u32),
}

#[derive(Debug)]
enum HttpDecoderState {
    /// Reading a frame header, with the number of bytes received.
    Header([u8; HEADER], usize),
    /// Passing through a data frame, with the number of bytes left.
    Data(usize),
    /// Buffering a frame, with the number of bytes left.
    Buffered(HttpFrameKind, BytesMut, usize),
    /// Skipping a frame of unknown kind, with the number of bytes left.
    Skip(usize),
}

/// Decodes stream chunks into pieces. Buffers at most one head besides the current chunk.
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
    /// Adds the next chunk. Call it when [`next`](Self::next) returns `None`.
    pub(crate) fn push(&mut self, chunk: Bytes) {
        if self.chunk.is_empty() {
            self.chunk = chunk;
        } else {
            self.chunk = [mem::take(&mut self.chunk), chunk].concat().into();
        }
    }

    /// Whether the decoder is between frames, where the stream may end.
    pub(crate) fn is_at_boundary(&self) -> bool {
        self.chunk.is_empty() && matches!(self.state, HttpDecoderState::Header(_, 0))
    }

    /// Decodes the next piece; `None` if more data is needed.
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

    fn begin_frame(
        &mut self,
        [kind, a, b, c]: [u8; HEADER],
    ) -> Result<Option<MessagePiece>, HttpFrameError> {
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
            Some(_) if length > MAX_HEAD => {
                return Err(HttpFrameError::Length { length, max: MAX_HEAD });
            }
            Some(kind) if length <= self.chunk.len() => {
                let complete_frame = self.chunk.split_to(length);
                return Ok(Some(self.complete_frame(kind, complete_frame)));
            }
            // Grow the buffer as bytes arrive instead of trusting the declared length.
            Some(kind) => HttpDecoderState::Buffered(kind, BytesMut::new(), length),
        };
        Ok(None)
    }

    fn complete_frame(&mut self, kind: HttpFrameKind, bytes: Bytes) -> MessagePiece {
        self.state = HttpDecoderState::Header([0; HEADER], 0);
        match kind {
            HttpFrameKind::Trailers => MessagePiece::Trailers(bytes),
            // Treat a payload of the wrong length as an unknown code.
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

    fn read(
        chunks: impl IntoIterator<Item = Bytes>,
    ) -> Result<(Vec<MessagePiece>, bool), HttpFrameError> {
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
                frame(HttpFrameKind::Head, &head), unknown,
                frame(HttpFrameKind::Data, &body[..half]),
                frame(HttpFrameKind::Data, &body[half..]),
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
            let expected = vec![
                MessagePiece::Head(head.into()), MessagePiece::Data(body.into()),
                MessagePiece::Trailers(trailers.into())
            ];
            prop_assert_eq!(pieces, expected);
        }

        #[test]
        fn what_a_peer_makes_up_is_refused_or_read(
            bytes in prop::collection::vec(any::<u8>(), 0..200)
        ) {
            let _ = read([Bytes::from(bytes)]);
        }
    }

    #[test]
    fn a_head_has_a_limit_and_an_end() {
        let long = HttpFrameError::Length { length: MAX_HEAD + 1, max: MAX_HEAD };
        assert_eq!(header(HttpFrameKind::Head, MAX_HEAD + 1), Err(long));
        let [_, a, b, c] = u32::try_from(MAX_HEAD + 1).unwrap().to_be_bytes();
        assert_eq!(read([Bytes::from(vec![1, a, b, c])]), Err(long));
        let (pieces, whole) =
            read([Bytes::from(frame(HttpFrameKind::Head, b"hello")).slice(..7)]).unwrap();
        assert!(pieces.is_empty() && !whole);
    }
}
