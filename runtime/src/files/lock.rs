//! Locks a data directory against other processes.

use super::{DiskError, open_no_follow};
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The name of the lock file.
const LOCK_FILE: &str = "lock";

/// The lock on a data directory, held until it is dropped or the process exits. The `lock` file is
/// not removed.
#[derive(Debug)]
pub struct DirLock {
    file: Mutex<File>,
    path: PathBuf,
}

impl DirLock {
    /// The locked directory.
    pub fn dir(&self) -> &Path {
        &self.path
    }

    /// Writes this process's id to the lock file, for error messages in other processes.
    ///
    /// # Errors
    /// The file cannot be written. The lock is still held.
    pub fn write_pid(&self) -> Result<(), DiskError> {
        let mut file = self.file();
        let written = file
            .set_len(0)
            .and_then(|()| file.rewind())
            .and_then(|()| writeln!(file, "{}", std::process::id()));
        written.map_err(|source| DiskError::new("lock", self.path.join(LOCK_FILE), source))
    }

    /// A descriptor with which another process shares the lock.
    ///
    /// # Errors
    /// No descriptor is left.
    pub fn share(&self) -> std::io::Result<OwnedFd> {
        Ok(self.file().try_clone()?.into())
    }

    /// Leaves the lock to the process that shares it, so that its exit frees the directory. This
    /// process then only counts as a [predecessor](Self::has_predecessor).
    ///
    /// # Errors
    /// The directory cannot be opened. The lock is still held.
    pub fn leave(&self) -> std::io::Result<()> {
        let dir = File::open(&self.path)?;
        // without the mark, a later process only insists on its configured ports
        let _ = dir.try_lock_shared();
        *self.file() = dir;
        Ok(())
    }

    /// Releases the lock, also for the processes that share it.
    pub fn unlock(&self) {
        // closing the file is the fallback
        let _ = self.file().unlock();
    }

    /// Whether a process that has [left](Self::leave) the directory is still running.
    pub fn has_predecessor(&self) -> bool {
        File::open(&self.path)
            .is_ok_and(|dir| matches!(dir.try_lock(), Err(TryLockError::WouldBlock)))
    }

    fn file(&self) -> MutexGuard<'_, File> {
        self.file.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Why a directory could not be locked.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process holds the lock.
    #[error(
        "{} is in use by {}: stop that process or choose another directory", dir.display(),
        describe_process(*pid)
    )]
    InUse {
        /// The directory.
        dir: PathBuf,
        /// The holder's process id in its own PID namespace.
        pid: Option<u32>,
    },
    /// The lock file cannot be opened or written.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

impl LockError {
    /// The stable reason code for logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::InUse { .. } => "dir_in_use",
            Self::Disk(error) => error.reason(),
        }
    }
}

fn describe_process(pid: Option<u32>) -> String {
    pid.map_or_else(|| "another process".to_owned(), |pid| format!("process {pid}"))
}

/// Locks an existing directory with `flock` on its `lock` file.
///
/// # Errors
/// The lock is already held, possibly by this process, or the lock file cannot be opened or
/// written.
pub fn lock_dir(dir: impl AsRef<Path>) -> Result<DirLock, LockError> {
    let dir = dir.as_ref();
    let path = dir.join(LOCK_FILE);
    let failed = |source| DiskError::new("lock", &path, source);
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(0o600);
    let mut file = open_no_follow(&mut options, &path).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            return Err(LockError::InUse { dir: dir.to_owned(), pid: read_pid(&mut file) });
        }
        Err(TryLockError::Error(error)) => return Err(failed(error).into()),
    }
    let lock = DirLock { file: file.into(), path: dir.to_owned() };
    lock.write_pid()?;
    Ok(lock)
}

/// Adopts the lock on `dir` from the descriptor `fd` of another process. Both then hold it until
/// each has released it. The file names the other process until [`DirLock::write_pid`] is called.
///
/// # Errors
/// `fd` is not the lock file of `dir`, or does not hold the lock.
pub fn adopt_lock(dir: impl AsRef<Path>, fd: OwnedFd) -> Result<DirLock, LockError> {
    let dir = dir.as_ref();
    let path = dir.join(LOCK_FILE);
    let failed = |source| DiskError::new("lock", &path, source);
    let mut file = File::from(fd);
    let given = file.metadata().map_err(failed)?;
    let there = std::fs::metadata(&path).map_err(failed)?;
    if (given.dev(), given.ino()) != (there.dev(), there.ino()) {
        let other = io::Error::new(
            io::ErrorKind::InvalidInput,
            "the received lock belongs to another directory",
        );
        return Err(failed(other).into());
    }
    // only the descriptor that holds the lock can lock it again
    match file.try_lock() {
        Ok(()) => Ok(DirLock { file: file.into(), path: dir.to_owned() }),
        Err(TryLockError::WouldBlock) => {
            Err(LockError::InUse { dir: dir.to_owned(), pid: read_pid(&mut file) })
        }
        Err(TryLockError::Error(error)) => Err(failed(error).into()),
    }
}

fn read_pid(file: &mut File) -> Option<u32> {
    let mut text = String::new();
    file.take(16).read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_lock_is_refused_and_names_the_holder() {
        let dir = tempfile::tempdir().unwrap();
        let lock = lock_dir(dir.path()).unwrap();
        assert_eq!(lock.dir(), dir.path());
        let error = lock_dir(dir.path()).unwrap_err();
        assert_eq!(error.reason(), "dir_in_use");
        let said = error.to_string();
        assert!(said.contains(&format!("is in use by process {}:", std::process::id())), "{said}");
        drop(lock);
        lock_dir(dir.path()).unwrap();
    }

    #[test]
    fn a_lock_left_by_a_dead_process_does_not_matter() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("lock"), "4194304000 and more than fits\n").unwrap();
        let _lock = lock_dir(dir.path()).unwrap();
        let text = std::fs::read_to_string(dir.path().join("lock")).unwrap();
        assert_eq!(text, format!("{}\n", std::process::id()));
    }

    #[test]
    fn a_symbolic_link_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("precious");
        std::fs::write(&target, "content").unwrap();
        std::os::unix::fs::symlink(&target, dir.path().join("lock")).unwrap();
        let said = lock_dir(dir.path()).unwrap_err().to_string();
        assert!(said.contains("symbolic link") && said.contains("remove it"), "{said}");
        assert_eq!(std::fs::read_to_string(&target).unwrap(), "content");
    }

    #[test]
    fn a_shared_lock_holds_until_both_release_it() {
        let dir = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        let first = lock_dir(dir.path()).unwrap();
        let shared = || first.share().unwrap();
        let _other = lock_dir(other.path()).unwrap();
        assert!(
            adopt_lock(other.path(), shared())
                .unwrap_err()
                .to_string()
                .contains("belongs to another directory")
        );
        let second = adopt_lock(dir.path(), shared()).unwrap();
        drop(first);
        assert_eq!(lock_dir(dir.path()).unwrap_err().reason(), "dir_in_use");
        let stranger = File::open(dir.path().join(LOCK_FILE)).unwrap();
        assert_eq!(adopt_lock(dir.path(), stranger.into()).unwrap_err().reason(), "dir_in_use");
        drop(second);
        lock_dir(dir.path()).unwrap();
    }

    #[test]
    fn a_missing_directory_is_a_disk_error() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(lock_dir(dir.path().join("none")).unwrap_err().reason(), "disk_missing");
    }
}
