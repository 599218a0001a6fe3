//! Format versions, which let messages, stored records and routes gain fields.
//!
//! A field names the version that added it with [`Since`]. A value is written in the oldest version
//! that can hold it, so earlier releases can read it until it uses a newer field. serde passes no
//! context to a field, so the version is a thread-local value while encoding and decoding.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cell::Cell;

/// The newest version. Raise it with the first new field after a release.
pub const LATEST: u16 = 5;
/// The version of the oldest supported release.
pub const OLDEST_RELEASED: u16 = 2;
/// Up to this version, only snapshots state their version. All other headers say 1.
pub const BASELINE: u16 = 3;

thread_local! {
    static SCOPE: Cell<FormatScope> =
        const { Cell::new(FormatScope { version: LATEST, required: 0 }) };
}

#[derive(Clone, Copy)]
struct FormatScope {
    version: u16,
    /// The newest version of a field that had a value.
    required: u16,
}

/// Restores the enclosing scope, also after a panic.
struct FormatScopeGuard(FormatScope);

impl Drop for FormatScopeGuard {
    fn drop(&mut self) {
        SCOPE.set(self.0);
    }
}

/// Marks a field that was added in version `N`. In earlier versions it is not written, and reads as
/// its default.
///
/// - In bincode: `#[serde(with = "Since::<N>")]`.
/// - In a route, which is JSON: `#[serde(default, skip_serializing_if = "Since::<N>::omit")]`.
#[derive(Debug)]
pub struct Since<const N: u16>;

impl<const N: u16> Since<N> {
    /// Whether the version in scope has the field.
    pub(crate) fn is_present() -> bool {
        const { assert!(N <= LATEST, "raise format::LATEST to the version of the new field") };
        N <= SCOPE.get().version
    }

    /// Whether the field has its default value or is too new for the version in scope.
    pub fn omit<T: Default + PartialEq>(value: &T) -> bool {
        if *value == T::default() {
            return true;
        }
        require(N);
        !Self::is_present()
    }

    /// Writes the field if the version in scope has it. A unit takes no bytes.
    pub fn serialize<T, S>(value: &T, serializer: S) -> Result<S::Ok, S::Error>
    where
        T: Serialize + Default + PartialEq,
        S: Serializer,
    {
        if Self::is_present() {
            return value.serialize(serializer);
        }
        if *value != T::default() {
            require(N);
        }
        serializer.serialize_unit()
    }

    /// Writes the content of an enum variant that was added in version `N`.
    pub fn variant<T: Serialize, S: Serializer>(
        value: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        require(N);
        value.serialize(serializer)
    }

    /// Reads the field if the version in scope has it.
    pub fn deserialize<'de, T, D>(deserializer: D) -> Result<T, D::Error>
    where
        T: Deserialize<'de> + Default,
        D: Deserializer<'de>,
    {
        if Self::is_present() { T::deserialize(deserializer) } else { Ok(T::default()) }
    }
}

/// Records that the value being encoded needs `version`.
pub(crate) fn require(version: u16) {
    let scope = SCOPE.get();
    SCOPE.set(FormatScope { required: scope.required.max(version), ..scope });
}

/// Runs `codec`, which encodes or decodes, without the fields that are newer than `version`.
pub fn in_version<R>(version: u16, codec: impl FnOnce() -> R) -> R {
    let _enclosing = FormatScopeGuard(SCOPE.replace(FormatScope { version, required: 0 }));
    codec()
}

/// Runs `encode` in the oldest version, from `version` on, that loses nothing. Returns that version
/// and the result.
pub fn in_oldest_version<R>(mut version: u16, encode: impl Fn() -> R) -> (u16, R) {
    loop {
        let (encoded, required) = in_version(version, || (encode(), SCOPE.get().required));
        if required <= version {
            return (version, encoded);
        }
        version = required;
    }
}

/// Encodes a message or record. Returns the version for its header, and the result.
pub fn encode<R>(encode: impl Fn() -> R) -> (u16, R) {
    let (version, encoded) = in_oldest_version(BASELINE, encode);
    (header_version(version), encoded)
}

/// Decodes a message or record with the version `header`. `None` if that version is unknown.
pub fn decode<R>(header: u16, decode: impl FnOnce() -> R) -> Option<R> {
    let version = header.max(BASELINE);
    (version <= LATEST && header == header_version(version)).then(|| in_version(version, decode))
}

/// How the header of a message or record states `version`.
pub const fn header_version(version: u16) -> u16 {
    if version > BASELINE { version } else { 1 }
}
