//! Per-thread buffer for wrapping packets in transit envelopes. Allocated once and reused for each
//! batch.

use causeway_wire::envelope::ENVELOPE_LEN;

/// One full receive call (32 messages of 64 KiB) plus an eighth: every mesh packet is at least
/// eight times as long as an envelope header. Only touched pages are resident.
const ARENA_SIZE: usize = (32 << 16) * 9 / 8;

/// A thread's envelope buffer.
pub(super) struct EnvelopeArena(Box<[u8]>);

impl EnvelopeArena {
    pub(super) fn new() -> Self {
        Self(vec![0; ARENA_SIZE].into_boxed_slice())
    }

    /// Starts a batch with the whole buffer available.
    pub(super) fn begin(&mut self) -> ArenaCursor<'_> {
        ArenaCursor(&mut self.0)
    }
}

/// The unused part of the buffer.
pub(super) struct ArenaCursor<'a>(&'a mut [u8]);

impl<'a> ArenaCursor<'a> {
    /// Copies the datagrams of `run`, prefixing each with `header`. All but the last are `stride`
    /// bytes long. Returns `None` if the buffer is full.
    pub(super) fn wrap(
        &mut self,
        header: [u8; ENVELOPE_LEN],
        run: &[u8],
        stride: usize,
    ) -> Option<&'a [u8]> {
        let stride = stride.max(1);
        let size = run.len() + run.len().div_ceil(stride) * ENVELOPE_LEN;
        if size > self.0.len() {
            return None;
        }
        let (allocated, rest) = std::mem::take(&mut self.0).split_at_mut_checked(size)?;
        self.0 = rest;
        for (to, datagram) in allocated.chunks_mut(stride + ENVELOPE_LEN).zip(run.chunks(stride)) {
            let (front, back) = to.split_at_mut(ENVELOPE_LEN);
            front.copy_from_slice(&header);
            back.copy_from_slice(datagram);
        }
        Some(allocated)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_datagram_gets_its_own_header() {
        let mut memory = [0; 40];
        let mut room = ArenaCursor(&mut memory);
        assert_eq!(
            room.wrap([9; 5], &[1, 1, 1, 2, 2], 3).unwrap(),
            [9, 9, 9, 9, 9, 1, 1, 1, 9, 9, 9, 9, 9, 2, 2]
        );
        assert_eq!(room.wrap([8; 5], &[3], 9).unwrap(), [8, 8, 8, 8, 8, 3]);
        assert_eq!(room.wrap([7; 5], &[4; 14], 14).unwrap().len(), 19);
        assert!(room.wrap([7; 5], &[], 3).is_some_and(<[u8]>::is_empty));
        assert!(room.wrap([7; 5], &[1], 1).is_none());
        let mut memory = [0; 20];
        let mut room = ArenaCursor(&mut memory);
        assert!(room.wrap([7; 5], &[1; 16], 16).is_none());
        assert_eq!(
            room.wrap([7; 5], &[1; 15], 15).unwrap().len(),
            20,
            "what is too long took the room"
        );
    }

    #[test]
    fn a_full_receive_batch_of_minimal_packets_fits() {
        let mut arena = EnvelopeArena::new();
        let mut room = arena.begin();
        let message = vec![0; 65_536 / 41 * 41];
        assert!((0..32).all(|_| room.wrap([0; 5], &message, 41).is_some()));
    }
}
