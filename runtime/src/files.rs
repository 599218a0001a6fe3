//! Private files and directories: atomic writes, ownership checks and locking.
//!
//! All calls block. From async code, use `spawn_blocking` except for one-time work at startup.

mod error;
mod lock;

pub use error::DiskError;
pub use lock::{DirLock, LockError, adopt_lock, lock_dir};

use rustix::fs::{Access, OFlags, access};
use rustix::io::Errno;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// Atomically writes a file with mode 0600: writes and syncs a temporary file in the same
/// directory, renames it, and syncs the directory. A crash leaves either the old or the new
/// content.
///
/// # Errors
/// A step failed. If it was before the rename, the old content remains.
pub fn write_private(path: impl AsRef<Path>, bytes: &[u8]) -> Result<(), DiskError> {
    let path = path.as_ref();
    let dir = match path.parent() {
        Some(dir) if !dir.as_os_str().is_empty() => dir,
        _ => Path::new("."),
    };
    let write = || -> io::Result<()> {
        let mut file =
            tempfile::Builder::new().prefix(".causeway-").suffix(".tmp").tempfile_in(dir)?;
        file.as_file().set_permissions(PermissionsExt::from_mode(0o600))?;
        file.write_all(bytes)?;
        file.as_file().sync_all()?;
        file.persist(path).map_err(|failed| failed.error)?;
        File::open(dir)?.sync_all()
    };
    write().map_err(|source| DiskError::new("write", path, source))
}

/// Reads a file of at most `max` bytes.
///
/// # Errors
/// The file is unreadable or too large.
pub fn read_limited(path: impl AsRef<Path>, max: u64) -> Result<Vec<u8>, DiskError> {
    let path = path.as_ref();
    let read = || -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        File::open(path)?.take(max.saturating_add(1)).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > max {
            return Err(io::Error::new(
                ErrorKind::FileTooLarge,
                format!("the file is larger than {max} bytes"),
            ));
        }
        Ok(bytes)
    };
    read().map_err(|source| DiskError::new("read", path, source))
}

/// Ensures that a directory exists and is writable. New directories get mode 0700. An existing one
/// keeps its mode because it may be shared.
///
/// # Errors
/// The path cannot be created, is not a directory, or is not writable.
pub fn create_private_dir(path: impl AsRef<Path>) -> Result<(), DiskError> {
    let path = path.as_ref();
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|source| DiskError::new("create directory", path, source))?;
    let writable = access(path, Access::WRITE_OK | Access::EXEC_OK);
    writable.map_err(|errno| DiskError::new("write to directory", path, errno.into()))
}

/// Opens a file without following a final symbolic link. Otherwise anyone who can write to the
/// directory could make this process overwrite any of its user's files.
///
/// # Errors
/// Those of [`OpenOptions::open`], or the path is a symbolic link.
pub fn open_no_follow(options: &mut OpenOptions, path: impl AsRef<Path>) -> io::Result<File> {
    options.custom_flags(OFlags::NOFOLLOW.bits().cast_signed()).open(path).map_err(|error| {
        if error.raw_os_error() == Some(Errno::LOOP.raw_os_error()) {
            return symlink_error();
        }
        error
    })
}

fn symlink_error() -> io::Error {
    let cause =
        "it is a symbolic link, which is not followed: find out who created it, and remove it";
    io::Error::new(ErrorKind::InvalidInput, cause)
}

/// Checks that `path` is not a symbolic link. A missing path is accepted.
///
/// # Errors
/// The path is a symbolic link or cannot be inspected.
pub fn reject_symlink(path: impl AsRef<Path>) -> Result<(), DiskError> {
    let path = path.as_ref();
    let source = match std::fs::symlink_metadata(path) {
        Ok(found) if found.is_symlink() => symlink_error(),
        Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            error
        }
        _ => return Ok(()),
    };
    Err(DiskError::new("use", path, source))
}

