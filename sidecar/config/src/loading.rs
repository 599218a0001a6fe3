//! Merges flags and file into a configuration.

use crate::ingress::IngressConfig;
use crate::sidecar::SidecarConfig;
use crate::validation::validate;
use causeway_runtime::config::SettingInfo;
use causeway_runtime::{ConfigErrors, ConfigReader, SettingFlags, Settings, all_addresses};
use std::net::Ipv6Addr;
use std::path::Path;

impl SidecarConfig {
    /// Loads `file`; `flags` override it.
    ///
    /// # Errors
    /// All errors in the file and the flags together.
    pub fn load(file: Option<&Path>, flags: SettingFlags) -> Result<Self, ConfigErrors> {
        read(ConfigReader::open(file)?, flags, |config| config).map(Self::for_this_host)
    }

    /// Parses the TOML `text`; `flags` override it. `path` is used in messages.
    ///
    /// # Errors
    /// All errors in the text and the flags together.
    pub fn from_toml(path: &Path, text: &str, flags: SettingFlags) -> Result<Self, ConfigErrors> {
        read(ConfigReader::parse(path, text)?, flags, |config| config).map(Self::for_this_host)
    }

    /// Makes `[::]` work on a kernel without IPv6.
    fn for_this_host(mut self) -> Self {
        if self.overlay.ip() == Ipv6Addr::UNSPECIFIED {
            self.overlay = all_addresses(self.overlay.port());
        }
        self
    }
}

impl IngressConfig {
    /// Like [`SidecarConfig::load`].
    ///
    /// # Errors
    /// All errors in the file and the flags together.
    pub fn load(file: Option<&Path>, flags: SettingFlags) -> Result<Self, ConfigErrors> {
        let config =
            read(Self::with_defaults(ConfigReader::open(file)?), flags, |config: &Self| {
                &config.sidecar
            })?;
        Ok(Self { sidecar: config.sidecar.for_this_host(), ..config })
    }
}

/// Parses and validates the TOML `text`, without opening a file or socket.
///
/// # Errors
/// All errors in the text together.
pub fn check_text(text: &str) -> Result<(), ConfigErrors> {
    read(ConfigReader::parse("", text)?.without_files(), SettingFlags::default(), |config| config)
        .map(drop)
}

/// Whether the flag of `setting` is read as if the file had its value. A malformed value of any
/// other flag is a usage error, and the key that such a flag overrides must still be well-formed.
pub fn flag_replaces_key(setting: &SettingInfo) -> bool {
    !setting.is_basic && !setting.is_repeatable
}

pub(crate) fn read<S: Settings>(
    file: ConfigReader,
    mut flags: SettingFlags,
    sidecar: fn(&S) -> &SidecarConfig,
) -> Result<S, ConfigErrors> {
    for setting in S::describe().into_iter().filter(flag_replaces_key) {
        if let Some(value) = flags.take(&setting.key) {
            file.set(&setting.key, &value.to_string_lossy());
        }
    }
    let file = file.with_flags(flags);
    let config = S::read(&file);
    validate(&file, sidecar(&config));
    file.build(Some(config))
}
