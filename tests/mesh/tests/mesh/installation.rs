//! The steps of deploy/README.md on a host that has nothing of Causeway, in a mount namespace with
//! an `/etc` of its own. It needs root and the programs of systemd.

use causeway_test_mesh::{Mesh, skip};
use std::path::Path;
use std::process::Command;

const README: &str = include_str!("../../../../deploy/README.md");
/// Steps that change more than `/etc`, or that only a running systemd takes.
const ELSEWHERE: [&str; 5] = ["deploy/build", "sysctl ", "systemctl ", "causeway ", "$EDITOR"];
/// An `/etc` as a fresh host has it: with users and groups, and no folder for those of services.
const FRESH: &str = "mkdir -p \"$0\"; cp /etc/passwd /etc/group \"$0\"; mount --bind \"$0\" /etc\n";

/// The first block of commands after `heading`.
fn steps(heading: &str) -> String {
    let chapter = README.split(heading).nth(1).expect("the chapter is there");
    let block = chapter.split("```\n").nth(1).expect("the chapter has commands");
    let is_here = |line: &&str| {
        !line.contains("/usr/bin/") && !ELSEWHERE.iter().any(|word| line.starts_with(word))
    };
    let here = block.lines().filter(is_here);
    here.map(|line| format!("{line}\n")).collect()
}

#[test]
fn a_fresh_host_takes_the_steps_as_they_are_written() {
    const NAME: &str = "installation::a_fresh_host_takes_the_steps_as_they_are_written";
    let mesh = Mesh::new("installation");
    let token = mesh.path("token").display().to_string();
    std::fs::write(&token, "cwj1_example").unwrap();
    let shell = |script: &str| {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let mut unshare = Command::new("unshare");
        unshare.args(["-m", "sh", "-ec", script]).arg(mesh.path("etc")).current_dir(root).output()
    };
    let possible = shell(&format!("{FRESH}command -v systemd-sysusers systemd-tmpfiles"));
    if !possible.is_ok_and(|output| output.status.success()) {
        return skip(NAME, "it needs root, unshare, systemd-sysusers and systemd-tmpfiles");
    }
    let written = ["## Installing", "### A gateway", "### A sidecar"].map(steps).concat();
    assert!(written.lines().count() >= 9, "{written}");
    let shown = "stat -c '%a %U %G %n' /etc/causeway/*";
    let output =
        shell(&format!("{FRESH}{}{shown}", written.replace("TOKEN-FILE", &token))).unwrap();
    let (said, errors) =
        (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap());
    assert!(output.status.success(), "{written}{errors}");
    assert_eq!(
        said.lines().collect::<Vec<_>>(),
        [
            "640 root causeway /etc/causeway/gateway.toml",
            "640 root causeway-sidecar /etc/causeway/sidecar-web.token",
            "640 root causeway-sidecar /etc/causeway/sidecar-web.toml",
        ]
    );
}
