//! Every command, flag, key, field, metric and exit code of the previous release still exists.
//!
//! [`collect`] describes the interface of a binary, one item per line. `interface/previous.txt` is
//! its output for the latest release, and includes that of the earlier ones.
//! `CAUSEWAY_RECORD_INTERFACE=1` rewrites that file.

mod offline;
mod running;

use super::Releases;
use crate::admin::has_curl;
use causeway_test_mesh::{Mesh, skip};
use std::collections::BTreeSet;
use std::fs;

const RECORDED: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/mesh/compatibility/interface/previous.txt");

/// The items of an interface, such as `flag causeway link set --stale`.
type Interface = BTreeSet<String>;

fn collect(mesh: &Mesh) -> Interface {
    let mut interface = Interface::new();
    offline::collect(mesh, &mut interface);
    running::collect(mesh, &mut interface);
    interface
}

fn recorded() -> Interface {
    fs::read_to_string(RECORDED).unwrap().lines().map(str::to_owned).collect()
}

#[track_caller]
fn assert_includes(interface: &Interface, expected: &Interface, problem: &str) {
    let missing: Vec<&str> = expected.difference(interface).map(String::as_str).collect();
    assert!(missing.is_empty(), "{problem}:\n{}", missing.join("\n"));
}

#[test]
fn nothing_of_the_previous_release_was_removed() {
    if !has_curl() {
        return skip("compatibility::nothing_of_the_previous_release_was_removed", "no curl");
    }
    assert_includes(&collect(&Mesh::new("interface")), &recorded(), "removed or renamed");
}

#[test]
fn the_recorded_interface_is_that_of_the_previous_release() {
    let name = "the_recorded_interface_is_that_of_the_previous_release";
    let Some(Releases { old, .. }) = Releases::find(name) else { return };
    let actual = collect(&old.mesh);
    if std::env::var_os("CAUSEWAY_RECORD_INTERFACE").is_some() {
        let lines: Vec<&str> = actual.iter().map(String::as_str).collect();
        fs::write(RECORDED, lines.join("\n") + "\n").unwrap();
    }
    assert_includes(&recorded(), &actual, "not recorded");
    if !old.is_0_1() {
        assert_includes(&actual, &recorded(), "recorded, but not in the previous release");
    }
}
