//! Pages are short, are listed in the table of contents, and have working links.

use super::page::{self, GENERATED, SUMMARY, markdown_files, root};
use std::fs;
use std::path::Path;

const MAX_LINES: usize = 149;
const MAX_COLUMNS: usize = 100;

/// The text of a file outside its code blocks.
fn prose(file: &Path) -> String {
    fs::read_to_string(file).unwrap().split("```").step_by(2).collect()
}

/// The link anchors of a file's headings, as GitHub derives them.
fn anchors(file: &Path) -> Vec<String> {
    let anchor = |heading: &str| {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
    };
    prose(file).lines().filter(|line| line.starts_with('#')).map(anchor).collect()
}

#[test]
fn pages_are_short_and_listed_in_the_summary() {
    let summary = fs::read_to_string(root().join(SUMMARY)).unwrap();
    for path in page::paths() {
        let lines = fs::read_to_string(root().join(&path)).unwrap().lines().count();
        assert!(lines <= MAX_LINES, "{path} has {lines} lines: split it");
        let link = path.strip_prefix("docs/").unwrap_or("../README.md");
        assert!(summary.contains(&format!("](../{link})")), "add {path} to {SUMMARY}");
    }
}

#[test]
fn prose_is_wrapped() {
    let generated = GENERATED.map(|path| root().join(path));
    for file in markdown_files(&root()).into_iter().filter(|file| !generated.contains(file)) {
        for line in prose(&file).lines().filter(|line| !line.starts_with('|')) {
            assert!(line.chars().count() <= MAX_COLUMNS, "{}: too wide: {line}", file.display());
        }
    }
}

#[test]
fn relative_links_resolve() {
    let mut broken = Vec::new();
    for file in markdown_files(&root()) {
        let text = prose(&file);
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { file.clone() } else { file.with_file_name(path) };
            let has_anchor =
                || anchor.is_empty() || anchors(&target).iter().any(|known| known == anchor);
            if !(target.exists() && has_anchor()) {
                broken.push(format!("{}: {link}", file.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}
