//! The `causeway` commands in README.md and the manual are valid, including those that no test can
//! run. The tests in tests/mesh run the others.

use crate::args::CausewayCli;
use clap::Parser;
use clap::error::ErrorKind;
use std::fs;
use std::path::Path;

/// The name and text of each page.
pub(super) fn pages() -> Vec<(String, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let directories = ["docs", "docs/internals", "docs/reference"];
    let entries = directories.iter().flat_map(|name| fs::read_dir(root.join(name)).unwrap());
    let files = entries.map(|entry| entry.unwrap().path());
    let pages = files.filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    let pages = pages.chain([root.join("README.md")]);
    let texts = pages.map(|path| (path.display().to_string(), fs::read_to_string(path).unwrap()));
    texts.filter(|(_, text)| !text.contains("<!-- Generated")).collect()
}

/// Splits shell text into simple commands, and those into words. Redirections and comments also
/// end a command.
fn simple_commands(script: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    for c in script.replace("\\\n", " ").chars().chain(['\n']) {
        match (quote, c) {
            (None, '\'' | '"') => quote = Some(c),
            (Some(open), _) if open == c => quote = None,
            (None, ' ' | '\n' | '|' | '&' | ';' | '<' | '>' | '#') => {
                words.extend((!word.is_empty()).then(|| std::mem::take(&mut word)));
                if c != ' ' {
                    commands.push(std::mem::take(&mut words));
                }
            }
            _ => word.push(c),
        }
    }
    commands
}

#[test]
fn commands_in_code_blocks_parse() {
    let mut parsed = 0;
    for (page, text) in pages() {
        let blocks = text.split("```").filter_map(|block| block.strip_prefix("console\n"));
        for words in blocks.flat_map(simple_commands) {
            let words = words.strip_prefix(&["$".to_owned()]).unwrap_or(&words);
            let wrapper = match words.first().map(String::as_str) {
                Some("causeway") => 0,
                Some("setpriv") => words.iter().position(|word| word == "causeway").unwrap(),
                _ => continue,
            };
            if let Err(error) = CausewayCli::try_parse_from(&words[wrapper..]) {
                // Only the shell knows the value of a substitution.
                let substitutes = words.iter().any(|word| word.contains('$'));
                let is_unknown_value = substitutes && error.kind() == ErrorKind::ValueValidation;
                assert!(is_unknown_value, "{page}: {words:?}: {error}");
            }
            parsed += 1;
        }
    }
    assert!(parsed >= 90, "only {parsed} commands were found");
}

/// Commands within sentences may omit arguments or use placeholders.
#[test]
fn commands_in_sentences_exist() {
    for (page, text) in pages() {
        let prose: String = text.split("```").step_by(2).collect();
        let spans = prose.split('`').skip(1).step_by(2);
        for span in spans.filter(|span| span.starts_with("causeway ")) {
            let kind = CausewayCli::try_parse_from(span.split_whitespace()).err().map(|e| e.kind());
            let is_unknown =
                matches!(kind, Some(ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand));
            assert!(!is_unknown, "{page}: {span}");
        }
    }
}
