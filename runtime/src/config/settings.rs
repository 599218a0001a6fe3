//! What can be done with a group of settings.

use super::section::ConfigSection;
use super::setting_info::SettingInfo;

/// Settings as the keys of a file. Fails for a path that is not UTF-8.
pub type EffectiveConfig = Result<toml::Table, toml::ser::Error>;

/// A group of settings. [`settings!`](crate::settings) implements it.
pub trait Settings: Default {
    /// Describes every setting, in the order of declaration.
    fn describe() -> Vec<SettingInfo>;

    /// Reads and validates every setting. Errors are recorded in `section`.
    fn read(section: &ConfigSection) -> Self;

    /// The values as `--check` prints them, with secrets masked.
    fn effective(&self) -> EffectiveConfig;
}
