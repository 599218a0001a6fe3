//! Numbers and lists whose bounds are part of their type.

use derive_more::Display;
use schemars::JsonSchema;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use std::fmt;
use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};

/// A number or length is out of bounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{given} is out of bounds: expected {min} to {max}")]
pub struct OutOfBoundsError {
    /// The given value.
    pub given: u64,
    /// The minimum.
    pub min: u64,
    /// The maximum.
    pub max: u64,
}

/// A number from `MIN` to `MAX`.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    Display,
    JsonSchema,
)]
#[serde(try_from = "u32", into = "u32")]
#[schemars(title = "number", extend("minimum" = MIN, "maximum" = MAX))]
pub struct BoundedU32<const MIN: u32, const MAX: u32>(u32);

impl<const MIN: u32, const MAX: u32> BoundedU32<MIN, MAX> {
    /// The number.
    pub const fn get(self) -> u32 {
        self.0
    }

    /// Clamps `number` to the bounds. Intended for defaults.
    pub const fn clamped(number: u32) -> Self {
        Self(if number < MIN {
            MIN
        } else if number > MAX {
            MAX
        } else {
            number
        })
    }
}

impl<const MIN: u32, const MAX: u32> TryFrom<u32> for BoundedU32<MIN, MAX> {
    type Error = OutOfBoundsError;

    fn try_from(number: u32) -> Result<Self, OutOfBoundsError> {
        if (MIN..=MAX).contains(&number) {
            Ok(Self(number))
        } else {
            Err(OutOfBoundsError { given: number.into(), min: MIN.into(), max: MAX.into() })
        }
    }
}

impl<const MIN: u32, const MAX: u32> From<BoundedU32<MIN, MAX>> for u32 {
    fn from(number: BoundedU32<MIN, MAX>) -> Self {
        number.0
    }
}

/// A list of `MIN` to `MAX` items. Deserialization stops at the first excess item.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, JsonSchema)]
#[serde(transparent)]
#[schemars(extend("minItems" = MIN, "maxItems" = MAX))]
pub struct BoundedVec<T, const MIN: usize, const MAX: usize>(Vec<T>);

impl<T, const MIN: usize, const MAX: usize> TryFrom<Vec<T>> for BoundedVec<T, MIN, MAX> {
    type Error = OutOfBoundsError;

    fn try_from(items: Vec<T>) -> Result<Self, OutOfBoundsError> {
        if (MIN..=MAX).contains(&items.len()) {
            Ok(Self(items))
        } else {
            Err(OutOfBoundsError { given: items.len() as u64, min: MIN as u64, max: MAX as u64 })
        }
    }
}

impl<T, const MIN: usize, const MAX: usize> From<BoundedVec<T, MIN, MAX>> for Vec<T> {
    fn from(list: BoundedVec<T, MIN, MAX>) -> Self {
        list.0
    }
}

impl<T, const MAX: usize> Default for BoundedVec<T, 0, MAX> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T, const MIN: usize, const MAX: usize> Deref for BoundedVec<T, MIN, MAX> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.0
    }
}

impl<T, const MIN: usize, const MAX: usize> DerefMut for BoundedVec<T, MIN, MAX> {
    fn deref_mut(&mut self) -> &mut [T] {
        &mut self.0
    }
}

impl<T, const MIN: usize, const MAX: usize> IntoIterator for BoundedVec<T, MIN, MAX> {
    type Item = T;
    type IntoIter = std::vec::IntoIter<T>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a, T, const MIN: usize, const MAX: usize> IntoIterator for &'a BoundedVec<T, MIN, MAX> {
    type Item = &'a T;
    type IntoIter = std::slice::Iter<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

impl<'de, T: Deserialize<'de>, const MIN: usize, const MAX: usize> Deserialize<'de>
    for BoundedVec<T, MIN, MAX>
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(BoundedVecVisitor::<T, MIN, MAX>(PhantomData))
    }
}

struct BoundedVecVisitor<T, const MIN: usize, const MAX: usize>(PhantomData<T>);

impl<'de, T: Deserialize<'de>, const MIN: usize, const MAX: usize> Visitor<'de>
    for BoundedVecVisitor<T, MIN, MAX>
{
    type Value = BoundedVec<T, MIN, MAX>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a list of {MIN} to {MAX} items")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = seq.next_element()? {
            if items.len() == MAX {
                return Err(A::Error::custom(format!(
                    "there are more than {MAX} items: expected {MIN} to {MAX}"
                )));
            }
            items.push(item);
        }
        // Most lists have one large item, for which a `Vec` would keep room for four.
        items.shrink_to_fit();
        BoundedVec::try_from(items)
            .map_err(|error| A::Error::custom(format!("wrong number of items: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn out_of_bounds_errors_name_the_bounds() {
        type Attempts = BoundedU32<1, 10>;
        assert_eq!(serde_json::from_str::<Attempts>("10").unwrap().get(), 10);
        for bad in ["0", "11", "-1", "1.5", "\"1\""] {
            assert!(serde_json::from_str::<Attempts>(bad).is_err(), "{bad}");
        }
        let error = serde_json::from_str::<Attempts>("11").unwrap_err().to_string();
        assert!(error.contains("11 is out of bounds: expected 1 to 10"), "{error}");
        assert_eq!(
            (Attempts::clamped(0).get(), Attempts::clamped(3).get(), Attempts::clamped(99).get()),
            (1, 3, 10)
        );
    }

    #[test]
    fn a_list_length_is_checked_against_its_bounds() {
        type Pair = BoundedVec<u8, 1, 2>;
        assert_eq!(serde_json::from_str::<Pair>("[1,2]").unwrap()[..], [1, 2]);
        for bad in ["[]", "[1,2,3]", "1"] {
            assert!(serde_json::from_str::<Pair>(bad).is_err(), "{bad}");
        }
        assert!(Pair::try_from(vec![1, 2, 3]).is_err());
    }
}
