//! The virtual address table.

use crate::limits::MAX_VIPS;
use causeway_model::{ParseError, Vip, VipName};
use serde::ser::SerializeSeq;
use serde::{Deserialize, Serialize, Serializer};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Base-2 logarithm of the number of addresses per page.
const PAGE_BITS: u32 = 14;

/// An open-addressing hash table of names in which the slot number is the virtual address. Names
/// are never removed, so a lookup ends at the first free slot, and one map serves both directions.
///
/// Replicas clone the catalog for each command, so entries are stored in shared pages and a command
/// copies only the pages it writes. With 1,000,000 names, a page holds about 1,000. A name takes
/// about 80 bytes (20 in its page, about 50 for a typical string with its reference counts): 1 MB
/// for 10,000 names, 80 MB at the limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Vec<(Vip, String)>")]
pub(crate) struct VipTable {
    pages: Arc<BTreeMap<u32, Arc<VipPage>>>,
    len: usize,
}

type VipPage = BTreeMap<Vip, Arc<str>>;

/// Limits on addresses and names.
#[derive(Clone, Copy, Debug)]
struct VipSpace {
    /// Addresses range from 1 to this value.
    numbers: u32,
    names: usize,
}

/// The production limits.
const SPACE: VipSpace = VipSpace { numbers: Vip::MAX, names: MAX_VIPS };

/// The result of searching for a name.
enum VipSlot {
    Occupied(Vip),
    Vacant(Vip),
    Full,
}

impl VipTable {
    /// The number of allocated addresses.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The address of `name`, if it has one.
    pub(crate) fn vip(&self, name: &VipName) -> Option<Vip> {
        self.vip_in(SPACE, name)
    }

    /// The name that has the address `vip`, if any.
    pub(crate) fn name(&self, vip: Vip) -> Option<VipName> {
        self.text(vip)?.parse().ok()
    }

    /// The address of `name`, allocated if necessary; `None` if the table is full.
    pub(crate) fn allocate(&mut self, name: &VipName) -> Option<Vip> {
        self.allocate_in(SPACE, name)
    }

    fn vip_in(&self, space: VipSpace, name: &VipName) -> Option<Vip> {
        match self.search(space, &name.to_string()) {
            VipSlot::Occupied(vip) => Some(vip),
            VipSlot::Vacant(_) | VipSlot::Full => None,
        }
    }

    fn allocate_in(&mut self, space: VipSpace, name: &VipName) -> Option<Vip> {
        let text = name.to_string();
        match self.search(space, &text) {
            VipSlot::Occupied(vip) => Some(vip),
            VipSlot::Vacant(vip) if self.len < space.names => {
                self.insert(vip, text.into());
                Some(vip)
            }
            VipSlot::Vacant(_) | VipSlot::Full => None,
        }
    }

    fn search(&self, space: VipSpace, text: &str) -> VipSlot {
        let mut number = initial_slot(space, text);
        for _ in 0..space.numbers {
            let Some(vip) = Vip::new(number) else { return VipSlot::Full };
            match self.text(vip) {
                None => return VipSlot::Vacant(vip),
                Some(known) if known == text => return VipSlot::Occupied(vip),
                Some(_) => number = number % space.numbers + 1,
            }
        }
        VipSlot::Full
    }

    fn text(&self, vip: Vip) -> Option<&str> {
        self.pages.get(&page_of(vip))?.get(&vip).map(AsRef::as_ref)
    }

    fn insert(&mut self, vip: Vip, text: Arc<str>) {
        let page = Arc::make_mut(&mut self.pages).entry(page_of(vip)).or_default();
        let before = Arc::make_mut(page).insert(vip, text);
        self.len += usize::from(before.is_none());
    }

    fn iter(&self) -> impl Iterator<Item = (Vip, &str)> {
        self.pages.values().flat_map(|page| page.iter()).map(|(&vip, text)| (vip, text.as_ref()))
    }
}

/// The first slot to try for `text`: the first 24 bits of its SHA-256 (FIPS 180-4), identical on
/// every replica.
fn initial_slot(space: VipSpace, text: &str) -> u32 {
    let hash = Sha256::digest(text);
    u32::from_be_bytes([0, hash[0], hash[1], hash[2]]) % space.numbers + 1
}

fn page_of(vip: Vip) -> u32 {
    vip.get() >> PAGE_BITS
}

/// Serializes in address order.
impl Serialize for VipTable {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut names = serializer.serialize_seq(Some(self.len))?;
        for name in self.iter() {
            names.serialize_element(&name)?;
        }
        names.end()
    }
}

impl TryFrom<Vec<(Vip, String)>> for VipTable {
    type Error = ParseError;

