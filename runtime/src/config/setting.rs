//! The declaration of one setting: its kind, its default and its rules.

use super::duration::ConfigDuration;
use super::secret::Secret;
use super::section::{ConfigSection, ConfigValue};
use super::setting_info::{PodUse, SettingInfo};
use super::settings::Settings;
use serde::Serialize;
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;
use toml::{Table, Value, ser};

/// Reads a key. `None` selects the default.
type ReadSetting<T> = fn(&ConfigSection, &str) -> Option<T>;
/// Converts a value for `--check`. `None` omits the key.
type ShowSetting<T> = fn(&T) -> Option<Result<Value, ser::Error>>;
type SettingRule<T> = Box<dyn Fn(&T) -> bool>;

/// The declaration of a field of type `T` in [`settings!`](crate::settings).
#[must_use]
pub struct Setting<T> {
    info: SettingInfo,
    /// The key, if it is not the field's name. Empty for an [`inline`] group.
    key: Option<&'static str>,
    default: T,
    shows_default: bool,
    read: ReadSetting<T>,
    show: ShowSetting<T>,
    rule: Option<SettingRule<T>>,
    /// The settings of a group.
    members: Option<fn() -> Vec<SettingInfo>>,
}

/// A setting with a default. `name` is the placeholder for its value in the help.
pub fn value<T: ConfigValue + Serialize>(name: &'static str, default: T) -> Setting<T> {
    custom(name, default, ConfigSection::merged, |value| Some(Value::try_from(value))).syntax::<T>()
}

/// A setting without a default.
pub fn optional<T: ConfigValue + Serialize>(name: &'static str) -> Setting<Option<T>> {
    let show = |value: &Option<T>| value.as_ref().map(Value::try_from);
    custom(name, None, |section, key| Some(Some(section.merged(key)?)), show).syntax::<T>()
}

/// An array in the file, and a repeatable flag that replaces it.
pub fn list<T: ConfigValue + Serialize>(name: &'static str) -> Setting<Vec<T>> {
    let read: ReadSetting<Vec<T>> =
        |section, key| Some(section.merged_list(key)).filter(|items| !items.is_empty());
    let show = |items: &Vec<T>| Some(Value::try_from(items));
    custom(name, Vec::new(), read, show).syntax::<T>().repeatable(true)
}

/// A [`Duration`] or [`ConfigDuration`] with a default.
pub fn duration<T>(default: impl Into<ConfigDuration>) -> Setting<T>
where
    T: Copy + From<ConfigDuration> + Into<ConfigDuration>,
{
    let read: ReadSetting<T> = |section, key| section.merged::<ConfigDuration>(key).map(T::from);
    let show = |time: &T| Some(Value::try_from::<ConfigDuration>((*time).into()));
    custom("DURATION", T::from(default.into()), read, show).syntax::<ConfigDuration>()
}

/// An optional path, whose flag need not be UTF-8.
pub fn path(name: &'static str) -> Setting<Option<PathBuf>> {
    optional(name).read_with(|section, key| {
        let written = section.optional(key);
        section.raw_flags(key).pop().map(PathBuf::from).or(written).map(Some)
    })
}

/// An optional text that is never displayed.
pub fn secret(name: &'static str) -> Setting<Option<Secret<String>>> {
    let mut setting = optional(name);
    setting.info.is_secret = true;
    setting.read_with(|section, key| section.flag(key).or(section.secret(key)).map(Some))
}

/// A group of settings in a table of their own.
pub fn table<T: Settings>() -> Setting<T> {
    let read: ReadSetting<T> = |section, key| Some(T::read(&section.table(key)));
    let show = |group: &T| Some(group.effective().map(Value::Table));
    Setting { members: Some(T::describe), ..custom("", T::default(), read, show) }
}

/// A group of settings whose keys belong to the enclosing table.
pub fn inline<T: Settings>() -> Setting<T> {
    table().key("").read_with(|section, _| Some(T::read(section)))
}

/// A setting with its own conversions.
pub fn custom<T>(
    value_name: &'static str,
    default: T,
    read: ReadSetting<T>,
    show: ShowSetting<T>,
) -> Setting<T> {
    let info = SettingInfo { value_name, ..SettingInfo::default() };
    Setting { info, key: None, default, shows_default: true, read, show, rule: None, members: None }
}

/// Whole seconds, for defaults and ranges.
pub const fn secs(count: u64) -> ConfigDuration {
    ConfigDuration(Duration::from_secs(count))
}

/// Whole milliseconds, for defaults and ranges.
pub const fn millis(count: u64) -> ConfigDuration {
    ConfigDuration(Duration::from_millis(count))
}

impl<T> Setting<T> {
    /// Uses `key` instead of the field's name.
    pub fn key(mut self, key: &'static str) -> Self {
        self.key = Some(key);
        self
    }

