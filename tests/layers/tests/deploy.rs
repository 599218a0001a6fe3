//! The files under `deploy/`: the examples are TOML, and the units are hardened.

use causeway_test_layers::Unit;
use std::fs;
use std::io::{Write, stderr};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

const UNITS: [&str; 3] =
    ["causeway-gateway.service", "causeway-sidecar@.service", "causeway-ingress@.service"];

/// The highest score of `systemd-analyze security`, from 0 (locked down) to 100 (unconfined).
const MAX_EXPOSURE: u32 = 15;

/// The settings that every unit must have.
const HARDENING: &[(&str, &str)] = &[
    ("LockPersonality", "yes"),
    ("MemoryDenyWriteExecute", "yes"),
    ("NoNewPrivileges", "yes"),
    ("PrivateDevices", "yes"),
    ("PrivateTmp", "yes"),
    ("ProtectClock", "yes"),
    ("ProtectControlGroups", "yes"),
    ("ProtectHome", "yes"),
    ("ProtectHostname", "yes"),
    ("ProtectKernelLogs", "yes"),
    ("ProtectKernelModules", "yes"),
    ("ProtectKernelTunables", "yes"),
    ("ProtectProc", "invisible"),
    ("ProtectSystem", "strict"),
    ("RemoveIPC", "yes"),
    ("RestrictNamespaces", "yes"),
    ("RestrictRealtime", "yes"),
    ("RestrictSUIDSGID", "yes"),
    ("SystemCallArchitectures", "native"),
    ("UMask", "0077"),
    ("Restart", "on-failure"),
];

fn deploy() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy")
}

fn read(path: &str) -> std::io::Result<String> {
    fs::read_to_string(deploy().join(path))
}

#[test]
fn every_example_is_toml() {
    let mut names = Vec::new();
    for entry in fs::read_dir(deploy().join("examples")).unwrap() {
        let path = entry.unwrap().path();
        // documents of `causeway apply` are read by the command's own tests
        if path.extension().is_some_and(|extension| extension == "yaml") {
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        let table = text
            .parse::<toml::Table>()
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        assert!(!table.is_empty(), "{} is empty", path.display());
        names.push(path.file_name().unwrap().to_string_lossy().into_owned());
    }
    assert!(
        ["gateway.toml", "sidecar.toml"].iter().all(|name| names.iter().any(|n| n == name)),
        "{names:?}"
    );
}

#[test]
fn units_are_hardened() {
    for name in UNITS {
        let unit = Unit::parse(&read(&format!("systemd/{name}")).unwrap()).unwrap();
        for (key, value) in HARDENING {
            assert_eq!(unit.values("Service", key), [*value], "{key} of {name}");
        }
        let capability = if name.contains("ingress") { "CAP_NET_BIND_SERVICE" } else { "" };
        for key in ["CapabilityBoundingSet", "AmbientCapabilities"] {
            assert_eq!(unit.values("Service", key), [capability], "{key} of {name}");
        }
        let netlink = if name.contains("sidecar") { " AF_NETLINK" } else { "" };
        let families = unit.values("Service", "RestrictAddressFamilies");
        assert_eq!(families, [format!("AF_INET AF_INET6 AF_UNIX{netlink}")], "{name}");
        let calls = unit.values("Service", "SystemCallFilter");
        assert_eq!(calls.first().map(String::as_str), Some("@system-service"), "{name}");
        for key in
            ["StateDirectory", "RuntimeDirectory", "LimitNOFILE", "TimeoutStopSec", "ExecStart"]
        {
            assert_eq!(unit.values("Service", key).len(), 1, "{key} of {name}");
        }
    }
}

/// Static users and groups are made by sysusers, and nothing runs as root.
#[test]
fn users_and_groups_exist_and_are_not_root() {
    let made = made();
    for name in UNITS {
        let unit = Unit::parse(&read(&format!("systemd/{name}")).unwrap()).unwrap();
        let user = unit.values("Service", "User");
        let group = unit.values("Service", "Group");
        assert_eq!((user.len(), group.len()), (1, 1), "{name} names its user and its group");
        let dynamic = unit.values("Service", "DynamicUser") == ["yes"];
        let static_user = if dynamic { None } else { user.first() };
        for value in group.iter().chain(static_user) {
            assert!(
                value != "root" && made.contains(value),
                "{value} of {name} is not in sysusers.d"
            );
        }
    }
}

/// systemd makes no user whose name is a group's, none with more than 31 characters, and only one
/// for units that name the same.
#[test]
fn dynamic_users_can_be_made_and_are_one_for_each_instance() {
    let made = made();
    for name in UNITS {
        let unit = Unit::parse(&read(&format!("systemd/{name}")).unwrap()).unwrap();
        if unit.values("Service", "DynamicUser") != ["yes"] {
            continue;
        }
        let user = unit.values("Service", "User").concat();
        assert_eq!(
            name.contains('@'),
            user.contains("%i"),
            "instances of {name} share the user {user}"
        );
        for instance in ["web", "sidecar", "gateway", "at-most-19-letters-"] {
            let user = user.replace("%i", instance);
            assert!(!user.is_empty() && user.len() <= 31, "{user} is too long a name");
            assert!(!made.contains(&user), "{user} is in sysusers.d, too");
        }
    }
}

/// The names in sysusers.d.
fn made() -> Vec<String> {
    let lines = read("sysusers.d/causeway.conf").unwrap_or_default();
    let lines = lines.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split_whitespace().nth(1).map(str::to_owned)).collect()
}

