//! Checks of this machine: context file permissions and socket buffer limits.

use super::finding::CheckBuilder;
use crate::context::AdminContext;
use causeway_api::CheckResult;
use std::os::unix::fs::PermissionsExt;

/// Socket buffer size in bytes that a busy gateway or sidecar needs to avoid drops during bursts.
const MIN_SOCKET_BUFFER: u64 = 4 << 20;

/// Checks that only the owner can read the credential.
pub(super) fn check_context(access: &AdminContext) -> CheckResult {
    let finding = CheckBuilder::new("context");
    let shown = access.path.display();
    match std::fs::metadata(&access.path) {
        Ok(meta) => match meta.permissions().mode() & 0o777 {
            mode if mode & 0o077 == 0 => {
                finding.ok(format!("{} ({shown}, mode {mode:04o})", access.origin))
            }
            mode => finding.warning(
                format!("{shown} has mode {mode:04o}"),
                "other users of this machine can read the operator credential",
                format!("chmod 600 {shown}"),
            ),
        },
        Err(error) => finding.failed(
            format!("cannot access {shown}"),
            error.to_string(),
            "check the owner and mode of the file and its parent directories",
        ),
    }
}

/// Checks that the kernel allows socket buffers of [`MIN_SOCKET_BUFFER`].
pub(super) fn check_buffers() -> Vec<CheckResult> {
    let look = |name, key| check_buffer(CheckBuilder::new(name), key, &read_sysctl(key));
    vec![
        look("receive buffer here", "net.core.rmem_max"),
        look("send buffer here", "net.core.wmem_max"),
    ]
}

fn read_sysctl(key: &str) -> Result<String, String> {
    let path = format!("/proc/sys/{}", key.replace('.', "/"));
    std::fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))
}

fn check_buffer(finding: CheckBuilder, key: &str, value: &Result<String, String>) -> CheckResult {
    let raise = format!(
        "run sysctl -w {key}=16777216 and persist it in /etc/sysctl.d; then restart gateways and \
         sidecars"
    );
    let bytes = match value {
        Ok(text) => text.trim().parse::<u64>().map_err(|error| format!("{text:?}: {error}")),
        Err(error) => Err(error.clone()),
    };
    match bytes {
        Ok(bytes) if bytes >= MIN_SOCKET_BUFFER => {
            finding.ok(format!("{key} = {} KiB", bytes / 1024))
        }
        Ok(bytes) => finding.warning(
            format!("{key} = {} KiB on this machine", bytes / 1024),
            "a gateway or sidecar on this machine gets smaller socket buffers than it requests, \
             and drops packets during bursts",
            raise,
        ),
        Err(cause) => finding.warning(
            format!("cannot read {key}"),
            cause,
            "in a container, check it on the host",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::CheckState;
    use causeway_api::context::ContextFile;

    fn access(mode: u32) -> (tempfile::TempDir, AdminContext) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("iad.toml");
        std::fs::write(&path, "").unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(mode)).unwrap();
        let file = ContextFile {
            admin: String::new(),
            credential: String::new(),
            ca: String::new(),
            also: Vec::new(),
        };
        (dir, AdminContext { origin: "context iad".into(), path, file, forward: None })
    }

    #[test]
    fn a_context_that_others_can_read_is_a_warning() {
        let (gone, lost) = access(0o600);
        drop(gone);
        assert_eq!(check_context(&lost).state, CheckState::Failed, "the folder is gone");
        let (_dir, private) = access(0o600);
        assert_eq!(check_context(&private).state, CheckState::Ok);
        let (_dir, open) = access(0o640);
        let check = check_context(&open);
        assert_eq!(check.state, CheckState::Warning);
        assert!(
            check.seen.ends_with("has mode 0640") && check.fix.unwrap().starts_with("chmod 600 ")
        );
    }

    #[test]
    fn small_buffers_are_a_warning() {
        let state = |text: &str| {
            check_buffer(CheckBuilder::new("x"), "net.core.rmem_max", &Ok(text.into()))
                .state
                .to_string()
        };
        assert_eq!((state("16777216\n").as_str(), state("212992\n").as_str()), ("ok", "warning"));
        assert_eq!(state("many").as_str(), "warning");
        assert_eq!(
            check_buffer(CheckBuilder::new("x"), "k", &Err("denied".into())).cause.as_deref(),
            Some("denied")
        );
    }
}
