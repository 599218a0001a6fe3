//! The byte of an IP header that has the DSCP (RFC 2474) and the ECN mark (RFC 3168).

use causeway_wire::data::MAX_BACKGROUND_DSCP;
use quinn_udp::EcnCodepoint;

/// The marks of a packet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PacketMarks(u8);

impl PacketMarks {
    /// Drops a DSCP that is not for background traffic, so that no sender can claim a priority.
    pub fn new(dscp: u8, ecn: Option<EcnCodepoint>) -> Self {
        let dscp = if dscp <= MAX_BACKGROUND_DSCP { dscp } else { 0 };
        Self(dscp << 2 | ecn.map_or(0, |ecn| ecn as u8))
    }

    pub(super) fn from_byte(byte: u8) -> Self {
        Self::new(byte >> 2, EcnCodepoint::from_bits(byte))
    }

    pub(super) fn byte(self) -> u8 {
        self.0
    }

    /// The ECN mark.
    pub fn ecn(self) -> Option<EcnCodepoint> {
        EcnCodepoint::from_bits(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_low_classes_are_kept() {
        let kept = [0x06, 0x23, 0x3c, 0x40, 0xba].map(|byte| PacketMarks::from_byte(byte).byte());
        assert_eq!(kept, [0x06, 0x23, 0x3c, 0x00, 0x02]);
    }
}
