//! Reports tests that this machine cannot run.

use std::fs::OpenOptions;
use std::io::Write;

/// Reports that the test `name` was skipped, and `why`. The line goes to standard error, bypassing
/// the test runner's capture, and to the file in `CAUSEWAY_SKIPPED` for a summary.
pub fn skip(name: &str, why: &str) {
    let line = format!("SKIPPED {name}: {why}\n");
    std::io::stderr().lock().write_all(line.as_bytes()).expect("standard error takes a line");
    if let Some(path) = std::env::var_os("CAUSEWAY_SKIPPED").filter(|path| !path.is_empty()) {
        let file = OpenOptions::new().append(true).create(true).open(&path);
        file.and_then(|mut file| file.write_all(line.as_bytes()))
            .expect("the file of $CAUSEWAY_SKIPPED takes a line");
    }
}
