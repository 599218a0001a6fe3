//! Finds installed programs, and builds those that have no package.

use super::table::tools;
use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// The directory of the scripts that the tables use.
pub(crate) const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/clients");

/// The available programs.
pub(crate) struct Tools {
    found: BTreeSet<String>,
    /// The directory of the built tools.
    pub(crate) folder: PathBuf,
}

impl Tools {
    /// Finds or builds `programs`.
    pub(crate) fn find(programs: &[&str]) -> Self {
        // Cached between runs.
        let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("tools");
        fs::create_dir_all(&folder).expect("the target folder can be written");
        let tools = tools();
        let is_there = |program: &str| {
            let tool = tools.iter().find(|tool| tool.name == program);
            let line =
                tool.map_or_else(|| format!("command -v {program}"), |tool| tool.command.clone());
            let output = Command::new("sh")
                .args(["-c", &line])
                .current_dir(&folder)
                .env("tools", &folder)
                .env("files", FILES)
                .output()
                .expect("there is a shell");
            if !output.status.success() {
                println!("{program}: {}", String::from_utf8_lossy(&output.stderr));
            }
            output.status.success()
        };
        let programs: BTreeSet<&str> = programs.iter().copied().collect();
        let found =
            programs.into_iter().filter(|program| is_there(program)).map(str::to_owned).collect();
        Self { found, folder }
    }

    pub(crate) fn has(&self, program: &str) -> bool {
        self.found.contains(program)
    }
}
