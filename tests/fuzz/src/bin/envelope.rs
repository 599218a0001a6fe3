//! Arbitrary datagrams as envelopes: what parses round-trips and contains exactly one packet.
#![no_main]

use causeway_wire::Envelope;
use causeway_wire::envelope::MAX_HOPS;
use causeway_wire::packet::{DatagramKind, PacketHeader};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|datagram: &[u8]| {
    let Ok((envelope, header, packet)) = Envelope::parse(datagram) else { return };
    assert_eq!(DatagramKind::classify(datagram[0]), DatagramKind::Envelope);
    assert!(envelope.hops <= MAX_HOPS);
    assert_eq!([&envelope.encode()[..], packet].concat(), datagram);
    assert_eq!(DatagramKind::classify(packet[0]), DatagramKind::Quic);
    assert_eq!(PacketHeader::parse(packet), Ok(header));
});
