//! Serialization and message framing.
//!
//! This is the only module in the workspace that uses the serialization library directly. A frame
//! is
//!
//! ```text
//! length of the rest (4) | kind (2) | version (2) | body
//! ```
//!
//! in network byte order, at most [`MAX_FRAME`] bytes. Readers skip frames with an unknown kind or
//! version, so the two sides can run different releases.

use bincode::error::DecodeError;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use causeway_model::{BoundedVec, ReasonCode, format};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use std::fmt::Display;

/// Maximum size of a frame including its header, in bytes.
pub const MAX_FRAME: usize = 1 << 20;
/// Size of the frame header, in bytes.
pub const FRAME_HEADER: usize = 8;

const LIMIT: bincode::config::Configuration<
    bincode::config::LittleEndian,
    bincode::config::Varint,
    bincode::config::Limit<MAX_FRAME>,
> = bincode::config::standard().with_limit::<MAX_FRAME>();

/// An encoding or decoding error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// A frame's length exceeds [`MAX_FRAME`] or is shorter than its header.
    #[error("invalid frame length of {0} bytes, expected 8 to 1048576")]
    Length(u64),
    /// The bytes are not a value of the expected type.
    #[error("malformed {what}: {cause}")]
    Malformed {
        /// The expected type.
        what: &'static str,
        /// The decoder's error.
        cause: String,
    },
    /// Bytes are left over after the value.
    #[error("malformed {what}: {left} trailing bytes")]
    TrailingBytes {
        /// The expected type.
        what: &'static str,
        /// The number of trailing bytes.
        left: usize,
    },
    /// The value does not fit in [`MAX_FRAME`] bytes.
    #[error("a {what} of {size} bytes exceeds the frame limit of 1048576")]
    TooLarge {
        /// The type of the value.
        what: &'static str,
        /// The size in bytes, or 0 if unknown.
        size: usize,
    },
}

impl CodecError {
    /// A stable reason code for logs and metrics.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::Length(_) => ReasonCode::FrameLength,
            Self::Malformed { .. } | Self::TrailingBytes { .. } => ReasonCode::Malformed,
            Self::TooLarge { .. } => ReasonCode::TooLarge,
        }
    }
}

fn short_name<T>() -> &'static str {
    let name = std::any::type_name::<T>();
    name.rsplit("::").next().unwrap_or(name)
}

/// Encodes `value` in at most [`MAX_FRAME`] bytes.
pub fn to_vec<T: Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    encode_into(Vec::new(), value)
}

/// Like [`to_vec`], for a buffer that is freed at once. Most messages fit without growing it.
pub(crate) fn encode_body<T: Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    encode_into(Vec::with_capacity(128), value)
}

fn encode_into<T: Serialize>(mut bytes: Vec<u8>, value: &T) -> Result<Vec<u8>, CodecError> {
    bincode::serde::encode_into_std_write(value, &mut bytes, LIMIT)
        .map_err(|error| malformed::<T>(&error))?;
    if bytes.len() > MAX_FRAME {
        return Err(CodecError::TooLarge { what: short_name::<T>(), size: bytes.len() });
    }
    Ok(bytes)
}

/// Decodes a value from all of `bytes`, which may be untrusted.
pub fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    require_all_consumed(bytes, bincode::serde::decode_from_slice(bytes, LIMIT))
}

/// Encodes `value` for local storage, without a size limit.
pub fn to_vec_unlimited<T: Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    bincode::serde::encode_to_vec(value, bincode::config::standard())
        .map_err(|error| malformed::<T>(&error))
}

/// Decodes a value from all of `bytes`, read from local storage. The data may be corrupt, so
/// container lengths are limited to 1 GiB.
pub fn from_slice_unlimited<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let config = bincode::config::standard().with_limit::<{ 1 << 30 }>();
    require_all_consumed(bytes, bincode::serde::decode_from_slice(bytes, config))
}

/// Returns the decoded value if it consumed all of `bytes`.
fn require_all_consumed<T>(
    bytes: &[u8],
    decoded: Result<(T, usize), DecodeError>,
) -> Result<T, CodecError> {
    let (value, used) = decoded.map_err(|error| malformed::<T>(&error))?;
    if used != bytes.len() {
        return Err(CodecError::TrailingBytes {
            what: short_name::<T>(),
            left: bytes.len() - used,
        });
    }
    Ok(value)
}

fn malformed<T>(error: &dyn Display) -> CodecError {
    CodecError::Malformed { what: short_name::<T>(), cause: error.to_string() }
}

/// A received frame whose body is not decoded yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The message kind.
    pub kind: u16,
    /// The message version.
    pub version: u16,
    /// The encoded message.
    pub body: Bytes,
}

impl Frame {
    /// Parses a frame from the bytes after its length prefix.
    ///
    /// # Errors
    /// `rest` is shorter than the remaining header.
    pub fn parse(mut rest: Bytes) -> Result<Self, CodecError> {
        if rest.len() < FRAME_HEADER - 4 {
            return Err(CodecError::Length(rest.len() as u64 + 4));
        }
        let kind = rest.get_u16();
        let version = rest.get_u16();
        Ok(Self { kind, version, body: rest })
    }
}

/// The messages of one protocol and direction, each with its own kind.
pub trait Message: Sized {
    /// The kind of this message.
    fn kind(&self) -> u16;

    /// The version of a message that every release can read.
    const VERSION: u16 = 1;

    /// The encoded body.
    fn body(&self) -> Result<Vec<u8>, CodecError>;

