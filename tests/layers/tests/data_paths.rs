//! Checks the tables of data paths in ARCHITECTURE.md: their files exist, and no path gets longer.

use std::collections::BTreeSet;
use std::path::Path;

const ARCHITECTURE: &str = include_str!("../../../ARCHITECTURE.md");

/// The files in the table below `heading`, with `{a,b}` expanded.
fn files(heading: &str) -> BTreeSet<String> {
    let section = ARCHITECTURE.split("\n#").find(|section| section.starts_with(heading));
    let rows = section.unwrap_or_default().lines().filter(|line| line.starts_with('|'));
    let patterns = rows.flat_map(|row| row.split('`').skip(1).step_by(2));
    let expand = |pattern: &str| match pattern.split(['{', '}']).collect::<Vec<_>>()[..] {
        [start, names, end] => names.split(',').map(|name| [start, name, end].concat()).collect(),
        _ => vec![pattern.to_owned()],
    };
    patterns.flat_map(expand).collect()
}

#[test]
fn data_paths_name_existing_files_and_do_not_grow() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let packet = files("## A packet");
    for (name, path, limit) in [
        ("a connection with its packets", &files("## A TCP connection") | &packet, 15),
        ("a request", files("## An HTTP request"), 18),
        ("a service update", files("## A service update"), 14),
    ] {
        println!("{name} passes through {} files", path.len());
        assert!(path.len() > packet.len(), "the table for {name} was not found");
        assert!(path.len() <= limit, "{name} passes through more than {limit} files: {path:#?}");
        for file in path {
            assert!(root.join(&file).is_file(), "ARCHITECTURE.md names {file}, which is missing");
        }
    }
}
