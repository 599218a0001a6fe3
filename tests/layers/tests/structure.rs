//! Checks the sources of this workspace for import cycles, long lines, unclear signatures and lost
//! log targets.

use causeway_test_layers::{
    CRATES, FieldEncoding, LogFields, ModuleTree, Workspace, add_log_fields, field_layouts,
    import_cycles, parse, unclear_signatures,
};
use std::collections::BTreeSet;
use std::fs;
use std::io::{Write, stderr};
use std::path::{Path, PathBuf};
use std::process::Command;

const MAX_COLUMNS: usize = 100;
/// Files whose lines cannot be wrapped, each given by a part of its path.
const WIDTH_EXEMPTIONS: &[&str] = &[
    // Generated.
    "Cargo.lock",
    "dashboard/dist/",
    "dashboard/package-lock.json",
    "deploy/helm/causeway/definitions.yaml",
    "deploy/kubernetes/install.yaml",
    "docs/conformance/",
    "docs/reference/admin-api.md",
    "docs/reference/chart-values.md",
    "docs/reference/cli.md",
    "docs/reference/configuration.md",
    "docs/reference/documents.md",
    "docs/reference/openapi.json",
    // Expected output.
    "/golden/",
    "kubernetes/istio/examples/expected/",
    "tests/layers/log-targets.txt",
    // JSON cannot wrap a query.
    "deploy/grafana/",
    // Tables with one row per line.
    "tests/oci/mistakes",
    "tests/programs/clients/pairs.txt",
    "tests/programs/clients/servers.txt",
    "tests/programs/clients/tools.txt",
];
const MAX_FILE_LINES: usize = 800;

fn root() -> PathBuf {
    let manifest = std::env::var_os("CARGO_MANIFEST_DIR");
    let manifest = manifest.map_or_else(|| env!("CARGO_MANIFEST_DIR").into(), PathBuf::from);
    manifest.ancestors().nth(2).unwrap_or(&manifest).to_owned()
}

fn relative(file: &Path) -> String {
    file.strip_prefix(root()).unwrap_or(file).display().to_string()
}

/// The module trees of all production crates, each with its package name.
#[cfg(test)]
fn production() -> Vec<(String, ModuleTree)> {
    let mut trees = Vec::new();
    for member in Workspace::read(&root()).unwrap().members {
        if !member.folder.starts_with("tests/") {
            let of_crate = ModuleTree::of_crate(&root().join(&member.folder)).unwrap();
            trees.extend(of_crate.into_iter().map(|tree| (member.package.clone(), tree)));
        }
    }
    assert!(trees.len() >= CRATES.len(), "the sources were not read");
    trees
}

/// All Rust sources below `directory`, tests included.
#[cfg(test)]
fn all_sources(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy();
        if path.is_dir() && name != "target" && !name.starts_with('.') {
            files.extend(all_sources(&path));
        } else if name.ends_with(".rs") {
            files.push(path);
        }
    }
    files.sort();
    files
}

/// The regular files that Git tracks, relative to the root. Without Git, the Rust sources.
#[cfg(test)]
fn tracked_files() -> BTreeSet<String> {
    let output = Command::new("git").args(["ls-files", "-z"]).current_dir(root()).output();
    let Some(output) = output.ok().filter(|output| output.status.success()) else {
        writeln!(stderr(), "SKIPPED: not a Git checkout, so only Rust files are checked").unwrap();
        return all_sources(&root()).iter().map(|file| relative(file)).collect();
    };
    let is_regular = |file: &&str| root().join(file).symlink_metadata().is_ok_and(|m| m.is_file());
    let names = String::from_utf8(output.stdout).unwrap();
    names.split_terminator('\0').filter(is_regular).map(str::to_owned).collect()
}

/// Markdown table rows and lines with only a URL cannot be wrapped, so they may be wider.
fn is_too_wide(file: &str, line: &str) -> bool {
    let is_table_row = file.ends_with(".md") && line.trim_start().starts_with('|');
    let text = line.trim_start_matches([' ', '#', '/']);
    let is_url = text.starts_with("https://") && !text.contains(' ');
    line.chars().count() > MAX_COLUMNS && !is_table_row && !is_url
}

#[track_caller]
fn assert_none(found: &[String], remedy: &str) {
    assert!(found.is_empty(), "{remedy}:\n{}\n", found.join("\n"));
}

#[test]
fn modules_have_no_import_cycles() {
    let mut found = Vec::new();
    for (package, tree) in production() {
        found.extend(import_cycles(&tree).iter().map(|cycle| format!("{package}: {cycle}")));
    }
    assert_none(&found, "move the shared items into a module that imports neither side");
}