    /// Decodes `frame`. `None` if this release does not know its kind or version.
    fn from_frame(frame: &Frame) -> Result<Option<Self>, CodecError>;

    /// Encodes the message as a frame.
    fn to_frame(&self) -> Result<Bytes, CodecError> {
        self.to_frame_in(format::LATEST)
    }

    /// The same without the fields that are newer than the format version `newest`.
    fn to_frame_in(&self, newest: u16) -> Result<Bytes, CodecError> {
        let newest = newest.max(format::BASELINE);
        let (mut version, mut body) = format::encode(|| self.body());
        if version > newest {
            version = format::header_version(newest);
            body = format::in_version(newest, || self.body());
        }
        let body = body?;
        let rest = body.len() + FRAME_HEADER - 4;
        let length = match u32::try_from(rest) {
            Ok(length) if rest + 4 <= MAX_FRAME => length,
            _ => return Err(CodecError::TooLarge { what: short_name::<Self>(), size: body.len() }),
        };
        let mut out = BytesMut::with_capacity(rest + 4);
        out.put_u32(length);
        out.put_u16(self.kind());
        out.put_u16(version);
        out.put_slice(&body);
        Ok(out.freeze())
    }
}

/// Splits a byte stream into frames. Buffers at most one frame plus any bytes pushed after it.
#[derive(Debug, Default)]
pub struct FrameDecoder {
    buffer: BytesMut,
}

impl FrameDecoder {
    /// Creates a decoder for the start of a stream.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends bytes from the stream.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next frame, if it is complete.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, CodecError> {
        let Some(head) = self.buffer.get(..4) else { return Ok(None) };
        let rest = u32::from_be_bytes([head[0], head[1], head[2], head[3]]) as usize;
        if !(FRAME_HEADER - 4..=MAX_FRAME - 4).contains(&rest) {
            return Err(CodecError::Length(rest as u64 + 4));
        }
        if self.buffer.len() < rest + 4 {
            return Ok(None);
        }
        let mut frame = self.buffer.split_to(rest + 4);
        frame.advance(4);
        Frame::parse(frame.freeze()).map(Some)
    }

    /// Whether no partial frame is buffered, so that the stream may end here.
    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }
}

/// Deserializes a list of at most `MAX` elements, and fails at the first excess element.
pub(crate) fn at_most<'de, D: Deserializer<'de>, T: Deserialize<'de>, const MAX: usize>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    BoundedVec::<T, 0, MAX>::deserialize(deserializer).map(Vec::from)
}

/// Declares the message enum of one protocol and direction, with a frame kind for each variant.
macro_rules! messages {
    (
        $(#[$meta:meta])*
        $name:ident { $($(#[$vmeta:meta])* $kind:literal = $variant:ident($body:ty),)* }
    ) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq)]
        #[allow(clippy::large_enum_variant, reason = "built once and moved only a few times")]
        pub enum $name {
            $($(#[$vmeta])* $variant($body),)*
        }

        impl $crate::codec::Message for $name {
            fn kind(&self) -> u16 {
                match self { $(Self::$variant(_) => $kind),* }
            }

            fn body(&self) -> Result<Vec<u8>, $crate::codec::CodecError> {
                match self { $(Self::$variant(body) => $crate::codec::encode_body(body)),* }
            }

            fn from_frame(
                frame: &$crate::codec::Frame,
            ) -> Result<Option<Self>, $crate::codec::CodecError> {
                let decode = || match frame.kind {
                    $($kind => $crate::codec::from_slice::<$body>(&frame.body)
                        .map(|body| Some(Self::$variant(body))),)*
                    _ => Ok(None),
                };
                causeway_model::format::decode(frame.version, decode).unwrap_or(Ok(None))
            }
        }

        $(impl From<$body> for $name {
            fn from(body: $body) -> Self {
                Self::$variant(body)
            }
        })*
    };
}
pub(crate) use messages;

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::Since;

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Outer {
        #[serde(with = "Since::<2>")]
        inner: Vec<Inner>,
        last: u8,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Inner(#[serde(with = "Since::<3>")] u8, u8);

    #[test]
    fn a_value_is_written_in_the_oldest_version_that_holds_it() {
        for (inner, version, bytes) in [
            (vec![], 1, vec![9]),
            (vec![Inner(0, 5)], 2, vec![1, 5, 9]),
            (vec![Inner(0, 5), Inner(4, 6)], 3, vec![2, 0, 5, 4, 6, 9]),
        ] {
            let value = Outer { inner, last: 9 };
            let written = format::in_oldest_version(1, || to_vec(&value).unwrap());
            assert_eq!(format::in_version(version, || from_slice(&bytes)), Ok(value));
            assert_eq!(written, (version, bytes));
        }
        assert_eq!(to_vec(&Outer::default()).unwrap(), [0, 0], "the scope has ended");
    }

    #[test]
    fn only_known_header_versions_are_decoded() {
        for header in [0, 2, 3, format::LATEST + 1] {
            assert_eq!(format::decode(header, || ()), None, "{header}");
        }
        assert_eq!(format::decode(format::header_version(format::LATEST), || ()), Some(()));
    }

    #[test]
    fn a_frame_shorter_than_its_header_is_refused() {
        let parse = |rest: &'static [u8]| Frame::parse(Bytes::from_static(rest));
        assert_eq!(parse(&[0, 7, 0]), Err(CodecError::Length(7)));
        assert_eq!(parse(&[0, 7, 0, 1]), Ok(Frame { kind: 7, version: 1, body: Bytes::new() }));
    }
}
