//! Turns the settings of `causeway gateway` and `causeway sidecar` into flags, and reports errors.
//!
//! Keys, defaults and bounds belong to the crates of these processes.

#[cfg(test)]
mod reference;

use crate::error::CliError;
use causeway_runtime::config::SettingInfo;
use causeway_runtime::{ConfigErrors, SettingFlags, Settings};
use clap::{Arg, ArgAction, ArgMatches, Command};
use std::marker::PhantomData;

/// The settings of a process.
pub(super) trait ProcessSettings: Settings {
    /// Names the `flag` of `setting`, and adds what else differs between processes.
    fn complete_flag(flag: Arg, setting: &SettingInfo) -> Arg;
}

/// One flag for each setting in `S`.
#[derive(Debug)]
pub(super) struct SettingArgs<S> {
    pub(super) flags: SettingFlags,
    settings: PhantomData<S>,
}

fn flag<S: ProcessSettings>(setting: &SettingInfo) -> Arg {
    let flag = Arg::new(&setting.key)
        .value_name(setting.value_name)
        .help(setting.help())
        .help_heading(setting.heading)
        .action(if setting.is_repeatable { ArgAction::Append } else { ArgAction::Set })
        .env(setting.env)
        .hide_env_values(setting.is_secret)
        .conflicts_with_all(setting.conflicts_with);
    S::complete_flag(flag, setting)
}

impl<S: ProcessSettings> clap::Args for SettingArgs<S> {
    fn augment_args(command: Command) -> Command {
        command.args(S::describe().iter().map(flag::<S>))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<S: Settings> clap::FromArgMatches for SettingArgs<S> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = SettingFlags::default();
        for setting in S::describe() {
            for value in matches.get_raw(&setting.key).into_iter().flatten() {
                flags = flags.with(&setting.key, value);
            }
        }
        Ok(Self { flags, settings: PhantomData })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Builds an error that lists every configuration problem.
pub(super) fn config_error(command: &str, errors: &ConfigErrors) -> CliError {
    let count = errors.errors.len();
    let what = if count == 1 { "an error".to_owned() } else { format!("{count} errors") };
    let failure = CliError::new(errors.reason(), format!("the configuration has {what}"));
    // One error per line.
    failure.causes(errors.to_string().lines()).fix(format!(
        "see `causeway {command} --help` for all flags; the keys in the file have the same names"
    ))
}

/// The configuration as TOML, with secrets masked.
pub(super) fn effective(settings: &impl Settings) -> Result<String, toml::ser::Error> {
    toml::to_string(&settings.effective()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_is_reported() {
        let path = std::path::Path::new("gw.toml");
        let file = causeway_runtime::ConfigReader::parse(path, "a = 1\nb = 2").unwrap();
        let failure = config_error("gateway", &file.finish().unwrap_err());
        assert_eq!(failure.message, "the configuration has 2 errors");
        assert!(failure.causes[0].starts_with("gw.toml:1: a: "), "{failure:?}");
        assert!(failure.causes[1].starts_with("gw.toml:2: b: "), "{failure:?}");
    }

    #[test]
    fn keys_are_written_in_kebab_case() {
        let shown = effective(&causeway_sidecar::SidecarConfig::default()).unwrap();
        assert!(shown.contains("\ndatagram-size = 8900\n") && !shown.contains('_'), "{shown}");
    }
}
