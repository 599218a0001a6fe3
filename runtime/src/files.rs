//! Files and folders that a process keeps for itself: private, whole or not there at all, and locked against a second
//! process.
//!
//! Owns how they are written and the words in which a disk's refusal is told. What is in them is not its concern. All
//! calls block; from async code use `spawn_blocking` for anything that is not done once at the start.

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

/// Writes a file with mode 0600 so that a crash leaves either the old or the new content, never a part: a temporary file
/// in the same folder is written, flushed to disk and renamed, and the folder is flushed.
///
/// # Errors
/// A step failed; the old content is then still there.
pub fn write_private(path: impl AsRef<Path>, bytes: &[u8]) -> Result<(), DiskError> {
    let path = path.as_ref();
    let dir = match path.parent() {
        Some(dir) if !dir.as_os_str().is_empty() => dir,
        _ => Path::new("."),
    };
    let write = || -> io::Result<()> {
        let mut file = tempfile::Builder::new().prefix(".causeway-").suffix(".tmp").tempfile_in(dir)?;
        file.as_file().set_permissions(PermissionsExt::from_mode(0o600))?;
        file.write_all(bytes)?;
        file.as_file().sync_all()?;
        file.persist(path).map_err(|failed| failed.error)?;
        File::open(dir)?.sync_all()
    };
    write().map_err(|source| DiskError::new("write", path, source))
}

/// The content of a file that must have at most `max` bytes.
///
/// # Errors
/// It cannot be read or is larger.
pub fn read_limited(path: impl AsRef<Path>, max: u64) -> Result<Vec<u8>, DiskError> {
    let path = path.as_ref();
    let read = || -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        File::open(path)?.take(max.saturating_add(1)).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > max {
            return Err(io::Error::new(ErrorKind::FileTooLarge, format!("it is larger than {max} bytes")));
        }
        Ok(bytes)
    };
    read().map_err(|source| DiskError::new("read", path, source))
}

/// Makes sure that a folder exists and can be written. What it creates has mode 0700; a folder that is there keeps its
/// mode, as it may not be ours alone.
///
/// # Errors
/// It cannot be created, is not a folder, or cannot be written.
pub fn create_private_dir(path: impl AsRef<Path>) -> Result<(), DiskError> {
    let path = path.as_ref();
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|source| DiskError::new("create folder", path, source))?;
    let writable = access(path, Access::WRITE_OK | Access::EXEC_OK);
    writable.map_err(|errno| DiskError::new("write into folder", path, errno.into()))
}

/// Opens a file that is written in place, and none that a symbolic link of its name leads to: whoever may write into the folder could
/// have any file of this user overwritten.
///
/// # Errors
/// As [`OpenOptions::open`], and it is a symbolic link.
pub fn open_no_follow(options: &mut OpenOptions, path: impl AsRef<Path>) -> io::Result<File> {
    options.custom_flags(OFlags::NOFOLLOW.bits().cast_signed()).open(path).map_err(|error| {
        if error.raw_os_error() == Some(Errno::LOOP.raw_os_error()) {
            return symlink_error();
        }
        error
    })
}

fn symlink_error() -> io::Error {
    let cause = "it is a symbolic link, which is not followed: find out who made it, and remove it";
    io::Error::new(ErrorKind::InvalidInput, cause)
}

/// Refuses a file or folder that a process keeps for itself, where a symbolic link has its name. One that
/// does not exist is fine.
///
/// # Errors
/// It is a symbolic link, or cannot be looked at.
pub fn reject_symlink(path: impl AsRef<Path>) -> Result<(), DiskError> {
    let path = path.as_ref();
    let source = match std::fs::symlink_metadata(path) {
        Ok(found) if found.is_symlink() => symlink_error(),
        Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => error,
        _ => return Ok(()),
    };
    Err(DiskError::new("use", path, source))
}

/// Refuses a folder of another user than this process' own, who could replace its files at any time. Those of root are taken: it could do
/// that anyway, and mounts volumes for others.
///
/// # Errors
/// Whose it is, or that it cannot be looked at.
pub fn check_owner(path: impl AsRef<Path>) -> Result<(), DiskError> {
    let (path, own) = (path.as_ref(), rustix::process::geteuid().as_raw());
    let owner = std::fs::metadata(path).map_err(|source| DiskError::new("read", path, source))?.uid();
    if owner == own || owner == 0 {
        return Ok(());
    }
    let cause = format!(
        "it belongs to uid {owner}, and this process runs as uid {own}: run it as its owner, or `chown -R {own} {}` if nobody else uses it",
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
        assert_eq!(write_private(dir.path().join("none/file"), b"x").unwrap_err().reason(), "disk_missing");
    }

    #[test]
    fn reading_stops_at_the_limit() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        std::fs::write(&path, "12345").unwrap();
        assert_eq!(read_limited(&path, 5).unwrap(), b"12345");
        let error = read_limited(&path, 4).unwrap_err();
        assert!(error.to_string().ends_with("file: it is larger than 4 bytes"), "{error}");
    }

    #[test]
    fn a_private_folder_is_created_with_mode_0700_and_an_old_one_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b");
        create_private_dir(&path).unwrap();
        assert_eq!((mode(&path), mode(&dir.path().join("a"))), (0o700, 0o700));
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();
        create_private_dir(&path).unwrap();
        assert_eq!(mode(&path), 0o755);
    }

    #[test]
    fn a_link_is_refused_wherever_it_leads() {
        let dir = tempfile::tempdir().unwrap();
        let (file, link) = (dir.path().join("file"), dir.path().join("link"));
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
    fn a_folder_of_another_user_is_refused_with_what_to_do() {
        let dir = tempfile::tempdir().unwrap();
        check_owner(dir.path()).unwrap();
        check_owner("/").unwrap();
        if std::os::unix::fs::chown(dir.path(), Some(4_000_000), None).is_err() {
            eprintln!("skipped: only root gives folders away");
            return;
        }
        let said = check_owner(dir.path()).unwrap_err().to_string();
        assert!(said.contains("belongs to uid 4000000") && said.contains("chown -R 0 "), "{said}");
    }

    #[test]
    fn a_folder_that_cannot_be_made_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        std::fs::write(&file, "").unwrap();
        for path in [file.clone(), file.join("below")] {
            let error = create_private_dir(&path).unwrap_err();
            assert!(error.to_string().contains(path.to_str().unwrap()), "{error}");
        }
        let error = create_private_dir("/proc/causeway").unwrap_err().to_string();
        assert!(error.starts_with("cannot create folder /proc/causeway: "), "{error}");
    }
}
