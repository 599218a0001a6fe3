//! Checks that apply to all commands: help texts, examples and flags.

mod docs;
#[path = "../../../tests/support/name_arguments.rs"]
mod name_arguments;
mod reference;

use super::*;
use name_arguments::{ARGUMENTS, Argument};
use std::collections::BTreeSet;

/// Commands whose flags are the settings of a process.
const PROCESSES: &[&str] = &["gateway", "sidecar", "ingress", "restore", "demo"];
/// The value names of arguments that do not refer to something in a mesh.
const VALUES: &[&str] = &[
    "AUDIENCE",
    "CHOICE",
    "CONFIGMAP",
    "CONTEXT",
    "DIR",
    "DOMAIN",
    "DURATION",
    "FILE",
    "FILTER",
    "FORMAT",
    "GATEWAY",
    "HEALTH",
    "HOST",
    "ID",
    "IMAGE",
    "IP",
    "KEY",
    "METHOD",
    "N",
    "NS",
    "NAME=VALUE",
    "ON|OFF",
    "ORDER",
    "ORIGIN",
    "PATH",
    "PATTERN",
    "PERCENT",
    "PORT",
    "ROLE",
    "ROOT",
    "SELECTOR",
    "SHELL",
    "SIDE",
    "STALE",
    "STATUS",
    "TIME",
    "TOKEN",
    "URL",
];

#[test]
fn columns_in_help_fit_into_a_terminal() {
    let mut found = Vec::new();
    leaves(&CausewayCli::command(), "", &mut found);
    for (path, command) in found {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        let aligned = |line: &&str| line.trim().contains("  ") && !line.contains('#');
        for line in help.lines().filter(aligned) {
            assert!(
                line.chars().count() <= 80,
                "{path}: a narrow terminal breaks this line: {line}"
            );
        }
    }
}

#[test]
fn every_argument_is_classified_as_name_or_value() {
    let mut found = Vec::new();
    leaves(&CausewayCli::command(), "", &mut found);
    found.extend(
        CausewayCli::command()
            .get_subcommands()
            .map(|sub| (format!("causeway {}", sub.get_name()), sub.clone())),
    );
    for (path, command) in found {
        let path = path.trim_start_matches("causeway ");
        if PROCESSES.contains(&path.split(' ').next().unwrap_or_default()) {
            continue;
        }
        for arg in command.get_arguments().filter(|arg| arg.get_action().takes_values()) {
            let value = arg
                .get_value_names()
                .and_then(|names| names.first())
                .map_or("", |name| name.as_str());
            let id = arg.get_id().as_str();
            let named =
                ARGUMENTS.iter().any(|(of, known, _)| [path, "*"].contains(of) && *known == id);
            assert!(
                named != VALUES.contains(&value),
                "{path} {id} ({value}) needs either a row in ARGUMENTS, which records what it \
                 names, or a value that VALUES has"
            );
        }
    }
}

#[test]
fn every_misspelled_example_uses_its_command() {
    for (of, id, takes) in ARGUMENTS {
        let Argument::Existing { misspelled, meant } = takes else { continue };
        assert!((*of == "*" || misspelled.starts_with(of)) && !meant.is_empty(), "{of} {id}");
    }
}

/// Collects the commands without subcommands, with their full names.
fn leaves(command: &clap::Command, path: &str, found: &mut Vec<(String, clap::Command)>) {
    let path = format!("{path}{}", command.get_name());
    let below: Vec<_> = command.get_subcommands().filter(|sub| sub.get_name() != "help").collect();
    if below.is_empty() {
        found.push((path.clone(), command.clone()));
    }
    for sub in below {
        leaves(sub, &format!("{path} "), found);
    }
}

#[test]
fn the_command_line_is_consistent() {
    CausewayCli::command().debug_assert();
}

#[test]
fn every_command_has_help_and_an_example() {
    let mut found = Vec::new();
    leaves(&CausewayCli::command(), "", &mut found);
    assert!(found.len() >= 20, "{}", found.len());
    for (path, mut command) in found {
        let help = command.render_long_help().to_string();
        assert!(help.contains("Example"), "{path} has no example:\n{help}");
        assert!(help.contains(&format!("  {path}")), "{path} does not show itself:\n{help}");
        assert!(command.get_about().is_some(), "{path} does not say what it does");
        for arg in command
            .get_arguments()
            .filter(|arg| arg.get_id() != "help" && arg.get_id() != "version")
        {
            assert!(arg.get_help().is_some(), "{path} {} has no help", arg.get_id());
        }
    }
}

/// Every user on a machine can see the command lines of its processes.
#[test]
fn no_example_shows_a_token_on_a_command_line() {
    let mut found = vec![("causeway".to_owned(), CausewayCli::command())];
    leaves(&CausewayCli::command(), "", &mut found);
    let help = found.into_iter().map(|(path, mut of)| {
        let text = of.render_long_help().to_string();
        (path, text)
    });
    let secret = ["--token \"$(", "--join \"$(", "\"$(causeway link invite", "cwj1_", "cwl1_"];
    for (from, text) in help.chain(docs::pages()) {
        for part in secret {
            assert!(!text.contains(part), "{from} has {part}");
        }
    }
}

