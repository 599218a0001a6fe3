//! Points a `resolv.conf` at the sidecar. The original is saved as `PATH.causeway`, for restoring
//! and as the sidecar's list of upstream resolvers. The new file also lists the original name
//! servers in comments, because the containers of a pod share the file but not its directory.

use super::record::{InstallRecord, file_error};
use crate::config::ResolvConfOverride;
use crate::error::CaptureError;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

/// The first line of a managed file.
const MARKER: &str = "# written by `causeway sidecar init`; `causeway sidecar cleanup` restores \
    what was here before, which is kept in ";
/// Prefix of the lines with the original name servers. The sidecar's DNS server reads them.
const ORIGINAL_PREFIX: &str = "# before: ";
/// Directives that are copied from the original.
const PRESERVED_KEYWORDS: [&str; 4] = ["search", "domain", "options", "sortlist"];

pub(super) fn name(conf: &ResolvConfOverride) -> String {
    format!("{}: nameserver {}", conf.path.display(), conf.dns)
}

/// Whether the file points at the configured address.
pub(super) fn is_installed(conf: &ResolvConfOverride) -> Result<bool, CaptureError> {
    let text = fs::read_to_string(&conf.path).map_err(file_error("read", &conf.path))?;
    Ok(is_ours(&text) && text.lines().any(|line| line == nameserver_line(conf)))
}

/// Whether `path` points at a sidecar, at any address.
pub(super) fn is_managed(path: &Path) -> bool {
    fs::read_to_string(path).is_ok_and(|text| is_ours(&text))
}

/// Whether both paths are the same file, as when `ip netns exec` bind-mounts one over the other.
pub(super) fn is_same_file(one: &Path, other: &Path) -> bool {
    let file = |path: &Path| fs::metadata(path).map(|found| (found.dev(), found.ino()));
    one == other || matches!((file(one), file(other)), (Ok(one), Ok(other)) if one == other)
}

/// The files that were pointed at this namespace's sidecar. `default_path` counts even without a
/// record, because it survives a reboot, unless another namespace has recorded it.
pub(super) fn changed(
    record: &InstallRecord,
    default_path: &Path,
) -> Result<Vec<PathBuf>, CaptureError> {
    let mut changed: Vec<_> = record.resolv_confs().map(Path::to_owned).collect();
    let known = changed.iter().any(|path| is_same_file(path, default_path));
    let touched =
        || is_managed(default_path) || fs::symlink_metadata(backup_path(default_path)).is_ok();
    if !known && touched() && !record.is_in_other_namespace(default_path)? {
        changed.push(default_path.to_owned());
    }
    Ok(changed)
}

/// Points the file at the sidecar.
pub(super) fn install(
    conf: &ResolvConfOverride,
    record: &mut InstallRecord,
) -> Result<(), CaptureError> {
    let path = &conf.path;
    let text = fs::read_to_string(path).map_err(file_error("read", path))?;
    record.record_resolv_conf(path)?;
    let wanted = ours(&text, conf);
    if text == wanted {
        return Ok(());
    }
    let linked = fs::symlink_metadata(path).map_err(file_error("read", path))?.is_symlink();
    if !is_ours(&text) {
        back_up(path, linked).map_err(file_error("back up", path))?;
    }
    // Replace a symlink instead of writing through it: its target belongs to another program.
    let write = if linked { replace(path, &wanted) } else { fs::write(path, &wanted) };
    write.map_err(file_error("write", path))
}

/// Restores the original, unless the file was overwritten since. Returns whether it did.
pub(super) fn restore(path: &Path) -> Result<bool, CaptureError> {
    let backup = backup_path(path);
    let current = fs::read_to_string(path).unwrap_or_default();
    let ours = is_ours(&current);
    let restored = match fs::symlink_metadata(&backup) {
        Ok(original) if ours && original.is_symlink() => fs::rename(&backup, path),
        Ok(_) if ours => fs::read(&backup)
            .and_then(|text| fs::write(path, text))
            .and_then(|()| fs::remove_file(&backup)),
        Ok(_) => fs::remove_file(&backup),
        Err(error) if ours => {
            tracing::debug!(?backup, %error, "no backup: reconstructing the original");
            fs::write(path, reconstruct_original(&current))
        }
        Err(_) => Ok(()),
    };
    restored.map(|()| ours).map_err(file_error("restore", path))
}