/// Rejects a directory owned by another user, who could replace its files at any time. Root is
/// accepted: it can do that anyway, and it owns mounted volumes.
///
/// # Errors
/// The directory has another owner or cannot be inspected.
pub fn check_owner(path: impl AsRef<Path>) -> Result<(), DiskError> {
    let path = path.as_ref();
    let own = rustix::process::geteuid().as_raw();
    let owner =
        std::fs::metadata(path).map_err(|source| DiskError::new("read", path, source))?.uid();
    if owner == own || owner == 0 {
        return Ok(());
    }
    let cause = format!(
        "it belongs to uid {owner}, but this process runs as uid {own}: run as the owner, or \
         `chown -R {own} {}` if nobody else uses it",
        path.display()
    );
    Err(DiskError::new("use", path, io::Error::new(ErrorKind::InvalidInput, cause)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        std::fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn a_private_file_is_replaced_whole_with_mode_0600() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        std::fs::write(&path, "old and longer").unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o644)).unwrap();
        write_private(&path, b"new").unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"new");
        assert_eq!(mode(&path), 0o600);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1, "no temporary file is left");
    }

    #[test]
    fn a_failed_write_leaves_the_old_state_and_names_the_path() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("folder");
        std::fs::create_dir(&folder).unwrap();
        let error = write_private(&folder, b"x").unwrap_err();
        assert!(error.to_string().contains(folder.to_str().unwrap()), "{error}");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1, "no temporary file is left");
        assert_eq!(
            write_private(dir.path().join("none/file"), b"x").unwrap_err().reason(),
            "disk_missing"
        );
    }

    #[test]
    fn reading_stops_at_the_limit() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        std::fs::write(&path, "12345").unwrap();
        assert_eq!(read_limited(&path, 5).unwrap(), b"12345");
        let error = read_limited(&path, 4).unwrap_err();
        assert!(error.to_string().ends_with("file: the file is larger than 4 bytes"), "{error}");
    }

    #[test]
    fn a_private_directory_is_created_with_mode_0700_and_an_old_one_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b");
        create_private_dir(&path).unwrap();
        assert_eq!((mode(&path), mode(&dir.path().join("a"))), (0o700, 0o700));
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();
        create_private_dir(&path).unwrap();
        assert_eq!(mode(&path), 0o755);
    }

    #[test]
    fn a_symlink_is_refused_whatever_its_target() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        let link = dir.path().join("link");
        reject_symlink(&file).unwrap();
        std::os::unix::fs::symlink(&file, &link).unwrap();
        for _ in 0..2 {
            let said = reject_symlink(&link).unwrap_err().to_string();
            assert!(said.starts_with(&format!("cannot use {}: ", link.display())), "{said}");
            assert!(said.contains("symbolic link") && said.contains("remove it"), "{said}");
            std::fs::write(&file, "").unwrap();
            reject_symlink(&file).unwrap();
        }
    }

    #[test]
    fn a_directory_of_another_user_is_refused_with_a_hint() {
        let dir = tempfile::tempdir().unwrap();
        check_owner(dir.path()).unwrap();
        check_owner("/").unwrap();
        if std::os::unix::fs::chown(dir.path(), Some(4_000_000), None).is_err() {
            writeln!(std::io::stderr(), "SKIPPED foreign directory: chown needs root").unwrap();
            return;
        }
        let said = check_owner(dir.path()).unwrap_err().to_string();
        assert!(said.contains("belongs to uid 4000000") && said.contains("chown -R 0 "), "{said}");
    }

    #[test]
    fn a_directory_that_cannot_be_made_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        std::fs::write(&file, "").unwrap();
        for path in [file.clone(), file.join("below")] {
            let error = create_private_dir(&path).unwrap_err();
            assert!(error.to_string().contains(path.to_str().unwrap()), "{error}");
        }
        let error = create_private_dir("/proc/causeway").unwrap_err().to_string();
        assert!(error.starts_with("cannot create directory /proc/causeway: "), "{error}");
    }
}
