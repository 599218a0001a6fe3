//! Workload ids that are bound to an identity.
//!
//! An id is 40 random bits plus a 24-bit tag over those bits and the identity, keyed with the
//! cluster's probe key. Any gateway can verify statelessly that an id was issued to an identity, so
//! one workload cannot attach as another.

use causeway_model::{SpiffeId, WorkloadId};
use causeway_wire::mac_tag;

const TAG_BITS: u32 = 24;

fn tag(key: &[u8; 32], identity: &SpiffeId, random: u64) -> u64 {
    let tag = mac_tag(
        key,
        &[b"causeway workload id", &random.to_be_bytes(), identity.to_string().as_bytes()],
    );
    u64::from_be_bytes([0, 0, 0, 0, 0, tag[0], tag[1], tag[2]])
}

/// Creates an id for a new instance of `identity`.
pub(crate) fn mint(key: &[u8; 32], identity: &SpiffeId, random: u64) -> WorkloadId {
    let random = random >> TAG_BITS;
    WorkloadId(random << TAG_BITS | tag(key, identity, random))
}

/// Whether `workload` was minted for `identity` under one of `keys`.
pub(crate) fn was_minted_for<'k>(
    keys: impl IntoIterator<Item = &'k [u8; 32]>,
    identity: &SpiffeId,
    workload: WorkloadId,
) -> bool {
    let random = workload.0 >> TAG_BITS;
    let claimed = workload.0 & ((1 << TAG_BITS) - 1);
    keys.into_iter().any(|key| tag(key, identity, random) == claimed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_verifies_only_for_its_identity_under_any_active_key() {
        let [a, b]: [SpiffeId; 2] =
            ["spiffe://iad.mesh/ns/shop/sa/a", "spiffe://iad.mesh/ns/shop/sa/b"]
                .map(|id| id.parse().unwrap());
        let old = [1; 32];
        let new = [2; 32];
        for random in [0, 1, u64::MAX, 0x0123_4567_89ab_cdef] {
            let id = mint(&old, &a, random);
            assert!(was_minted_for([&new, &old], &a, id));
            assert!(!was_minted_for([&new, &old], &b, id));
            assert!(!was_minted_for([&new], &a, id));
            assert!(!was_minted_for([&old], &a, WorkloadId(id.0 ^ 1)));
        }
        assert_ne!(mint(&old, &a, 1 << 24), mint(&old, &a, 2 << 24));
    }
}