fn backup_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".causeway");
    name.into()
}

fn is_ours(text: &str) -> bool {
    text.starts_with(MARKER)
}

fn nameserver_line(conf: &ResolvConfOverride) -> String {
    format!("nameserver {}", conf.dns)
}

fn ours(text: &str, conf: &ResolvConfOverride) -> String {
    let mut ours = format!("{MARKER}{}\n", backup_path(&conf.path).display());
    let again = is_ours(text);
    for line in text.lines() {
        if again && line.starts_with(ORIGINAL_PREFIX) {
            ours.push_str(&format!("{line}\n"));
        } else if !again && first_word(line) == "nameserver" {
            ours.push_str(&format!("{ORIGINAL_PREFIX}{}\n", line.trim_start()));
        }
    }
    ours.push_str(&format!("{}\n", nameserver_line(conf)));
    for line in text.lines().filter(|line| PRESERVED_KEYWORDS.contains(&first_word(line))) {
        ours.push_str(&format!("{line}\n"));
    }
    ours
}

/// Reconstructs the original from a managed file.
fn reconstruct_original(ours: &str) -> String {
    let servers = ours.lines().filter_map(|line| line.strip_prefix(ORIGINAL_PREFIX));
    let rest = ours.lines().filter(|line| PRESERVED_KEYWORDS.contains(&first_word(line)));
    servers.chain(rest).map(|line| format!("{line}\n")).collect()
}

fn first_word(line: &str) -> &str {
    line.split_whitespace().next().unwrap_or_default()
}

/// Backs up the original: a symlink as a symlink, a file atomically.
fn back_up(path: &Path, linked: bool) -> io::Result<()> {
    let backup = backup_path(path);
    if linked {
        match fs::remove_file(&backup) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        return symlink(fs::read_link(path)?, &backup);
    }
    replace(&backup, &fs::read_to_string(path)?)
}

