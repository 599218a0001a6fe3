//! Sets `CAUSEWAY_RELEASE` to `VERSION+COMMIT`, or to `VERSION` if the commit is unknown.
//!
//! Only the crates of the binaries use this script, so a new commit recompiles no others. The
//! variable `CAUSEWAY_COMMIT` overrides Git.

use std::path::Path;
use std::process::Command;

/// `git archive` replaces this text with the commit: see `.gitattributes`.
const ARCHIVED_COMMIT: &str = "$Format:%H$";
/// Fixed, because Git's abbreviation differs between clones, and releases are compared as text.
const COMMIT_LEN: usize = 7;

fn main() {
    println!("cargo::rerun-if-env-changed=CAUSEWAY_COMMIT");
    let given = std::env::var("CAUSEWAY_COMMIT").ok().filter(|commit| !commit.is_empty());
    let archived = is_commit(ARCHIVED_COMMIT).then(|| ARCHIVED_COMMIT.to_owned());
    let mut release = env!("CARGO_PKG_VERSION").to_owned();
    match given.or(archived).or_else(checked_out_commit) {
        Some(commit) if is_commit(&commit) => release += &format!("+{commit:.COMMIT_LEN$}"),
        Some(commit) => println!(
            "cargo::error=invalid CAUSEWAY_COMMIT {commit:?}: use at least {COMMIT_LEN} hex digits"
        ),
        None => {}
    }
    println!("cargo::rustc-env=CAUSEWAY_RELEASE={release}");
}

fn is_commit(text: &str) -> bool {
    text.len() >= COMMIT_LEN && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Also tells Cargo to watch the files that determine the commit.
fn checked_out_commit() -> Option<String> {
    // The sources may lie inside another project's repository.
    git(&["ls-files", "--error-unmatch", ":/cli/build.rs"])?;
    for name in ["HEAD".to_owned(), git(&["rev-parse", "--symbolic-full-name", "HEAD"])?] {
        let path = git(&["rev-parse", "--git-path", &name])?;
        // A packed branch has no file until its next commit, and a missing file counts as changed.
        let watched = Path::new(&path).ancestors().find(|path| path.exists())?;
        println!("cargo::rerun-if-changed={}", watched.display());
    }
    git(&["rev-parse", "HEAD"])
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
