use super::*;
use crate::packet::{PacketHeader, PacketType};
use proptest::collection::vec;
use proptest::prelude::*;

const DESTINATION: Cid = Cid([0x11; 20]);

/// A packet, and its fragments.
fn split(number: u32, length: u16, datagram_size: u16) -> (Vec<u8>, Vec<Vec<u8>>) {
    let packet: Vec<u8> = (0..=250).cycle().skip(number as usize).take(length.into()).collect();
    let header = FragmentedPacket { destination: DESTINATION, number, length, datagram_size };
    let mut batch = Vec::new();
    header.split(&packet, &mut batch);
    (packet, batch.chunks(header.stride()).map(<[u8]>::to_vec).collect())
}

#[test]
fn the_layout_is_fixed() {
    let fields: &[u8] = b"cwfr\0\0\0\x07\0\x02\x05\xac\0\x07\x08\0\0\0\0\0";
    assert_eq!(split(7, 2, 1452).1, [[&[0x40], &DESTINATION.0[..], fields].concat()]);
}

#[test]
fn a_large_packet_fills_its_datagrams_and_a_small_one_fits_every_path() {
    let sizes = |length, size| split(0, length, size).1.iter().map(Vec::len).collect::<Vec<_>>();
    assert_eq!(sizes(large_packet_size(1452), 1452), [1452; 22]);
    assert_eq!(sizes(large_packet_size(8900), 8900), [8900; 3]);
    assert_eq!(sizes(1200, 8900), [1200, 68]);
}

#[test]
fn incomplete_packets_take_bounded_memory_and_block_no_others() {
    let mut reassembler = Reassembler::default();
    let mut push = |datagram: &Vec<u8>| reassembler.push(&Fragment::parse(datagram).unwrap());
    for number in 0..200 {
        assert_eq!(push(&split(number, MAX_LARGE_PACKET, 1200).1[27]), None);
    }
    let (packet, fragments) = split(200, 5000, 1200);
    assert_eq!(fragments.iter().find_map(push), Some(packet));
    assert_eq!(reassembler.memory(), (MAX_PARTIAL_PACKETS - 1) * usize::from(MAX_LARGE_PACKET));
}

proptest! {
    #[test]
    fn packets_survive_reordering_and_gateways_accept_their_fragments(
        lengths in vec(1..=MAX_LARGE_PACKET, 1..4), size in 1200u16..=8900, seed: u64,
    ) {
        let (mut packets, fragments): (Vec<_>, Vec<_>) =
            (0..).zip(lengths).map(|(number, length)| split(number, length, size)).unzip();
        let mut fragments: Vec<_> = (0..).zip(fragments.concat()).collect();
        fragments.sort_by_key(|(at, _)| crate::cid::mix(seed ^ at));
        let mut reassembler = Reassembler::default();
        let mut received = Vec::new();
        for (_, datagram) in &fragments {
            let header = PacketHeader::parse(datagram).unwrap();
            prop_assert_eq!((header.packet_type, header.dcid), (PacketType::Short, DESTINATION));
            received.extend(reassembler.push(&Fragment::parse(datagram).unwrap()));
        }
        packets.sort();
        received.sort();
        prop_assert_eq!((received, reassembler.memory()), (packets, 0));
    }

    #[test]
    fn only_a_complete_batch_is_reassembled_in_place(last in 1500u16..=31_196, lost in 0usize..24) {
        let (one, first) = split(1, 31_196, 1452);
        let (two, second) = split(2, last, 1452);
        let mut datagrams = [first, second].concat();
        let mut batch = datagrams.concat();
        let (packet, total) = reassemble_in_place(&mut batch, 1452).unwrap();
        prop_assert_eq!((packet.length, &batch[..total]), (31_196, &[one, two].concat()[..]));
        datagrams.remove(lost);
        let mut batch = datagrams.concat();
        prop_assert_eq!(reassemble_in_place(&mut batch, 1452), None);
        prop_assert_eq!(batch, datagrams.concat());
    }
}
