//! The order in which new connections get their handshake, and which are shed. No I/O.

use std::collections::{HashSet, VecDeque};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Clients give up after 4 s, so a later handshake would be wasted.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// Who a new connection is from, judged by its address. Earlier classes go first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum HandshakeClass {
    /// Another gateway, or the peer of an authenticated connection.
    Gateway,
    /// A running sidecar, which has sent probes.
    Sidecar,
    /// Anyone else, such as a sidecar that is starting.
    Unknown,
}

impl HandshakeClass {
    /// How many may wait. A starting sidecar soon dials the next gateway too, so a long queue
    /// would cause duplicate handshakes.
    fn capacity(self) -> usize {
        match self {
            Self::Gateway | Self::Sidecar => 1024,
            Self::Unknown => 128,
        }
    }
}

struct WaitingHandshake<T> {
    since: Instant,
    from: SocketAddr,
    attempt: T,
}

/// The connection attempts that wait, by class and then oldest first.
pub(super) struct HandshakeQueue<T> {
    classes: [VecDeque<WaitingHandshake<T>>; 3],
    /// The addresses with a preferred attempt. Each gets one, so that it cannot starve others.
    preferred: HashSet<SocketAddr>,
}

impl<T> HandshakeQueue<T> {
    pub(super) fn new() -> Self {
        Self { classes: Default::default(), preferred: HashSet::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.classes.iter().map(VecDeque::len).sum()
    }

    /// The class in which an attempt of `class` can wait, or `None` if it must be shed.
    pub(super) fn place(&self, from: SocketAddr, class: HandshakeClass) -> Option<HandshakeClass> {
        let class = if self.preferred.contains(&from) { HandshakeClass::Unknown } else { class };
        (self.classes[class as usize].len() < class.capacity()).then_some(class)
    }

    /// Adds an attempt to the class that [`Self::place`] returned.
    pub(super) fn push(
        &mut self,
        now: Instant,
        from: SocketAddr,
        class: HandshakeClass,
        attempt: T,
    ) {
        if class != HandshakeClass::Unknown {
            self.preferred.insert(from);
        }
        self.classes[class as usize].push_back(WaitingHandshake { since: now, from, attempt });
    }

    /// Removes the next attempt of the classes up to `last`.
    pub(super) fn pop(&mut self, last: HandshakeClass) -> Option<T> {
        (0..=last as usize).find_map(|class| self.pop_class(class))
    }

    /// Removes an attempt that has waited too long.
    pub(super) fn pop_expired(&mut self, now: Instant) -> Option<T> {
        let mut oldest = self.classes.iter().map(VecDeque::front);
        let class =
            oldest.position(|front| front.is_some_and(|queued| queued.since + MAX_WAIT <= now))?;
        self.pop_class(class)
    }

    fn pop_class(&mut self, class: usize) -> Option<T> {
        let waiting = self.classes[class].pop_front()?;
        if class != HandshakeClass::Unknown as usize {
            self.preferred.remove(&waiting.from);
        }
        Some(waiting.attempt)
    }
}

#[cfg(test)]
mod tests {
    use super::HandshakeClass::{Gateway, Sidecar, Unknown};
    use super::*;

    fn offer(queue: &mut HandshakeQueue<u16>, now: Instant, port: u16, of: HandshakeClass) -> bool {
        let from = SocketAddr::from(([127, 0, 0, 1], port));
        queue.place(from, of).map(|class| queue.push(now, from, class, port)).is_some()
    }

    #[test]
    fn a_flood_from_one_sidecar_does_not_displace_other_known_clients() {
        let mut queue = HandshakeQueue::new();
        let now = Instant::now();
        let mut queued = 0;
        for _ in 0..10_000 {
            if offer(&mut queue, now, 1, Sidecar) {
                queued += 1;
            }
        }
        assert_eq!(queued, 1 + Unknown.capacity());
        assert!(offer(&mut queue, now, 2, Sidecar) && offer(&mut queue, now, 3, Gateway));
        assert_eq!(std::iter::from_fn(|| queue.pop(Sidecar)).collect::<Vec<_>>(), [3, 1, 2]);
        assert!(offer(&mut queue, now, 2, Sidecar));
        assert_eq!((queue.pop(Gateway), queue.pop(Unknown)), (None, Some(2)));
    }

    #[test]
    fn attempts_expire_in_every_class() {
        let mut queue = HandshakeQueue::new();
        let now = Instant::now();
        offer(&mut queue, now, 1, Unknown);
        offer(&mut queue, now, 2, Sidecar);
        offer(&mut queue, now + MAX_WAIT / 2, 3, Gateway);
        let expired: Vec<_> = std::iter::from_fn(|| queue.pop_expired(now + MAX_WAIT)).collect();
        assert_eq!((expired, queue.len()), (vec![2, 1], 1));
    }
}
