//! The QUIC header fields that gateways read: the RFC 8999 invariants, with 20-byte connection IDs.

use crate::cid::{CID_LEN, Cid};

/// The high nibble of an envelope's first byte, in every version.
pub(crate) const ENVELOPE_KIND: u8 = 0x30;

/// The kind of a datagram, determined by its first byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatagramKind {
    /// A QUIC packet: the long-header bit (RFC 8999 section 5.1) or the fixed bit (RFC 9000 section
    /// 17.3.1) is set.
    Quic,
    /// A probe or probe reply. Anything that is neither QUIC nor an envelope is classified as this.
    Probe,
    /// A packet in transit through a third cluster (see [`crate::envelope`]). Neither QUIC bit is
    /// set.
    Envelope,
}

impl DatagramKind {
    /// Classifies a datagram by its first byte.
    #[inline]
    pub fn classify(first: u8) -> Self {
        // Check for QUIC first, since it is nearly all traffic.
        if first & 0xc0 != 0 {
            Self::Quic
        } else if first & 0xf0 == ENVELOPE_KIND {
            Self::Envelope
        } else {
            Self::Probe
        }
    }
}

/// A QUIC version 1 packet type (RFC 9000 section 17.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PacketType {
    /// The first flight.
    Initial,
    /// Early data.
    ZeroRtt,
    /// The rest of the handshake.
    Handshake,
    /// A server's request for address validation.
    Retry,
    /// A server's reply to an unsupported version.
    VersionNegotiation,
    /// Any packet with a short header.
    Short,
}

/// The header of the first packet in a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PacketHeader {
    /// The type.
    pub packet_type: PacketType,
    /// The destination connection ID.
    pub dcid: Cid,
    /// The source connection ID of a long header, when it has 20 bytes.
    pub scid: Option<Cid>,
}

/// Why a datagram is not a mesh packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PacketHeaderError {
    /// It ends inside the header.
    #[error("the packet header is truncated")]
    Truncated,
    /// Its destination connection ID does not have 20 bytes.
    #[error("the destination connection id is not 20 bytes long")]
    CidLength,
    /// Its QUIC version is not 1.
    #[error("the packet is not QUIC version 1")]
    Version,
    /// Neither the long-header bit nor the fixed bit is set.
    #[error("the datagram is not a QUIC packet")]
    NotQuic,
}

/// The destination connection ID of the first packet in `datagram`, without validating anything
/// else.
#[inline]
pub fn dcid(datagram: &[u8]) -> Option<&[u8; CID_LEN]> {
    let first = *datagram.first()?;
    if first & 0x80 == 0 {
        return datagram.get(1..=CID_LEN)?.try_into().ok();
    }
    if *datagram.get(5)? as usize != CID_LEN {
        return None;
    }
    datagram.get(6..6 + CID_LEN)?.try_into().ok()
}

impl PacketHeader {
    /// Parses the header of the first packet in `datagram`.
    #[inline]
    pub fn parse(datagram: &[u8]) -> Result<Self, PacketHeaderError> {
        let first = *datagram.first().ok_or(PacketHeaderError::Truncated)?;
        if first & 0x80 != 0 {
            return Self::parse_long(first, datagram);
        }
        if first & 0x40 == 0 {
            return Err(PacketHeaderError::NotQuic);
        }
        // Header protection needs 4 bytes plus a 16-byte sample after the connection ID (RFC 9001
        // section 5.4.2).
        if datagram.len() < 1 + CID_LEN + 4 + 16 {
            return Err(PacketHeaderError::Truncated);
        }
        let dcid = dcid(datagram).ok_or(PacketHeaderError::Truncated)?;
        Ok(Self { packet_type: PacketType::Short, dcid: Cid(*dcid), scid: None })
    }

