//! Download payload. Each byte is derived from its offset, so the receiver can verify all of it.

use causeway_model::splitmix64;

/// Bytes generated per step.
const WORD_BYTES: usize = 8;
/// The step between two states of the SplitMix64 generator.
const GOLDEN_GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

/// Fills `out` with the payload starting at `offset`.
pub(super) fn fill(offset: u64, out: &mut [u8]) {
    let mut at = offset;
    let mut rest = out;
    while !rest.is_empty() {
        let (bytes, from) = word_at(at);
        let len = (WORD_BYTES - from).min(rest.len());
        let (head, tail) = rest.split_at_mut(len);
        head.copy_from_slice(&bytes[from..from + len]);
        rest = tail;
        at += len as u64;
    }
}

/// Returns the offset of the first byte of `got` that differs from the payload starting at
/// `offset`.
pub(super) fn first_mismatch(offset: u64, got: &[u8]) -> Option<u64> {
    let mut expected = vec![0; got.len()];
    fill(offset, &mut expected);
    // Comparing whole slices is much faster than searching byte by byte.
    if got == expected {
        return None;
    }
    let index = got.iter().zip(&expected).position(|(got, expected)| got != expected)?;
    Some(offset + index as u64)
}

/// Returns the word that contains byte `at`, and the byte's index in it.
fn word_at(at: u64) -> ([u8; WORD_BYTES], usize) {
    let len = WORD_BYTES as u64;
    #[expect(clippy::cast_possible_truncation, reason = "the remainder is below 8")]
    let from = (at % len) as usize;
    (splitmix64((at / len).wrapping_mul(GOLDEN_GAMMA)).to_le_bytes(), from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn content(offset: u64, len: usize) -> Vec<u8> {
        let mut out = vec![0; len];
        fill(offset, &mut out);
        out
    }

    proptest! {
        #[test]
        fn chunks_concatenate_to_the_full_payload(
            offset in 0..u64::from(u32::MAX), first in 0usize..100, second in 0usize..100
        ) {
            let whole = content(offset, first + second);
            prop_assert_eq!(&content(offset, first), &whole[..first]);
            prop_assert_eq!(&content(offset + first as u64, second), &whole[first..]);
            prop_assert_eq!(first_mismatch(offset, &whole), None);
        }

        #[test]
        fn a_wrong_byte_is_found(
            offset in 0..u64::from(u32::MAX), len in 1usize..100, at: prop::sample::Index,
            flip in 1u8..
        ) {
            let mut got = content(offset, len);
            let at = at.index(len);
            got[at] ^= flip;
            prop_assert_eq!(first_mismatch(offset, &got), Some(offset + at as u64));
        }
    }

    #[test]
    fn missing_and_duplicated_chunks_are_detected() {
        let whole = content(0, 4096);
        let missing = [&whole[..1000], &whole[1452..]].concat();
        let twice = [&whole[..1000], &whole[500..]].concat();
        assert!(first_mismatch(0, &missing).is_some_and(|at| (1000..1010).contains(&at)));
        assert!(first_mismatch(0, &twice).is_some_and(|at| (1000..1010).contains(&at)));
    }
}
