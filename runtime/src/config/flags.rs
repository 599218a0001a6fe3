//! The settings that are given as flags or environment variables.

use std::ffi::{OsStr, OsString};
use std::fmt;

/// Unparsed values with their keys. Keys in tables are written `TABLE.KEY`, and a repeated flag has
/// one entry for each value.
#[derive(Clone, Default)]
pub struct SettingFlags(Vec<(String, OsString)>);

impl SettingFlags {
    /// Adds a value for `key`.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Into<OsString>) -> Self {
        self.0.push((key.to_owned(), value.into()));
        self
    }

    /// Removes the values of `key`, and returns the last one.
    pub fn take(&mut self, key: &str) -> Option<OsString> {
        self.0.extract_if(.., |(own, _)| own == key).last().map(|(_, value)| value)
    }

    pub(super) fn values(&self, key: &str) -> Vec<&OsStr> {
        self.0.iter().filter(|(own, _)| own == key).map(|(_, value)| value.as_os_str()).collect()
    }
}

impl<const N: usize> From<[(&str, &str); N]> for SettingFlags {
    fn from(entries: [(&str, &str); N]) -> Self {
        Self(entries.map(|(key, value)| (key.to_owned(), value.into())).into())
    }
}

/// Shows only the keys, because values may be secret.
impl fmt::Debug for SettingFlags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(key, _)| key)).finish()
    }
}
