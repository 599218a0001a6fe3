//! The limit on peer connections per identity, so that one client cannot take every slot.

use causeway_model::SpiffeId;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::sync::Arc;

/// Counts connections by identity.
#[derive(Clone, Debug, Default)]
pub(crate) struct IdentityCounts {
    open: Arc<Mutex<FxHashMap<SpiffeId, u32>>>,
}

/// One connection's slot, released on drop.
#[derive(Debug)]
pub(super) struct IdentitySlot {
    counts: IdentityCounts,
    identity: SpiffeId,
}

impl IdentityCounts {
    /// Takes a slot for `identity`; `None` if it already has `max`. Instances of a workload share
    /// an identity. Each has one connection, or two during certificate renewal.
    pub(super) fn try_acquire(&self, identity: &SpiffeId, max: u32) -> Option<IdentitySlot> {
        let mut open = self.open.lock();
        let count = open.entry(identity.clone()).or_default();
        if *count >= max {
            return None;
        }
        *count += 1;
        Some(IdentitySlot { counts: self.clone(), identity: identity.clone() })
    }
}

impl Drop for IdentitySlot {
    fn drop(&mut self) {
        let mut open = self.counts.open.lock();
        if let Some(count) = open.get_mut(&self.identity) {
            *count -= 1;
            if *count == 0 {
                open.remove(&self.identity);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_identity_takes_no_more_than_its_share() {
        let counts = IdentityCounts::default();
        let id = |account: &str| {
            format!("spiffe://iad.mesh/ns/shop/sa/{account}").parse::<SpiffeId>().unwrap()
        };
        let mut shares: Vec<IdentitySlot> =
            (0..300).map(|_| counts.try_acquire(&id("web"), 300).unwrap()).collect();
        assert!(counts.try_acquire(&id("web"), 300).is_none());
        let other = counts.try_acquire(&id("pay"), 300).unwrap();
        shares.pop();
        assert!(counts.try_acquire(&id("web"), 300).is_some());
        drop((shares, other));
        assert!(counts.open.lock().is_empty());
    }
}
