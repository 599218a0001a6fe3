//! A hash function that is stable across releases.

/// The SplitMix64 finalizer: each input bit flips about half of the output bits. It must not
/// change, because processes of different releases compare its results.
#[inline]
pub const fn splitmix64(mut bits: u64) -> u64 {
    bits = bits.wrapping_add(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}