/// Replaces a file atomically. A file mounted by a container runtime can only be written in place.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let mut name = path.as_os_str().to_owned();
    name.push(".new");
    let new = PathBuf::from(name);
    fs::write(&new, text)?;
    // Every user must be able to read it, regardless of the umask.
    fs::set_permissions(&new, Permissions::from_mode(0o644))?;
    fs::rename(&new, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORIGINAL: &str = "# by dhcp\nnameserver 10.0.0.2\nnameserver 10.0.0.3\nsearch \
        shop.internal internal\noptions ndots:2\n";

    fn conf(path: &Path, dns: &str) -> ResolvConfOverride {
        ResolvConfOverride { path: path.to_owned(), dns: dns.parse().unwrap() }
    }

    fn record(dir: &Path) -> InstallRecord {
        InstallRecord::open(dir.join("record")).unwrap()
    }

    #[test]
    fn a_file_is_pointed_at_the_sidecar_and_restored() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("resolv.conf");
        fs::write(&path, ORIGINAL).unwrap();
        let mut record = record(dir.path());
        for dns in ["127.0.0.1", "127.0.0.1", "::1"] {
            install(&conf(&path, dns), &mut record).unwrap();
            assert!(is_installed(&conf(&path, dns)).unwrap());
            assert_eq!(fs::read_to_string(backup_path(&path)).unwrap(), ORIGINAL);
            let text = fs::read_to_string(&path).unwrap();
            let servers: Vec<_> =
                text.lines().filter(|line| line.starts_with("nameserver")).collect();
            assert_eq!(servers, [format!("nameserver {dns}")]);
            // causeway-dns parses this format.
            assert!(
                text.contains("\n# before: nameserver 10.0.0.2\n# before: nameserver 10.0.0.3\n"),
                "{text}"
            );
            assert!(text.contains("search shop.internal internal\noptions ndots:2\n"), "{text}");
        }
        assert_eq!(record.resolv_confs().count(), 1);
        assert!(restore(&path).unwrap());
        assert_eq!(fs::read_to_string(&path).unwrap(), ORIGINAL);
        assert!(!backup_path(&path).exists() && !restore(&path).unwrap());
    }

    #[test]
    fn a_link_stays_a_link_and_its_target_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("resolv.conf");
        let target = dir.path().join("stub.conf");
        fs::write(&target, ORIGINAL).unwrap();
        symlink("stub.conf", &path).unwrap();
        let conf = conf(&path, "127.0.0.1");
        install(&conf, &mut record(dir.path())).unwrap();
        assert!(is_installed(&conf).unwrap() && !path.is_symlink());
        assert_eq!(fs::read_to_string(&target).unwrap(), ORIGINAL);
        assert_eq!(fs::read_to_string(backup_path(&path)).unwrap(), ORIGINAL);
        assert!(restore(&path).unwrap() && path.is_symlink());
        assert_eq!(fs::read_link(&path).unwrap(), Path::new("stub.conf"));
    }

    #[test]
    fn a_changed_file_is_recognized_after_a_reboot() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("resolv.conf");
        fs::write(&path, ORIGINAL).unwrap();
        assert!(changed(&record(dir.path()), &path).unwrap().is_empty());
        let conf = conf(&path, "127.0.0.1");
        install(&conf, &mut record(dir.path())).unwrap();
        fs::remove_file(dir.path().join("record")).unwrap();
        // Both `cleanup` and `init` must find it.
        assert_eq!(changed(&record(dir.path()), &path).unwrap(), std::slice::from_ref(&path));
        let mut record = record(dir.path());
        install(&conf, &mut record).unwrap();
        assert_eq!(record.resolv_confs().collect::<Vec<_>>(), [&path]);
        assert!(restore(&path).unwrap());
        assert_eq!(fs::read_to_string(&path).unwrap(), ORIGINAL);
    }

    #[test]
    fn a_container_without_the_backup_restores_from_the_file_itself() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("resolv.conf");
        fs::write(&path, ORIGINAL).unwrap();
        install(&conf(&path, "127.0.0.1"), &mut record(dir.path())).unwrap();
        fs::remove_file(backup_path(&path)).unwrap();
        install(&conf(&path, "::1"), &mut record(dir.path())).unwrap();
        assert!(restore(&path).unwrap() && !is_managed(&path));
        assert_eq!(fs::read_to_string(&path).unwrap(), ORIGINAL.replace("# by dhcp\n", ""));
    }

    #[test]
    fn later_changes_by_others_are_preserved() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("resolv.conf");
        fs::write(&path, ORIGINAL).unwrap();
        let conf = conf(&path, "127.0.0.1");
        install(&conf, &mut record(dir.path())).unwrap();
        fs::write(&path, "nameserver 10.9.9.9\n").unwrap();
        assert!(!is_installed(&conf).unwrap());
        assert!(!restore(&path).unwrap());
        assert_eq!(fs::read_to_string(&path).unwrap(), "nameserver 10.9.9.9\n");
        // The next install backs up the changed file.
        install(&conf, &mut record(dir.path())).unwrap();
        assert_eq!(fs::read_to_string(backup_path(&path)).unwrap(), "nameserver 10.9.9.9\n");
    }

    #[test]
    fn a_missing_file_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("resolv.conf");
        let error = install(&conf(&path, "127.0.0.1"), &mut record(dir.path())).unwrap_err();
        assert!(error.to_string().contains("resolv.conf"), "{error}");
        assert!(!restore(&path).unwrap());
    }
}
