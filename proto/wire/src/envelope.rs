//! Transit envelopes, which relay packets through other clusters when two clusters cannot reach
//! each other.
//!
//! ```text
//! 0x31 | hops left (1) | origin cluster id (3) | QUIC packets, unchanged
//! ```
//!
//! The first byte holds the kind (high nibble) and the scope. The destination is the cluster in
//! the inner packet's connection ID. Envelopes are not authenticated, and are accepted only from
//! the source address of a linked cluster's gateway. The inner packet keeps its own encryption and
//! authentication.

use crate::packet::{DatagramKind, ENVELOPE_KIND, PacketHeader};
use causeway_model::ClusterId;

/// Size of the envelope header, in bytes.
pub const ENVELOPE_LEN: usize = 5;
/// Maximum number of clusters between origin and destination.
pub const MAX_HOPS: u8 = 3;

/// Where an envelope may go. The value is the low nibble of its first byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnvelopeScope {
    /// Through other clusters.
    Transit = 1,
    /// To a gateway of a linked cluster, through any gateways of the two clusters.
    Neighbor = 2,
}

/// An envelope header, which is followed by the inner packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// Where it may go.
    pub scope: EnvelopeScope,
    /// How many more clusters the packet may pass through.
    pub hops: u8,
    /// The cluster whose gateway created the envelope.
    pub origin: ClusterId,
}

/// Why a datagram is not a valid envelope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvelopeError {
    /// The datagram ends before the inner packet.
    #[error("the envelope is truncated")]
    Truncated,
    /// The first byte has an unknown kind or version.
    #[error("unknown envelope kind or version")]
    Version,
    /// The hop count exceeds [`MAX_HOPS`].
    #[error("the envelope's hop count exceeds the limit")]
    Hops,
    /// The origin is not a valid cluster ID.
    #[error("the envelope's origin is not a valid cluster id")]
    Origin,
    /// The content is not a mesh packet.
    #[error("the envelope does not contain a mesh packet")]
    Content,
}

impl Envelope {
    /// The envelope that a gateway of `origin` creates.
    pub fn new(scope: EnvelopeScope, origin: ClusterId) -> Self {
        Self { scope, hops: MAX_HOPS, origin }
    }

    /// Encodes the header.
    #[inline]
    pub fn encode(&self) -> [u8; ENVELOPE_LEN] {
        let [_, a, b, c] = self.origin.get().to_be_bytes();
        [ENVELOPE_KIND | self.scope as u8, self.hops, a, b, c]
    }

    /// Parses an envelope. Returns it with the inner packet's header and the inner packet.
    #[inline]
    pub fn parse(datagram: &[u8]) -> Result<(Self, PacketHeader, &[u8]), EnvelopeError> {
        let (head, packet) =
            datagram.split_first_chunk::<ENVELOPE_LEN>().ok_or(EnvelopeError::Truncated)?;
        let [first, hops, a, b, c] = *head;
        let scope = [EnvelopeScope::Transit, EnvelopeScope::Neighbor]
            .into_iter()
            .find(|scope| first == ENVELOPE_KIND | *scope as u8)
            .ok_or(EnvelopeError::Version)?;
        if hops > MAX_HOPS {
            return Err(EnvelopeError::Hops);
        }
        let origin =
            ClusterId::new(u32::from_be_bytes([0, a, b, c])).ok_or(EnvelopeError::Origin)?;
        match packet.first() {
            None => return Err(EnvelopeError::Truncated),
            // Probes and nested envelopes are not allowed.
            Some(&first) if DatagramKind::classify(first) != DatagramKind::Quic => {
                return Err(EnvelopeError::Content);
            }
            Some(_) => {}
        }
        let header = PacketHeader::parse(packet).map_err(|_| EnvelopeError::Content)?;
        Ok((Self { scope, hops, origin }, header, packet))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cid;
    use causeway_model::NodeId;
    use proptest::prelude::*;

    fn packet() -> Vec<u8> {
        let to = Cid::gateway(ClusterId::new(3).unwrap(), NodeId(7), 9);
        [&[0x40][..], &to.0, &[0; 40]].concat()
    }

    fn enveloped(envelope: &Envelope, packet: &[u8]) -> Vec<u8> {
        [&envelope.encode()[..], packet].concat()
    }

    #[test]
    fn invalid_envelopes_have_specific_errors() {
        let envelope = Envelope {
            scope: EnvelopeScope::Transit,
            hops: MAX_HOPS,
            origin: ClusterId::new(1).unwrap(),
        };
        let good = enveloped(&envelope, &packet());
        assert_eq!(DatagramKind::classify(good[0]), DatagramKind::Envelope);
        assert!(Envelope::parse(&good).is_ok());
        let spoilt = |at: usize, byte: u8| {
            let mut datagram = good.clone();
            datagram[at] = byte;
            Envelope::parse(&datagram).unwrap_err()
        };
        assert_eq!(spoilt(0, 0x33), EnvelopeError::Version);
        assert_eq!(spoilt(0, 0x01), EnvelopeError::Version);
        assert_eq!(spoilt(1, MAX_HOPS + 1), EnvelopeError::Hops);
        assert_eq!(spoilt(4, 0), EnvelopeError::Origin);
        assert_eq!(spoilt(5, 0x01), EnvelopeError::Content, "a probe");
        assert_eq!(spoilt(5, 0x31), EnvelopeError::Content, "an envelope");
        assert_eq!(Envelope::parse(&good[..5]), Err(EnvelopeError::Truncated));
        assert_eq!(Envelope::parse(&good[..30]), Err(EnvelopeError::Content));
        assert_eq!(Envelope::parse(&[]), Err(EnvelopeError::Truncated));
    }

    proptest! {
        #[test]
        fn encoding_round_trips(hops in 0..=MAX_HOPS, origin in 1..=ClusterId::MAX) {
            let origin = ClusterId::new(origin).unwrap();
            let envelope = Envelope { scope: EnvelopeScope::Neighbor, hops, origin };
            let datagram = enveloped(&envelope, &packet());
            let packet = packet();
            let header = PacketHeader::parse(&packet).unwrap();
            prop_assert_eq!(Envelope::parse(&datagram), Ok((envelope, header, &packet[..])));
        }

        #[test]
        fn parsing_then_encoding_round_trips(
            bytes in prop::collection::vec(any::<u8>(), 0..80), real: bool
        ) {
            let mut bytes = bytes;
            if real && bytes.len() > 6 {
                (bytes[0], bytes[1], bytes[5]) = (0x31, bytes[1] % 4, bytes[5] | 0x40);
            }
            if let Ok((envelope, header, packet)) = Envelope::parse(&bytes) {
                prop_assert_eq!(enveloped(&envelope, packet), &bytes[..]);
                prop_assert_eq!(PacketHeader::parse(packet), Ok(header));
                prop_assert_eq!(DatagramKind::classify(bytes[0]), DatagramKind::Envelope);
            }
        }
    }
}