    fn parse_long(first: u8, datagram: &[u8]) -> Result<Self, PacketHeaderError> {
        let head = datagram.get(..7 + CID_LEN).ok_or(PacketHeaderError::Truncated)?;
        if usize::from(head[5]) != CID_LEN {
            return Err(PacketHeaderError::CidLength);
        }
        let dcid = Cid::from_slice(&head[6..6 + CID_LEN]).ok_or(PacketHeaderError::CidLength)?;
        let scid_len = usize::from(head[6 + CID_LEN]);
        let scid = datagram
            .get(7 + CID_LEN..7 + CID_LEN + scid_len)
            .ok_or(PacketHeaderError::Truncated)?;
        let packet_type =
            match (u32::from_be_bytes([head[1], head[2], head[3], head[4]]), first & 0x30) {
                (0, _) => PacketType::VersionNegotiation,
                (1, 0x00) => PacketType::Initial,
                (1, 0x10) => PacketType::ZeroRtt,
                (1, 0x20) => PacketType::Handshake,
                (1, _) => PacketType::Retry,
                _ => return Err(PacketHeaderError::Version),
            };
        if packet_type != PacketType::VersionNegotiation && first & 0x40 == 0 {
            return Err(PacketHeaderError::NotQuic);
        }
        Ok(Self { packet_type, dcid, scid: Cid::from_slice(scid) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn long(first: u8, version: u32, dcid: &[u8], scid: &[u8]) -> Vec<u8> {
        let mut p = vec![first];
        p.extend(version.to_be_bytes());
        for id in [dcid, scid] {
            p.push(u8::try_from(id.len()).unwrap());
            p.extend(id);
        }
        p.extend([0; 30]);
        p
    }

    #[test]
    fn long_and_short_headers_are_read() {
        let p = long(0xc0, 1, &[3; 20], &[4; 20]);
        let h = PacketHeader::parse(&p).unwrap();
        assert_eq!(
            (h.packet_type, h.dcid, h.scid),
            (PacketType::Initial, Cid([3; 20]), Some(Cid([4; 20])))
        );
        assert_eq!(dcid(&p), Some(&[3; 20]));
        assert_eq!(
            PacketHeader::parse(&long(0xe0, 1, &[3; 20], &[])).unwrap().packet_type,
            PacketType::Handshake
        );
        assert_eq!(
            PacketHeader::parse(&long(0x80, 0, &[3; 20], &[])).unwrap().packet_type,
            PacketType::VersionNegotiation
        );
        let mut short = vec![0x41];
        short.extend([5; 20]);
        assert_eq!(PacketHeader::parse(&short), Err(PacketHeaderError::Truncated));
        short.extend([0; 20]);
        assert_eq!(PacketHeader::parse(&short).unwrap().dcid, Cid([5; 20]));
    }

    #[test]
    fn foreign_packets_have_specific_errors() {
        assert_eq!(PacketHeader::parse(&[]), Err(PacketHeaderError::Truncated));
        assert_eq!(
            PacketHeader::parse(&long(0xc0, 1, &[3; 8], &[])),
            Err(PacketHeaderError::CidLength)
        );
        assert_eq!(
            PacketHeader::parse(&long(0xc0, 2, &[3; 20], &[])),
            Err(PacketHeaderError::Version)
        );
        assert_eq!(
            PacketHeader::parse(&long(0x80, 1, &[3; 20], &[])),
            Err(PacketHeaderError::NotQuic)
        );
        assert_eq!(PacketHeader::parse(&[0x01; 64]), Err(PacketHeaderError::NotQuic));
        let cut = long(0xc0, 1, &[3; 20], &[4; 20]);
        for len in 0..47 {
            assert!(PacketHeader::parse(&cut[..len]).is_err(), "{len}");
        }
    }

    proptest! {
        #[test]
        fn dcid_agrees_with_the_header_parser(
            bytes in proptest::collection::vec(any::<u8>(), 0..80)
        ) {
            if let Ok(header) = PacketHeader::parse(&bytes) {
                prop_assert_eq!(dcid(&bytes), Some(&header.dcid.0));
            }
        }
    }
}