/// An example that is broken across lines cannot be copied.
#[test]
fn every_example_fits_a_terminal() {
    let mut found = Vec::new();
    leaves(&CausewayCli::command(), "", &mut found);
    found.push(("causeway".to_owned(), CausewayCli::command()));
    for (path, command) in found {
        let after = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        for line in after.lines().filter(|line| line.starts_with("  causeway")) {
            // The explanation after the gap may wrap.
            let example = line.trim_start().split("  ").next().unwrap_or_default();
            assert!(example.len() <= 78, "{path}: {} columns: {line}", example.len());
        }
    }
}

#[test]
fn invalid_arguments_are_rejected_with_the_expected_format() {
    let refused = |line: &str| match CausewayCli::try_parse_from(line.split(' ')) {
        Ok(_) => panic!("{line} was taken"),
        Err(error) => (error.exit_code(), error.to_string()),
    };
    for (line, part) in [
        ("causeway export Payments", "SERVICE.NAMESPACE"),
        ("causeway token create --service a.b:0", "PORT"),
        ("causeway token create --ttl 15", "unit"),
        ("causeway services --limit 0", "from 1 to 1000"),
        ("causeway link show IAD", "DNS label"),
        ("causeway services -o xml", "table, json, yaml"),
        ("causeway status --admin https://h:1", "--credential"),
        ("causeway status --context a --credential f", "cannot be used with"),
        ("causeway token revoke nonsense", "16 hexadecimal digits"),
    ] {
        let (code, text) = refused(line);
        assert_eq!(code, 2, "{line}");
        assert!(text.contains(part), "{line}: {part} is not in {text}");
    }
}

/// clap wraps footers to the width of the terminal. A manual line break would leave a short line in
/// mid-sentence, and a wrapped example could not be copied.
#[test]
fn help_footers_wrap_only_between_words_of_a_paragraph() {
    let mut commands = vec![CausewayCli::command()];
    while let Some(command) = commands.pop() {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        let lines: Vec<&str> = help.lines().chain([""]).collect();
        for pair in lines.windows(2) {
            let line = pair[0];
            let next = pair[1];
            if line.starts_with(' ') {
                assert!(line.len() <= 80, "{}: wider than 80 columns: {line}", command.get_name());
            } else {
                let ends = line.is_empty() || next.is_empty() || line.ends_with(':');
                assert!(ends, "{}: line break in a paragraph after: {line}", command.get_name());
            }
        }
        commands.extend(command.get_subcommands().cloned());
    }
}

/// The flags of a process that are also keys in its configuration file.
fn setting_flags(process: &str) -> BTreeSet<String> {
    let root = CausewayCli::command();
    let flags =
        root.find_subcommand(process).unwrap().get_arguments().filter_map(clap::Arg::get_long);
    flags
        .filter(|flag| !["config", "config-text", "check", "detach", "no-handover"].contains(flag))
        .map(str::to_owned)
        .collect()
}

/// An example file with its commented-out settings enabled.
fn all_settings(example: &str) -> String {
    let is_setting = |line: &&str| {
        line.split_once(" = ").is_some_and(|(key, _)| !key.contains(' '))
            && line.parse::<toml::Table>().is_ok()
    };
    let lines =
        example.lines().map(|line| line.strip_prefix("# ").filter(is_setting).unwrap_or(line));
    lines.collect::<Vec<_>>().join("\n")
}

/// The keys in `text`. `flag` maps a table and a key in it to the name of the flag.
fn keys(text: &str, flag: fn(&str, &str) -> String) -> BTreeSet<String> {
    let flags = |(name, value): (String, toml::Value)| match value {
        toml::Value::Table(table) => table.keys().map(|key| flag(&name, key)).collect(),
        _ => vec![name],
    };
    text.parse::<toml::Table>().unwrap().into_iter().flat_map(flags).collect()
}

#[test]
fn gateway_flags_file_keys_and_the_example_agree() {
    let example = all_settings(include_str!("../../../../deploy/examples/gateway.toml"));
    assert_eq!(keys(&example, |_, key| key.to_owned()), setting_flags("gateway"));
    let has_unknown_key = |text: &str| {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        let loaded = causeway_gateway::config::load(Some(file.path()), Default::default());
        loaded.is_err_and(|errors| errors.to_string().contains("unknown key"))
    };
    assert!(has_unknown_key(&format!("bogus = 1\n{example}")));
    assert!(!has_unknown_key(&example));
}

#[test]
fn sidecar_flags_file_keys_and_the_example_agree() {
    let flags = setting_flags("sidecar");
    let settings = <causeway_sidecar::SidecarConfig as causeway_runtime::Settings>::describe();
    assert_eq!(flags, settings.into_iter().map(|setting| setting.key).collect());
    let example = all_settings(include_str!("../../../../deploy/examples/sidecar.toml"));
    let keys = keys(&example, |table, key| format!("{table}.{key}"));
    assert_eq!(keys.difference(&flags).next(), None);
}