#[test]
fn lines_and_files_are_short() {
    let mut found = Vec::new();
    let mut files = tracked_files();
    assert!(files.contains("README.md"), "Git does not track this directory");
    files.extend(all_sources(&root()).iter().map(|file| relative(file)));
    files.retain(|file| !WIDTH_EXEMPTIONS.iter().any(|part| file.contains(part)));
    for file in files {
        let bytes = fs::read(root().join(&file)).unwrap();
        // Binary files have no lines.
        let Ok(text) = String::from_utf8(bytes) else { continue };
        let wide = (1..).zip(text.lines()).filter(|(_, line)| is_too_wide(&file, line));
        found.extend(wide.map(|(number, _)| format!("{file}:{number}: too wide")));
        if file.ends_with(".rs") && text.lines().count() > MAX_FILE_LINES {
            found.push(format!("{file}: more than {MAX_FILE_LINES} lines"));
        }
    }
    assert_none(&found, "wrap lines at 100 columns and split long files");
}

#[test]
fn no_function_takes_long_tuples_or_several_bools() {
    let mut found = Vec::new();
    for file in all_sources(&root()) {
        let unclear = unclear_signatures(&parse(&file).unwrap());
        found.extend(unclear.iter().map(|text| format!("{}: {text}", relative(&file))));
    }
    assert_none(&found, "use a struct with named fields, or an enum");
}

/// `log-targets.txt` has one line for each target: its name, then its fields.
#[test]
fn log_targets_and_fields_are_stable() {
    let mut emitted = LogFields::new();
    for (package, tree) in production() {
        add_log_fields(&mut emitted, &package, &tree);
    }
    let line = |(target, fields): (String, BTreeSet<String>)| {
        fields.iter().fold(target, |line, field| format!("{line} {field}"))
    };
    let emitted: BTreeSet<String> = emitted.into_iter().map(line).collect();
    let listed = fs::read_to_string(root().join("tests/layers/log-targets.txt")).unwrap();
    let listed: BTreeSet<String> = listed.lines().map(str::to_owned).collect();
    let lost = listed.difference(&emitted).map(|line| format!("- {line}"));
    let added = emitted.difference(&listed).map(|line| format!("+ {line}"));
    assert_none(
        &lost.chain(added).collect::<Vec<_>>(),
        "log filters and queries depend on these names. Keep the target of moved code in \
         runtime/src/logs/target-aliases.txt, and add new names to tests/layers/log-targets.txt",
    );
}

/// The fields that format `version` has, of all types that releases exchange or store.
#[cfg(test)]
fn serialized_fields(version: u16) -> BTreeSet<String> {
    let crates =
        ["proto/model", "proto/wire", "registry/catalog", "registry/presence", "registry/store"];
    let trees =
        crates.iter().flat_map(|folder| ModuleTree::of_crate(&root().join(folder)).unwrap());
    let mut lines = BTreeSet::new();
    for module in trees.flat_map(|tree| tree.0.into_values()) {
        let is_route = relative(&module.file).starts_with("proto/model/src/route");
        for item in &module.items {
            // StoredPolicy and StoredEgressPolicy are the binary forms of the first two
            let json_types = ["AccessPolicyFields", "EgressPolicy", "RouteEntry", "BackendEntry"];
            let is_json = match item {
                syn::Item::Struct(found) if json_types.iter().any(|name| found.ident == name) => {
                    true
                }
                _ => is_route,
            };
            let encoding = if is_json { FieldEncoding::Json } else { FieldEncoding::Bincode };
            lines.extend(field_layouts(item, encoding, version));
        }
    }
    lines
}

/// `UPDATE_GOLDEN` does not rewrite the list, because that would hide a missing marker.
#[test]
fn fields_added_since_the_last_release_are_marked() {
    let file = root().join("tests/layers/golden/released-fields.txt");
    if let Ok(version) = std::env::var("FREEZE_FORMAT") {
        let lines = Vec::from_iter(serialized_fields(version.parse().unwrap()));
        fs::write(&file, format!("version {version}\n{}\n", lines.join("\n"))).unwrap();
    }
    let released = fs::read_to_string(file).unwrap();
    let (version, released) = released.strip_prefix("version ").unwrap().split_once('\n').unwrap();
    let version: u16 = version.parse().unwrap();
    assert!(released.contains("\nCatalog: revision"), "the list is incomplete");
    let current = serialized_fields(version);
    let changed: Vec<&str> = released.lines().filter(|line| !current.contains(*line)).collect();
    assert!(
        changed.is_empty(),
        "these released types have changed:\n{}\nMark each new field with Since::<{}>: see \
         \"Adding a field\" in CONTRIBUTING.md",
        changed.join("\n"),
        version + 1
    );
}
