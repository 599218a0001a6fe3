//! One peer's accepted offers, indexed by handle and by name.

use crate::packed_offer::PackedOffer;
use causeway_model::{ServiceHandle, ServiceName};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

#[derive(Clone, Debug)]
struct OfferByHandle(Arc<PackedOffer>);

/// Ordered by name, then by handle.
#[derive(Clone, Debug)]
struct OfferByName(Arc<PackedOffer>);

macro_rules! keyed {
    ($name:ident, $key:ty, $get:ident) => {
        impl Borrow<$key> for $name {
            fn borrow(&self) -> &$key {
                self.0.$get()
            }
        }

        impl Ord for $name {
            fn cmp(&self, other: &Self) -> Ordering {
                self.0.$get().cmp(other.0.$get())
            }
        }

        impl PartialOrd for $name {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl PartialEq for $name {
            fn eq(&self, other: &Self) -> bool {
                self.cmp(other).is_eq()
            }
        }

        impl Eq for $name {}
    };
}

keyed!(OfferByHandle, ServiceHandle, handle);
keyed!(OfferByName, [u8], bytes);

/// A set with one offer per handle. Both trees store pointers, so sets can share equal offers.
#[derive(Clone, Debug, Default)]
pub(crate) struct OfferSet {
    by_handle: BTreeSet<OfferByHandle>,
    by_name: BTreeSet<OfferByName>,
    name_count: usize,
}

impl OfferSet {
    /// The number of offers.
    pub(crate) fn len(&self) -> usize {
        self.by_handle.len()
    }

    /// The number of distinct names.
    pub(crate) fn name_count(&self) -> usize {
        self.name_count
    }

    pub(crate) fn get(&self, handle: ServiceHandle) -> Option<&Arc<PackedOffer>> {
        self.by_handle.get(&handle).map(|entry| &entry.0)
    }

    /// The offers with this name, in handle order.
    pub(crate) fn named(&self, name: &ServiceName) -> impl Iterator<Item = &Arc<PackedOffer>> {
        let key = PackedOffer::key(name);
        let from =
            self.by_name.range::<[u8], _>((Bound::Included(key.as_slice()), Bound::Unbounded));
        from.map(|entry| &entry.0).take_while(move |packed| packed.bytes().starts_with(&key))
    }

    /// All offers, in handle order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<PackedOffer>> {
        self.by_handle.iter().map(|entry| &entry.0)
    }

    /// The offers in name order, starting after `name` if given.
    pub(crate) fn after(
        &self,
        name: Option<&ServiceName>,
    ) -> impl Iterator<Item = &Arc<PackedOffer>> {
        let key = name.map(|name| {
            let mut key = PackedOffer::key(name);
            // a name ends with 0, so this sorts after every key with that name
            key.pop();
            key.push(1);
            key
        });
        let start = key.as_deref().map_or(Bound::Unbounded, Bound::Included);
        self.by_name.range::<[u8], _>((start, Bound::Unbounded)).map(|entry| &entry.0)
    }

    /// The highest handle.
    pub(crate) fn last(&self) -> Option<ServiceHandle> {
        self.by_handle.last().map(|entry| *entry.0.handle())
    }

    /// Whether both sets have the same offers.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let same = |(a, b): (&Arc<PackedOffer>, &Arc<PackedOffer>)| {
            Arc::ptr_eq(a, b) || (a.handle() == b.handle() && a.is_same(b))
        };
        std::ptr::eq(self, other)
            || (self.len() == other.len() && self.iter().zip(other.iter()).all(same))
    }

    /// Adds an offer whose handle is not in the set.
    pub(crate) fn insert(&mut self, packed: Arc<PackedOffer>) {
        self.name_count += usize::from(!self.has_name_of(&packed));
        self.by_name.insert(OfferByName(Arc::clone(&packed)));
        self.by_handle.insert(OfferByHandle(packed));
    }

    pub(crate) fn remove(&mut self, handle: ServiceHandle) -> Option<Arc<PackedOffer>> {
        let OfferByHandle(packed) = self.by_handle.take(&handle)?;
        self.by_name.remove(packed.bytes());
        self.name_count -= usize::from(!self.has_name_of(&packed));
        Some(packed)
    }

    /// Replaces one offer with the identical `equal`, to share memory.
    pub(crate) fn share(&mut self, equal: &Arc<PackedOffer>) {
        self.by_handle.replace(OfferByHandle(Arc::clone(equal)));
        self.by_name.replace(OfferByName(Arc::clone(equal)));
    }

    /// Whether any offer has the same name as `packed`.
    pub(crate) fn has_name_of(&self, packed: &PackedOffer) -> bool {
        let from = (Bound::Included(packed.name_bytes()), Bound::Unbounded);
        self.by_name.range::<[u8], _>(from).next().is_some_and(|entry| entry.0.shares_name(packed))
    }
}
