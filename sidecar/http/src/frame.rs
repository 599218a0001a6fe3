//! The frame format of a message on its stream: a one-byte kind, a three-byte length and the
//! payload.

/// The length of a frame header.
pub(crate) const HEADER: usize = 4;
/// Maximum payload length in bytes.
pub(crate) const MAX_PAYLOAD: usize = (1 << 24) - 1;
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
    pub(crate) fn to_byte(self) -> u8 {
        self as u8 + 1
    }

    pub(crate) fn from_byte(byte: u8) -> Option<Self> {
        [Self::Head, Self::Data, Self::Trailers, Self::Reset]
            .into_iter()
            .find(|kind| kind.to_byte() == byte)
    }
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
