//! Every documented command is run by a test.

use super::page::{self, Command, Page, Runner, root};
use std::collections::BTreeMap;

/// The test that runs commands without a `run by` comment.
const LOOPBACK: &str = "tests/mesh/tests/mesh/docs/loopback.rs";

/// The commands of a page that need nothing but loopback.
pub(super) fn loopback_commands(path: &str) -> Vec<Command> {
    let mut commands = Page::read(path).commands;
    commands.retain(|command| command.runner.is_none());
    commands
}

/// The commands in the blocks of a page that are marked with `name`.
pub(super) fn marked_commands(path: &str, name: &str) -> Vec<Command> {
    let mut commands = Page::read(path).commands;
    commands.retain(|command| command.runner.as_ref().is_some_and(|runner| runner.name == name));
    assert!(!commands.is_empty(), "{path} has no block {name}");
    commands
}

/// Whether `file` has a line of code that contains all of `words`.
fn has_line(file: &str, words: &[&str]) -> bool {
    let text = std::fs::read_to_string(root().join(file)).expect(file);
    let is_comment = |line: &&str| ["#", "//"].iter().any(|mark| line.trim().starts_with(mark));
    text.lines().filter(|line| !is_comment(line)).any(|line| {
        let found: Vec<&str> = line.split([' ', '"', ')']).collect();
        words.iter().all(|word| found.contains(word))
    })
}

/// The page from which `runner` reads a block of `path`. A cluster is only installed once, so the
/// README's Kubernetes commands must be identical to those of the tutorial.
fn source_page<'a>(path: &'a str, runner: &Runner) -> &'a str {
    if path != "README.md" || runner.file != "tests/kubernetes/run" {
        return path;
    }
    let tutorial = match runner.name.as_str() {
        "install" => "docs/kubernetes.md",
        _ => "docs/connect-clusters.md",
    };
    let [copy, original] = [path, tutorial].map(|page| {
        marked_commands(page, &runner.name)
            .into_iter()
            .map(|command| command.text)
            .collect::<Vec<_>>()
    });
    assert_eq!(copy, original, "{path} differs from {tutorial}");
    tutorial
}

#[test]
fn every_command_is_run() {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for path in page::paths() {
        for command in Page::read(&path).commands {
            let runner = if let Some(runner) = &command.runner {
                let page = source_page(&path, runner);
                let reads_block = has_line(&runner.file, &[page, &runner.name]);
                assert!(reads_block, "{} does not read {path} {}", runner.file, runner.name);
                &runner.file
            } else {
                assert!(has_line(LOOPBACK, &[&path]), "add a test for {path} to {LOOPBACK}");
                LOOPBACK
            };
            *counts.entry(runner.to_owned()).or_default() += 1;
        }
    }
    println!("commands by the test that runs them: {counts:#?}");
}

/// Shell scripts get their commands from `tests/doc-commands`, which has its own parser.
#[test]
fn scripts_receive_the_same_commands() {
    for path in page::paths() {
        let runners = Page::read(&path).commands.into_iter().filter_map(|command| command.runner);
        for runner in runners.filter(|runner| !runner.file.contains(".rs")) {
            let mut script = std::process::Command::new(root().join("tests/doc-commands"));
            let printed = script.args([&path, &runner.name]).output().unwrap().stdout;
            let commands = marked_commands(&path, &runner.name);
            let expected: String =
                commands.iter().flat_map(|command| [&command.text, "\n"]).collect();
            assert_eq!(String::from_utf8(printed).unwrap(), expected, "{path} {}", runner.name);
        }
    }
}