    /// Starts a section of the help, which the following settings also belong to.
    pub fn heading(mut self, heading: &'static str) -> Self {
        self.info.heading = Some(heading);
        self
    }

    /// Lists the flag in the short help.
    pub fn basic(mut self) -> Self {
        self.info.is_basic = true;
        self
    }

    /// Reads the environment variable `name` if the flag is absent.
    pub fn env(mut self, name: &'static str) -> Self {
        self.info.env = Some(name);
        self
    }

    /// Sets how a pod can change the setting.
    pub fn in_pods(mut self, usage: PodUse) -> Self {
        self.info.in_pods = usage;
        self
    }

    /// Sets whether the flag may be given several times.
    pub fn repeatable(mut self, is_repeatable: bool) -> Self {
        self.info.is_repeatable = is_repeatable;
        self
    }

    /// Rejects the flag together with that of `key`.
    pub fn conflicts_with(mut self, key: &'static str) -> Self {
        self.info.conflicts_with = Some(key);
        self
    }

    /// Rejects a configuration without this setting, and explains it as `meaning`.
    pub fn required(mut self, meaning: &'static str) -> Self {
        self.info.required = Some(meaning);
        self
    }

    /// Omits the setting from `--check` while it has its default.
    pub fn omit_default(mut self) -> Self {
        self.shows_default = false;
        self
    }

    /// Replaces how flags and file are read.
    pub fn read_with(mut self, read: ReadSetting<T>) -> Self {
        self.read = read;
        self
    }

    /// Replaces how `--check` prints the value.
    pub fn show_with(mut self, show: ShowSetting<T>) -> Self {
        self.show = show;
        self
    }

    /// Rejects a value unless it `is_valid`. The error says what is `expected`.
    pub fn rule(mut self, expected: &str, is_valid: impl Fn(&T) -> bool + 'static) -> Self {
        self.info.expected = Some(expected.to_owned());
        self.rule = Some(Box::new(is_valid));
        self
    }

    /// Rejects integers or durations below `least` or above `most`.
    pub fn range(self, least: T, most: T) -> Self
    where
        T: PartialOrd + Display + 'static,
    {
        let kind = if self.info.value_name == "DURATION" { "a duration" } else { "an integer" };
        let expected = format!("{kind} from {least} to {most}");
        self.rule(&expected, move |value| (&least..=&most).contains(&value))
    }

    fn syntax<V: ConfigValue>(mut self) -> Self {
        self.info.check_syntax =
            Some(|text| text.parse::<V>().map(drop).map_err(|error| error.to_string().into()));
        self
    }
}

/// What [`settings!`](crate::settings) calls, with the name of the `field`.
impl<T: PartialEq> Setting<T> {
    /// The default.
    pub fn into_default(self) -> T {
        self.default
    }

    /// Reads and validates the value.
    pub fn read(self, field: &str, section: &ConfigSection) -> T {
        let key = self.key_of(field);
        let given = (self.read)(section, &key);
        if let (None, Some(meaning)) = (&given, self.info.required)
            && !section.is_rejected(&key)
        {
            let remedy = format!("pass --{key} or set it in the file: {meaning}");
            section.reject(&key, format!("required, but missing: {remedy}"));
        }
        let value = given.unwrap_or(self.default);
        if let (Some(is_valid), Some(expected)) = (self.rule, self.info.expected)
            && !is_valid(&value)
        {
            section.reject(&key, format!("expected {expected}"));
        }
        value
    }

    /// Adds `value` to `table`. Fails if TOML cannot express it.
    pub fn show(self, field: &str, value: &T, table: &mut Table) -> Result<(), ser::Error> {
        let key = self.key_of(field);
        let shown =
            if self.shows_default || *value != self.default { (self.show)(value) } else { None };
        match shown.transpose()? {
            Some(Value::Table(members)) if key.is_empty() => table.extend(members),
            shown => table.extend(shown.map(|value| (key, value))),
        }
        Ok(())
    }

    /// Appends the description of this setting, or those of its members, to `all`.
    pub fn describe(self, field: &str, doc: &'static str, all: &mut Vec<SettingInfo>) {
        let key = self.key_of(field);
        let heading = self.info.heading.or_else(|| all.last()?.heading);
        if let Some(members) = self.members {
            let prefix = if key.is_empty() { key } else { key + "." };
            for member in members() {
                all.push(SettingInfo { key: format!("{prefix}{}", member.key), heading, ..member });
            }
            return;
        }
        let default = match (self.show)(&self.default).and_then(Result::ok) {
            None | Some(Value::Array(_)) => None,
            Some(Value::String(text)) => Some(text),
            Some(other) => Some(other.to_string()),
        };
        all.push(SettingInfo { key, doc, heading, default, ..self.info });
    }

    fn key_of(&self, field: &str) -> String {
        self.key.map_or_else(|| field.replace('_', "-"), str::to_owned)
    }
}
