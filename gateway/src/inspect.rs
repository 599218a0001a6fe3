//! Read-only checks of the data directory of a stopped or unresponsive gateway.

use causeway_api::CheckResult;
use causeway_api::check::{failed, ok, warning};
use causeway_gateway_state::disk::{DiskSpace, disk_space};
use causeway_gateway_state::node::NodeFile;
use causeway_identity::{SealKey, Svid};
use causeway_model::{GatewayRole, NodeId};
use causeway_runtime::DiskError;
use causeway_runtime::files::{read_limited, reject_symlink};
use causeway_store::{DatabaseReport, StoreError, examine};
use std::fs::{File, TryLockError};
use std::io::{ErrorKind, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::SystemTime;

/// Maximum size of the small state files.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// Remedy for an unusable file.
const RESTORE_HINT: &str = "restore it from a backup of this machine, or remove the gateway \
    (`causeway gateways remove NODE` on another one) and join with a new --data-dir and a new \
    token";

/// Checks the files in the data directory `dir`. If the gateway is stopped, also reads every
/// registry record. Blocks.
pub fn inspect(dir: &Path) -> Vec<CheckResult> {
    const NAME: &str = "data directory";
    let shown = dir.display();
    if let Err(error) = std::fs::read_dir(dir) {
        let error = DiskError::new("read", dir, error);
        return vec![failed(
            NAME,
            format!("cannot inspect {shown}"),
            error.to_string(),
            "pass the gateway's --data-dir, and run this as its user or as root",
        )];
    }
    let node = node(dir);
    let role = node.as_ref().map_or(GatewayRole::Gateway, |file| file.role);
    let mut checks =
        vec![check_process(dir), check_node(&node), check_identity(dir, node.as_ref().ok())];
    if role == GatewayRole::Gateway {
        checks.push(check_seal_key(dir));
    }
    checks.extend(check_registry(&dir.join("registry"), node.as_ref().ok().map(|file| file.node)));
    checks.push(match DiskSpace::of(dir) {
        Ok(room) => disk_space(dir, room),
        Err(error) => failed(
            "disk space",
            format!("cannot inspect {shown}"),
            error.to_string(),
            "check the host's kernel log",
        ),
    });
    checks
}

/// Checks whether a process holds the directory lock.
fn check_process(dir: &Path) -> CheckResult {
    const NAME: &str = "gateway process";
    let fix = "start it: `systemctl start causeway-gateway`; if it exits again, `journalctl -u \
        causeway-gateway` shows why";
    let Ok(mut file) = File::open(dir.join("lock")) else {
        return warning(
            NAME,
            "no process has ever used this directory",
            "it is new, or not a gateway's data directory",
            fix,
        );
    };
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => {
            let mut text = String::new();
            let _ = file.by_ref().take(16).read_to_string(&mut text);
            ok(NAME, format!("process {} holds the directory lock", text.trim()))
        }
        Err(TryLockError::Error(error)) => {
            warning(NAME, "cannot query the file lock", error.to_string(), fix)
        }
        Ok(()) => {
            let _ = file.unlock();
            let observed = "no process holds the directory lock";
            failed(NAME, observed, "the gateway is stopped, was killed, or fails to start", fix)
        }
    }
}

/// Reads and parses `node.json`.
fn node(dir: &Path) -> Result<NodeFile, String> {
    let bytes = read(&dir.join("node.json"))?;
    serde_json::from_slice(&bytes).map_err(|error| format!("this release cannot read it: {error}"))
}

fn check_node(node: &Result<NodeFile, String>) -> CheckResult {
    const NAME: &str = "node.json";
    match node {
        Ok(file) => {
            ok(NAME, format!("{} {} of cluster {}", file.role, file.node, file.cluster.name))
        }
        Err(cause) => failed(NAME, "cannot be used", cause.as_str(), RESTORE_HINT),
    }
}

