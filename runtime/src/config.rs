//! Configuration from TOML files and flags, with all errors reported in one run.
//!
//! Unknown keys are rejected with a suggestion, each value is parsed by its own type, and flags
//! override the file. Processes declare their keys with [`settings!`](crate::settings). Other files
//! are read key by key:
//!
//! ```
//! # use causeway_runtime::config::{ConfigDuration, ConfigErrors, ConfigReader};
//! # use std::net::SocketAddr;
//! struct Config { listen: SocketAddr, idle: ConfigDuration, streams: u32 }
//!
//! fn read(path: &str, text: &str) -> Result<Config, ConfigErrors> {
//!     let file = ConfigReader::parse(path, text)?;
//!     let listen = file.required("listen");
//!     let idle = file.or("idle", ConfigDuration::from_secs(10));
//!     let limits = file.table("limits");
//!     let streams = limits.or("streams", 100);
//!     if streams == 0 {
//!         limits.reject("streams", "must be at least 1");
//!     }
//!     file.build(listen.map(|listen| Config { listen, idle, streams }))
//! }
//! # let text = "listen = 'here'
//! # [limits]
//! # streem = 5";
//! # let failed = read("gw.toml", text).err().unwrap();
//! # assert_eq!(failed.errors.len(), 2);
//! ```

mod duration;
mod errors;
mod flags;
mod macros;
mod reader;
mod secret;
mod section;
pub mod setting;
mod setting_info;
mod settings;
mod tree;
mod type_hints;

#[cfg(test)]
mod tests;

pub use duration::ConfigDuration;
pub use errors::{ConfigError, ConfigErrors};
pub use flags::SettingFlags;
pub use reader::{ConfigReader, MAX_FILE_SIZE};
pub use secret::{Secret, SecretError, mask_tokens};
pub use section::{ConfigSection, ConfigValue};
pub use setting_info::{PodUse, SettingInfo};
pub use settings::{EffectiveConfig, Settings};