/// The example's drain must end before systemd kills the process.
#[test]
fn the_drain_of_the_examples_fits_into_the_stop_timeout() {
    for (name, example) in UNITS.into_iter().zip(["gateway.toml", "sidecar.toml"]) {
        let unit = Unit::parse(&read(&format!("systemd/{name}")).unwrap()).unwrap();
        let example: toml::Table = read(&format!("examples/{example}")).unwrap().parse().unwrap();
        let seconds = |text: &str| text.trim_end_matches('s').parse::<u32>().unwrap();
        let drain = seconds(example["drain"].as_str().unwrap());
        assert!(drain < seconds(&unit.values("Service", "TimeoutStopSec").concat()), "{name}");
    }
}

/// Runs `systemd-analyze ARGS UNIT`, or returns `None` if it is not installed. It requires that the
/// binary exists, so `/bin/true` replaces it.
#[cfg(test)]
fn analyze(name: &str, args: &[&str]) -> Option<Output> {
    let directory = tempfile::tempdir().unwrap();
    let text = read(&format!("systemd/{name}")).unwrap();
    assert!(text.contains("/usr/bin/causeway "), "{name} starts another binary");
    let path = directory.path().join(name.replace("@.", "@web."));
    fs::write(&path, text.replace("/usr/bin/causeway ", "/bin/true ")).unwrap();
    let output = Command::new("systemd-analyze").args(args).arg(&path).output().ok();
    if output.is_none() {
        writeln!(stderr(), "SKIPPED {name}: systemd-analyze is not installed").unwrap();
    }
    output
}

#[test]
fn systemd_verifies_the_units_without_warnings() {
    for name in UNITS {
        let Some(output) = analyze(name, &["verify", "--man=no"]) else { return };
        let warnings = String::from_utf8_lossy(&output.stderr);
        let prefix = name.split(['@', '.']).next().unwrap();
        assert!(output.status.success() && !warnings.contains(prefix), "{warnings}");
    }
}

#[test]
fn systemd_rates_the_exposure_of_the_units_as_low() {
    for name in UNITS {
        // binding ports below 1024 needs a capability in the host's user namespace
        let most = MAX_EXPOSURE + if name.contains("ingress") { 5 } else { 0 };
        let threshold = format!("--threshold={most}");
        let Some(output) = analyze(name, &["security", "--offline=yes", &threshold]) else {
            return;
        };
        let report = [output.stdout, output.stderr].concat();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&report));
    }
}
