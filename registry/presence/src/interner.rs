//! Interns names that many rows share.
//!
//! Each decoded row has its own copies, but thousands of workloads can share one identity and
//! service. Interning only saves memory, so names that have not been seen for a while are evicted.

use crate::WorkloadRow;
use causeway_model::{ServiceName, SpiffeId};
use std::collections::HashSet;
use std::hash::Hash;

/// Maximum number of names of one kind in each of the two generations.
const GENERATION_SIZE: usize = 16_384;

/// Recently seen names.
#[derive(Debug, Default)]
pub(crate) struct NameInterner {
    identities: GenerationalSet<SpiffeId>,
    services: GenerationalSet<ServiceName>,
}

impl NameInterner {
    /// Replaces the names in `row` with shared copies and releases its spare capacity.
    pub(crate) fn intern(&mut self, row: &mut WorkloadRow) {
        self.identities.intern(&mut row.identity);
        row.services.iter_mut().for_each(|service| self.services.intern(&mut service.name));
        row.services.shrink_to_fit();
        row.overlay.shrink_to_fit();
        row.release.shrink_to_fit();
        row.locality.region.shrink_to_fit();
        row.locality.zone.shrink_to_fit();
    }
}

/// Recently seen values in two generations. When the young one is full, the old one is dropped.
/// Never iterated, so its order does not affect determinism.
#[derive(Debug)]
struct GenerationalSet<T> {
    young: HashSet<T>,
    old: HashSet<T>,
}

impl<T> Default for GenerationalSet<T> {
    fn default() -> Self {
        Self { young: HashSet::new(), old: HashSet::new() }
    }
}

impl<T: Clone + Eq + Hash> GenerationalSet<T> {
    fn intern(&mut self, value: &mut T) {
        if let Some(known) = self.young.get(value) {
            *value = known.clone();
            return;
        }
        if let Some(known) = self.old.take(value) {
            *value = known;
        }
        if self.young.len() >= GENERATION_SIZE {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(value.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::tests::row;

    #[test]
    fn equal_names_are_shared_and_the_interner_is_bounded() {
        let mut names = NameInterner::default();
        let mut a = row(1, &["a.b"]);
        let mut b = row(2, &["a.b"]);
        let text = |row: &WorkloadRow| row.identity.path().as_ptr();
        let service = |row: &WorkloadRow| row.services[0].name.service().as_str().as_ptr();
        assert_ne!((text(&a), service(&a)), (text(&b), service(&b)));
        names.intern(&mut a);
        names.intern(&mut b);
        assert_eq!((text(&a), service(&a)), (text(&b), service(&b)));

        let mut numbers = GenerationalSet::default();
        (0..5 * GENERATION_SIZE).for_each(|mut number| numbers.intern(&mut number));
        assert!(numbers.young.len() + numbers.old.len() <= 2 * GENERATION_SIZE);
        let mut again = 4 * GENERATION_SIZE - 1;
        let first = numbers.old.len();
        numbers.intern(&mut again);
        assert!(
            numbers.young.contains(&again) && numbers.old.len() <= first,
            "what is used stays young"
        );
    }
}
