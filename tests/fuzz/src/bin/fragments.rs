//! Fragments that are lost, reordered, repeated and changed: memory stays bounded, only a change
//! yields a wrong packet, and both ways of reassembly agree.
#![no_main]

use causeway_wire::Cid;
use causeway_wire::fragment::{
    FRAGMENT_HEADER, Fragment, FragmentedPacket, MAX_LARGE_PACKET, MAX_PARTIAL_PACKETS,
    Reassembler, reassemble_in_place,
};
use libfuzzer_sys::fuzz_target;

const SIZE: u16 = 1200;

fuzz_target!(|input: &[u8]| {
    if let [high, low, batch @ ..] = input {
        reassemble(batch.to_vec(), u16::from_be_bytes([*high, *low]).max(1).into());
    }
    let mut sent = Vec::new();
    let mut datagrams = Vec::<Vec<u8>>::new();
    let mut is_changed = false;
    for (number, &[action, a, b, c]) in (0..200).zip(input.as_chunks().0) {
        let wide = u16::from_be_bytes([a, b]);
        let at = usize::from(wide).checked_rem(datagrams.len());
        match (action % 5, at) {
            (0, Some(at)) => drop(datagrams.remove(at)),
            (1, Some(at)) => datagrams[at..].rotate_left(1),
            (2, Some(at)) => datagrams.push(datagrams[at].clone()),
            (3, Some(at)) => {
                datagrams[at][usize::from(action / 5) % FRAGMENT_HEADER] = c;
                is_changed = true;
            }
            _ => {
                let length = 1 + wide % MAX_LARGE_PACKET;
                let mut packet = [a, b, c, action, 1].repeat(usize::from(length).div_ceil(5));
                packet.truncate(length.into());
                let destination = Cid([1; 20]);
                let mut batch = Vec::new();
                FragmentedPacket { destination, number, length, datagram_size: SIZE }
                    .split(&packet, &mut batch);
                batch.resize(batch.len().next_multiple_of(SIZE.into()), 0);
                datagrams.extend(batch.chunks(SIZE.into()).map(<[u8]>::to_vec));
                sent.push(packet);
            }
        }
    }
    let received = reassemble(datagrams.concat(), SIZE.into());
    assert!(is_changed || received.iter().all(|packet| sent.contains(packet)));
});

fn reassemble(mut batch: Vec<u8>, stride: usize) -> Vec<Vec<u8>> {
    let mut reassembler = Reassembler::default();
    let original = batch.clone();
    let fragments = original.chunks(stride).filter_map(Fragment::parse);
    let packets: Vec<_> = fragments.filter_map(|fragment| reassembler.push(&fragment)).collect();
    assert!(reassembler.memory() <= MAX_PARTIAL_PACKETS * usize::from(MAX_LARGE_PACKET));
    match reassemble_in_place(&mut batch, stride) {
        Some((first, total)) => assert!(batch[..total].chunks(first.length.into()).eq(&packets)),
        None => assert_eq!(batch, original),
    }
    packets
}
