//! Arbitrary datagrams as probes and replies: what parses round-trips.
#![no_main]

use causeway_wire::packet::DatagramKind;
use causeway_wire::probe::{PROBE_LEN, Probe, ProbeReply, verify};
use libfuzzer_sys::fuzz_target;

const KEY: [u8; 32] = [0x5a; 32];

fuzz_target!(|input: &[u8]| {
    let Some(bytes) = input.first_chunk::<PROBE_LEN>() else { return };
    let probe = Probe::decode(bytes);
    let answer = ProbeReply::decode(bytes);
    assert!(probe.is_none() || answer.is_none());
    let _ = verify(bytes, &KEY);
    if let Some(probe) = probe {
        assert_eq!(DatagramKind::classify(bytes[0]), DatagramKind::Probe);
        let written = probe.encode(&KEY);
        assert_eq!(Probe::decode(&written), Some(probe));
        check_tag(written);
    }
    if let Some(answer) = answer {
        assert_eq!(DatagramKind::classify(bytes[0]), DatagramKind::Probe);
        let written = answer.encode(&KEY);
        assert_eq!(ProbeReply::decode(&written), Some(answer));
        check_tag(written);
    }
});

/// The tag verifies, and fails after a bit flip.
fn check_tag(mut bytes: [u8; PROBE_LEN]) {
    assert!(verify(&bytes, &KEY));
    let at = usize::from(bytes[23]) % PROBE_LEN;
    bytes[at] ^= 1;
    assert!(!verify(&bytes, &KEY));
}
