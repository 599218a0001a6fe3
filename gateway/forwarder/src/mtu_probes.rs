//! Recognizes the datagrams that may be MTU probes. Each new connection sends about ten that are
//! too large to arrive, which would look like heavy loss on a path with light traffic.
//!
//! QUIC has one probe in flight at a time, and needs another packet to learn of its loss (RFC 9000
//! section 14.4). So two datagrams in a row with the same connection ID and size are not probes.

use causeway_wire::packet::dcid;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

/// Every QUIC path must carry this size (RFC 9000 section 14).
const MIN_MTU: usize = 1200;

/// Counts the possible MTU probes on one path.
#[derive(Debug, Default)]
pub(super) struct MtuProbeCounter {
    /// The previous datagram's size, mixed with its connection ID.
    previous: AtomicU64,
    /// The latest size above [`MIN_MTU`] that was used for data.
    data_size: AtomicUsize,
    count: AtomicU64,
}

impl MtuProbeCounter {
    /// Records a batch of datagrams with `stride` bytes each; the last may be shorter.
    pub(super) fn record(&self, batch: &[u8], stride: usize) {
        let size = stride.min(batch.len());
        let id = dcid(batch).and_then(|id| id.last_chunk()).map_or(0, |id| u64::from_le_bytes(*id));
        let key = id ^ size as u64;
        let is_repeated = self.previous.swap(key, Relaxed) == key || batch.len() >= 2 * size;
        if size > MIN_MTU && is_repeated {
            self.data_size.store(size, Relaxed);
        } else if size > MIN_MTU.max(self.data_size.load(Relaxed)) {
            self.count.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn count(&self) -> u64 {
        self.count.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each batch has a connection, a datagram size and a number of datagrams.
    fn probes(batches: &[[usize; 3]]) -> u64 {
        let counter = MtuProbeCounter::default();
        for [connection, size, count] in batches {
            counter.record(&vec![u8::try_from(*connection).unwrap(); size * count], *size);
        }
        counter.count()
    }

    #[test]
    fn single_large_datagrams_are_probes() {
        assert_eq!(probes(&[[1, 1200, 1], [1, 5076, 1], [1, 40, 1], [1, 5076, 1]]), 2);
        assert_eq!(probes(&[[1, 5076, 1], [2, 5076, 1], [3, 5076, 1]]), 3);
        assert_eq!(probes(&[[1, 1452, 5], [2, 1473, 1]]), 1);
    }

    #[test]
    fn datagrams_up_to_the_size_of_data_are_not() {
        assert_eq!(probes(&[[1, 1452, 2], [1, 40, 2], [2, 1452, 1], [3, 1300, 1]]), 0);
        assert_eq!(probes(&[[1, 1452, 1]; 10]), 1);
    }
}