fn check_identity(dir: &Path, node: Option<&NodeFile>) -> CheckResult {
    const NAME: &str = "identity.pem";
    let path = dir.join(NAME);
    let svid =
        read_text(&path).and_then(|text| Svid::from_pem(&text).map_err(|error| error.to_string()));
    let svid = match svid {
        Ok(svid) => svid,
        Err(cause) => return failed(NAME, "cannot be used", cause, RESTORE_HINT),
    };
    let observed = format!("SVID of {}", svid.id());
    if let Some(expected) = node.map(NodeFile::spiffe_id).filter(|expected| expected != svid.id()) {
        return failed(NAME, observed, format!("node.json expects {expected}"), RESTORE_HINT);
    }
    if svid.not_after() <= SystemTime::now() {
        let cause = "it expired while the gateway was down; a signing gateway issues itself a new \
            one at startup";
        return warning(
            NAME,
            observed,
            cause,
            "start the gateway; a forwarder must join again with a new --data-dir and a new token",
        );
    }
    check_permissions(NAME, &path, observed)
}

fn check_seal_key(dir: &Path) -> CheckResult {
    const NAME: &str = "seal.key";
    let path = dir.join(NAME);
    let key = read_text(&path)
        .and_then(|text| SealKey::from_lines(&text).map_err(|error| error.to_string()));
    let fix = "copy it from the data directory of another signing gateway (64 hexadecimal digits, \
        mode 0600); ignore this if the gateway uses --seal-key-file";
    match key {
        Ok(_) => check_permissions(NAME, &path, "present and valid".to_owned()),
        Err(cause) => warning(NAME, "cannot be used", cause, fix),
    }
}

/// Passes unless other users can access the file.
fn check_permissions(name: &str, path: &Path, observed: String) -> CheckResult {
    let mode = std::fs::metadata(path).map_or(0, |meta| meta.permissions().mode() & 0o777);
    if mode & 0o077 == 0 {
        return ok(name, observed);
    }
    let cause = format!("other users on this machine can read it: mode {mode:04o}");
    warning(name, observed, cause, format!("chmod 600 {}", path.display()))
}

/// Checks the registry database in `dir`. Returns one check per problem.
fn check_registry(dir: &Path, node: Option<NodeId>) -> Vec<CheckResult> {
    const NAME: &str = "registry file";
    let report = examine(dir);
    let path = &report.path;
    if report.is_in_use() {
        let observed = format!(
            "{} bytes, in use by the running gateway, which verified the file at startup: stop the \
             gateway to inspect it",
            report.bytes
        );
        return vec![check_permissions(NAME, path, observed)];
    }
    let foreign = node.zip(report.node).filter(|(expected, found)| expected != found);
    let foreign = foreign.map(|(expected, found)| StoreError::WrongNode {
        path: path.clone(),
        found,
        expected,
    });
    let faults: Vec<CheckResult> = report
        .faults
        .iter()
        .chain(&foreign)
        .map(|fault| fault_check(NAME, &report, fault))
        .collect();
    if !faults.is_empty() {
        return faults;
    }
    if report.changing_voters {
        let cause = "the registry leader died during a change of voters: until it completes, both \
            the old and the new voters are needed";
        let fix = "start the voting gateways: the next leader completes the change";
        return vec![warning(NAME, report.to_string(), cause, fix)];
    }
    vec![check_permissions(NAME, path, report.to_string())]
}

/// Describes a fault with the message that the gateway would exit with.
fn fault_check(name: &str, report: &DatabaseReport, fault: &StoreError) -> CheckResult {
    let message = fault.to_string();
    let remedy = fault.advice();
    // Strips the remedy from the end of the message. Some messages have it in the middle instead.
    let cause = message
        .strip_suffix(remedy)
        .map_or(&*message, |message| message.trim_end_matches(['-', ';', ':', ' ']));
    let fix = if remedy.is_empty() { RESTORE_HINT } else { remedy };
    failed(name, report.to_string(), cause, fix)
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    reject_symlink(path).and_then(|()| read_limited(path, MAX_FILE_BYTES)).map_err(|error| {
        match error.source.kind() {
            ErrorKind::NotFound => format!("{} is missing", path.display()),
            _ => error.to_string(),
        }
    })
}

