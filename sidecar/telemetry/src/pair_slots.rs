//! Finds the counters for a set of labels, and limits how many sets there are.

use causeway_model::{Locality, ServiceName, SpiffeId};
use causeway_wire::telemetry::ObservedBy;
use rustc_hash::{FxBuildHasher, FxHashMap};
use std::hash::BuildHasher;

/// What the labels of a pair derive from. Different keys have different labels.
#[derive(Clone, Debug)]
pub(crate) struct LabeledPair {
    pub(crate) side: ObservedBy,
    pub(crate) protocol: &'static str,
    pub(crate) service: Option<ServiceName>,
    pub(crate) peer: Option<SpiffeId>,
    pub(crate) peer_locality: Option<Locality>,
    /// What the peer says about itself; empty if unknown.
    pub(crate) peer_owner: String,
    pub(crate) peer_version: String,
    /// Whether it stands for all pairs beyond the limit.
    pub(crate) is_overflow: bool,
}

impl LabeledPair {
    fn new(key: LabeledPairRef<'_>) -> Self {
        Self {
            side: key.side,
            protocol: key.protocol,
            service: key.service.cloned(),
            peer: key.peer.cloned(),
            peer_locality: key.peer_locality.cloned(),
            peer_owner: key.peer_owner_and_version.0.to_owned(),
            peer_version: key.peer_owner_and_version.1.to_owned(),
            is_overflow: false,
        }
    }

    fn includes(&self, key: LabeledPairRef<'_>) -> bool {
        (self.side == key.side && self.protocol == key.protocol)
            && (self.is_overflow
                || self.service.as_ref() == key.service
                    && self.peer.as_ref() == key.peer
                    && is_same_text(&self.peer_owner, key.peer_owner_and_version.0)
                    && is_same_text(&self.peer_version, key.peer_owner_and_version.1)
                    && self.peer_locality.as_ref() == key.peer_locality)
    }

    /// Whether it counts requests rather than connections.
    pub(crate) fn has_requests(&self) -> bool {
        matches!(self.protocol, "http" | "grpc")
    }
}

/// Like `==`. An empty string points to no memory, for which glibc's AVX-512 `memcmp` takes a slow
/// path of the CPU.
fn is_same_text(a: &str, b: &str) -> bool {
    if a.is_empty() { b.is_empty() } else { a == b }
}

/// A borrowed [`LabeledPair`].
#[derive(Clone, Copy, Hash)]
pub(crate) struct LabeledPairRef<'a> {
    pub(crate) side: ObservedBy,
    pub(crate) protocol: &'static str,
    pub(crate) service: Option<&'a ServiceName>,
    pub(crate) peer: Option<&'a SpiffeId>,
    pub(crate) peer_locality: Option<&'a Locality>,
    pub(crate) peer_owner_and_version: (&'a str, &'a str),
}

impl LabeledPairRef<'_> {
    /// A key without names.
    pub(crate) fn unnamed(side: ObservedBy, protocol: &'static str) -> Self {
        let (service, peer, peer_locality, peer_owner_and_version) = Default::default();
        Self { side, protocol, service, peer, peer_locality, peer_owner_and_version }
    }
}

/// The position of an entry in its [`PairSlots`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum PairPosition {
    Labeled(u64),
    Overflow(usize),
}

/// The counters that [`PairSlots`] keeps for each key.
pub(crate) trait PairEntry: Clone {
    /// Maximum number of entries with their own labels.
    const LIMIT: usize;

    fn new(key: LabeledPair, position: PairPosition) -> Self;

    fn key(&self) -> &LabeledPair;
}

/// Entries by their labels. Keys beyond the limit count as `other`.
#[derive(Debug)]
pub(crate) struct PairSlots<E> {
    /// By the hash of their key, so that a lookup needs no owned key.
    pub(crate) labeled: FxHashMap<u64, Box<E>>,
    /// One for each side and protocol.
    overflow: Vec<E>,
    /// How often a key found no room.
    pub(crate) overflowed: u64,
}

impl<E> Default for PairSlots<E> {
    fn default() -> Self {
        Self { labeled: FxHashMap::default(), overflow: Vec::new(), overflowed: 0 }
    }
}

impl<E: PairEntry> PairSlots<E> {
    /// The entry for `key`, which is added if there is room.
    pub(crate) fn get(&mut self, key: LabeledPairRef<'_>) -> &mut E {
        let hash = FxBuildHasher.hash_one(key);
        let entry = if self.labeled.len() < E::LIMIT {
            let new = || Box::new(E::new(LabeledPair::new(key), PairPosition::Labeled(hash)));
            Some(self.labeled.entry(hash).or_insert_with(new))
        } else {
            self.labeled.get_mut(&hash)
        };
        if let Some(entry) = entry.filter(|entry| entry.key().includes(key)) {
            return entry;
        }
        self.overflowed += 1;
        Self::other_in(&mut self.overflow, key)
    }

    /// The `other` entry for the side and protocol of `key`.
    pub(crate) fn other(&mut self, key: LabeledPairRef<'_>) -> &mut E {
        Self::other_in(&mut self.overflow, key)
    }

    fn other_in<'a>(overflow: &'a mut Vec<E>, key: LabeledPairRef<'_>) -> &'a mut E {
        let at = overflow.iter().position(|entry| entry.key().includes(key));
        let at = at.unwrap_or_else(|| {
            let unnamed = LabeledPair::new(LabeledPairRef::unnamed(key.side, key.protocol));
            let key = LabeledPair { is_overflow: true, ..unnamed };
            let at = overflow.len();
            overflow.push(E::new(key, PairPosition::Overflow(at)));
            at
        });
        &mut overflow[at]
    }

    pub(crate) fn at(&mut self, position: PairPosition) -> Option<&mut E> {
        match position {
            PairPosition::Labeled(hash) => self.labeled.get_mut(&hash).map(Box::as_mut),
            PairPosition::Overflow(at) => self.overflow.get_mut(at),
        }
    }

    /// A copy of all entries, to encode without the lock.
    pub(crate) fn snapshot(&self) -> Vec<E> {
        self.labeled.values().map(Box::as_ref).chain(&self.overflow).cloned().collect()
    }
}
