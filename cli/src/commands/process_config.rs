//! Prints the configuration of `causeway gateway` and `causeway sidecar`, or its errors.
//!
//! Keys, defaults and bounds belong to the crates of these processes.

use crate::error::CliError;
use causeway_runtime::ConfigErrors;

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

/// Serializes a configuration as TOML, with hyphenated keys as in the configuration file.
pub(super) fn to_toml(table: toml::Table) -> Result<String, toml::ser::Error> {
    toml::to_string(&hyphenated(table))
}

fn hyphenated(table: toml::Table) -> toml::Table {
    let rename = |(key, value): (String, toml::Value)| {
        let value = match value {
            toml::Value::Table(table) => toml::Value::Table(hyphenated(table)),
            other => other,
        };
        (key.replace('_', "-"), value)
    };
    table.into_iter().map(rename).collect()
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
        let table: toml::Table =
            "data_dir = 'd'\n[transport]\ndatagram_size = 1452".parse().unwrap();
        assert_eq!(
            to_toml(table).unwrap(),
            "data-dir = \"d\"\n\n[transport]\ndatagram-size = 1452\n"
        );
    }
}