fn read_text(path: &Path) -> Result<String, String> {
    String::from_utf8(read(path)?).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use causeway_api::CheckState;

    fn states(dir: &Path) -> Vec<(String, String)> {
        inspect(dir).into_iter().map(|check| (check.name, check.state.to_string())).collect()
    }

    fn is(states: &[(String, String)], name: &str) -> String {
        states.iter().find(|(found, _)| found == name).unwrap().1.clone()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn files_are_inspected_while_the_gateway_runs_and_after_it_stops() {
        let gateway = Fixture::start().await;
        gateway.state.replica.node.finish_first_start().unwrap();
        let dir = gateway.state.replica.node.registry_dir().parent().unwrap().to_owned();
        let running = states(&dir);
        for name in ["gateway process", "node.json", "identity.pem", "seal.key", "registry file"] {
            assert_eq!(is(&running, name), "ok", "{name}: {:?}", inspect(&dir));
        }
        let copy = tempfile::tempdir().unwrap();
        let copied =
            std::process::Command::new("cp").arg("-a").arg(dir.join(".")).arg(copy.path()).status();
        assert!(copied.unwrap().success());
        gateway.stop().await;

        let dir = copy.path();
        let stopped = states(dir);
        assert_eq!(is(&stopped, "gateway process"), "failed");
        assert!(stopped.iter().skip(1).all(|(_, state)| state != "failed"), "{stopped:?}");
        let registry = |node| {
            let checks = super::check_registry(&dir.join("registry"), Some(node));
            let [check] = &checks[..] else { panic!("{checks:?}") };
            check.clone()
        };
        let own = node(dir).unwrap().node;
        let sound = registry(own);
        assert_eq!(sound.state, CheckState::Ok, "{sound:?}");
        let described = format!("gateway {own} of cluster iad: revision ");
        assert!(
            sound.seen.starts_with(&described) && sound.seen.contains("; voters "),
            "{}",
            sound.seen
        );
        let foreign = registry(NodeId(own.0 ^ 1));
        assert!(
            foreign.state == CheckState::Failed
                && foreign.cause.unwrap().contains("belongs to node")
        );

        let file = dir.join("registry").join("registry.redb");
        let whole = std::fs::read(&file).unwrap();
        let damages = [
            (&b""[..], "the file is empty"),
            (&whole[1..], "is damaged in its pages"),
            (&whole[..whole.len() / 2], "is damaged in its pages"),
            (b"not a registry", "is damaged in its pages"),
        ];
        for (damage, words) in damages {
            std::fs::write(&file, damage).unwrap();
            let check = registry(own);
            assert!(
                check.state == CheckState::Failed && check.cause.as_ref().unwrap().contains(words),
                "{check:?}"
            );
            assert!(check.fix.as_ref().unwrap().contains("restore a backup"), "{check:?}");
            assert!(std::fs::read(&file).unwrap() == damage, "it was changed");
        }
        std::fs::remove_file(&file).unwrap();
        let gone = registry(own);
        assert!(
            gone.state == CheckState::Failed
                && gone.cause.unwrap().ends_with("registry.redb is missing")
        );
        assert!(!file.exists());
        for name in ["node.json", "identity.pem"] {
            std::fs::write(dir.join(name), "{").unwrap();
        }
        std::fs::remove_file(dir.join("seal.key")).unwrap();
        let damaged = states(dir);
        assert_eq!(
            (is(&damaged, "node.json"), is(&damaged, "identity.pem")),
            ("failed".into(), "failed".into())
        );
        assert_eq!(is(&damaged, "seal.key"), "warning", "it may be given by a flag");
    }

    #[test]
    fn a_missing_directory_is_reported() {
        let checks = inspect(Path::new("/nonexistent/causeway"));
        assert_eq!((checks.len(), checks[0].state.as_str()), (1, "failed"));
        assert!(checks[0].cause.as_ref().unwrap().contains("/nonexistent/causeway"));
    }
}
