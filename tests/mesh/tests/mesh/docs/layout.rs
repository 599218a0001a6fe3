//! Pages are short, are listed in the README, and have working links.

use super::page::{self, root};
use std::fs;
use std::path::{Path, PathBuf};

const MAX_LINES: usize = 149;
const MAX_COLUMNS: usize = 100;

/// All Markdown files below `directory`, except for build output and hidden directories.
fn markdown_files(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let path = entry.path();
        let name = entry.file_name().into_string().unwrap();
        let is_skipped = ["target", "node_modules"].contains(&&*name) || name.starts_with('.');
        if entry.file_type().unwrap().is_dir() && !is_skipped {
            files.extend(markdown_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "md") {
            files.push(path);
        }
    }
    files
}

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
fn pages_are_short_and_listed_in_the_readme() {
    let readme = fs::read_to_string(root().join("README.md")).unwrap();
    for path in page::paths() {
        let lines = fs::read_to_string(root().join(&path)).unwrap().lines().count();
        assert!(lines <= MAX_LINES, "{path} has {lines} lines: split it");
        let is_listed = path == "README.md" || readme.contains(&format!("]({path})"));
        assert!(is_listed, "add {path} to the table in README.md");
    }
}

#[test]
fn prose_is_wrapped() {
    let generated = root().join("docs/reference");
    for file in markdown_files(&root()).into_iter().filter(|file| !file.starts_with(&generated)) {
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