    fn try_from(names: Vec<(Vip, String)>) -> Result<Self, ParseError> {
        let mut table = Self::default();
        for (vip, text) in names {
            text.parse::<VipName>()?;
            table.insert(vip, text.into());
        }
        Ok(table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn name(n: u32) -> VipName {
        format!("s{n}.shop").parse().unwrap()
    }

    #[test]
    fn a_number_follows_from_the_hash_and_is_stable() {
        let mut table = VipTable::default();
        // Every release must produce these addresses, because applications cache them.
        for (name, ip) in
            [("payments.shop", "240.115.50.95"), ("payments.shop@phx", "240.168.247.110")]
        {
            let name: VipName = name.parse().unwrap();
            assert_eq!(table.vip(&name), None);
            let vip = table.allocate(&name).unwrap();
            assert_eq!(vip.to_string(), ip, "{name}");
            assert_eq!((table.allocate(&name), table.vip(&name)), (Some(vip), Some(vip)));
            assert_eq!(table.name(vip), Some(name));
        }
        assert_eq!(table.len(), 2);
    }

    #[test]
    fn names_with_colliding_hashes_get_distinct_vips() {
        let mut at: BTreeMap<u32, VipName> = BTreeMap::new();
        let collision = (0..).find_map(|n| {
            let name = name(n);
            let other = at.insert(initial_slot(SPACE, &name.to_string()), name.clone())?;
            Some((other, name))
        });
        let (first, second) = collision.unwrap();
        let mut table = VipTable::default();
        let a = table.allocate(&first).unwrap();
        let b = table.allocate(&second).unwrap();
        assert_eq!(b.get(), a.get() % Vip::MAX + 1);
        assert_eq!((table.vip(&first), table.vip(&second)), (Some(a), Some(b)));
        // The name that is allocated first gets the number.
        let mut turned = VipTable::default();
        assert_eq!((turned.allocate(&second), turned.allocate(&first)), (Some(a), Some(b)));
        assert_ne!(table, turned);
    }

    #[test]
    fn a_full_space_refuses_new_names_and_keeps_existing_ones() {
        let space = VipSpace { numbers: 7, names: 7 };
        let mut table = VipTable::default();
        let given: Vec<Vip> = (0..7).map(|n| table.allocate_in(space, &name(n)).unwrap()).collect();
        let numbers: std::collections::BTreeSet<u32> = given.iter().map(|vip| vip.get()).collect();
        assert!(numbers.iter().eq(&[1, 2, 3, 4, 5, 6, 7]));
        assert_eq!(
            (table.allocate_in(space, &name(7)), table.vip_in(space, &name(7))),
            (None, None)
        );
        for (n, vip) in (0..).zip(given) {
            assert_eq!(table.allocate_in(space, &name(n)), Some(vip));
        }
        let few = VipSpace { names: 2, ..SPACE };
        let mut table = VipTable::default();
        assert!(
            table.allocate_in(few, &name(1)).is_some()
                && table.allocate_in(few, &name(2)).is_some()
        );
        assert!(
            table.allocate_in(few, &name(3)).is_none()
                && table.allocate_in(few, &name(2)).is_some()
        );
    }

    #[test]
    fn stored_values_are_validated_on_read() {
        let read = |text: &str| serde_json::from_str::<VipTable>(text);
        assert_eq!(read("[]").unwrap(), VipTable::default());
        assert_eq!(read(r#"[[1,"a.b"],[2,"a.b@iad"]]"#).unwrap().len(), 2);
        assert!(read(r#"[[0,"a.b"]]"#).is_err() && read(r#"[[1,"a"]]"#).is_err());
    }

    #[test]
    fn clones_share_the_pages_that_neither_writes_to() {
        let mut table = VipTable::default();
        assert!((0..5_000).all(|n| table.allocate(&name(n)).is_some()));
        let before = table.clone();
        let vip = table.allocate(&name(9_999)).unwrap();
        let shared = |page: &u32| Arc::ptr_eq(&before.pages[page], &table.pages[page]);
        let copied: Vec<&u32> = before.pages.keys().filter(|page| !shared(page)).collect();
        assert_eq!(copied, [&page_of(vip)]);
        assert_eq!((before.len(), table.len()), (5_000, 5_001));
    }

    proptest! {
        #[test]
        fn every_name_keeps_one_number_across_requests_and_storage(
            asked in prop::collection::vec(0..40_u32, 0..80),
            numbers in 20..60_u32,
            stored in 0..80_usize,
        ) {
            let space = VipSpace { numbers, names: 30 };
            let mut table = VipTable::default();
            let mut other = VipTable::default();
            let mut given: BTreeMap<u32, Vip> = BTreeMap::new();
            for (step, n) in asked.into_iter().enumerate() {
                if step == stored {
                    other = serde_json::from_slice(&serde_json::to_vec(&other).unwrap()).unwrap();
                }
                let vip = table.allocate_in(space, &name(n));
                prop_assert_eq!(other.allocate_in(space, &name(n)), vip);
                match vip {
                    Some(vip) => prop_assert_eq!(*given.entry(n).or_insert(vip), vip),
                    None => prop_assert!(
                        given.len() == 30.min(numbers as usize) && !given.contains_key(&n)
                    ),
                }
                prop_assert_eq!(table.len(), given.len());
            }
            for (n, vip) in &given {
                prop_assert_eq!(table.vip_in(space, &name(*n)), Some(*vip));
                prop_assert_eq!(table.name(*vip), Some(name(*n)));
            }
            prop_assert_eq!(table, other);
        }
    }
}
