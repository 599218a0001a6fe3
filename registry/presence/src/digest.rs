//! The digest of a table.

use causeway_model::{WorkloadId, splitmix64};
use serde::{Deserialize, Serialize};

/// An order-independent digest of one gateway's rows, updated in constant time. Within an
/// incarnation, workload and sequence number determine a row's content, so only these are hashed.
///
/// It detects loss, not forgery: only a table's owner sends its digest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableDigest {
    /// The number of rows.
    pub count: u64,
    /// The sum of the rows' hashes, modulo 2^64.
    pub hash: u64,
}

impl TableDigest {
    pub(crate) fn add(&mut self, workload: WorkloadId, seq: u64) {
        self.count = self.count.wrapping_add(1);
        self.hash = self.hash.wrapping_add(hash(workload, seq));
    }

    pub(crate) fn remove(&mut self, workload: WorkloadId, seq: u64) {
        self.count = self.count.wrapping_sub(1);
        self.hash = self.hash.wrapping_sub(hash(workload, seq));
    }
}

fn hash(workload: WorkloadId, seq: u64) -> u64 {
    splitmix64(splitmix64(workload.0).wrapping_add(seq))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_does_not_matter_and_content_does() {
        let mut a = TableDigest::default();
        let mut b = TableDigest::default();
        a.add(WorkloadId(1), 1);
        a.add(WorkloadId(2), 2);
        b.add(WorkloadId(2), 2);
        b.add(WorkloadId(1), 1);
        assert_eq!(a, b);
        b.remove(WorkloadId(1), 1);
        b.add(WorkloadId(1), 3);
        assert_ne!(a, b);
        a.remove(WorkloadId(1), 1);
        a.remove(WorkloadId(2), 2);
        assert_eq!(a, TableDigest::default());
    }

    #[test]
    fn the_hash_is_the_same_in_every_release() {
        assert_eq!(splitmix64(0), 0xe220_a839_7b1d_cdaf);
    }
}
