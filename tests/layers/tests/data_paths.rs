//! Checks that the Rust files named in ARCHITECTURE.md's tables exist.

use std::fs;
use std::path::Path;

/// Expands `{a,b}`.
fn expand(pattern: &str) -> Vec<String> {
    match pattern.split(['{', '}']).collect::<Vec<_>>()[..] {
        [start, names, end] => names.split(',').map(|name| [start, name, end].concat()).collect(),
        _ => vec![pattern.to_owned()],
    }
}

#[test]
fn data_paths_name_existing_files() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let page = fs::read_to_string(root.join("ARCHITECTURE.md")).unwrap();
    let rows = page.lines().filter(|line| line.starts_with('|'));
    let quoted = rows.flat_map(|row| row.split('`').skip(1).step_by(2));
    let files: Vec<String> = quoted.filter(|text| text.ends_with(".rs")).flat_map(expand).collect();
    assert!(!files.is_empty(), "the tables were not found");
    for file in files {
        assert!(root.join(&file).is_file(), "ARCHITECTURE.md names {file}, which is missing");
    }
}
