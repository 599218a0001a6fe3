//! Checks that the data directory is writable, at startup and periodically.
//!
//! A full, read-only or hung disk is detected before the registry runs into it, and the gateway is
//! not ready until it recovers.

use causeway_api::CheckResult;
use causeway_api::check::{failed, ok, warning};
use causeway_runtime::files::open_no_follow;
use causeway_runtime::{DiskError, Readiness};
use parking_lot::Mutex;
use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// A slower probe means that the disk hangs.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The file that each probe writes and removes.
const PROBE_FILE: &str = ".write-test";
/// Size of the probe file: a few pages of the registry database.
const PROBE_BYTES: usize = 64 * 1024;
/// Name of this check in the readiness report.
const READINESS_KEY: &str = "disk";
/// Free space below this, or below 5% of the disk, is a warning.
const LOW_SPACE_BYTES: u64 = 256 << 20;
/// Below this, the registry may fail to write its next snapshot.
const CRITICAL_SPACE_BYTES: u64 = 32 << 20;

/// Writes, syncs and removes a file in `dir`, and returns how long that took. Blocks.
///
/// # Errors
/// A step failed. The error names the directory, the cause and a remedy.
pub fn check_writable(dir: &Path) -> Result<Duration, DiskError> {
    let path = dir.join(PROBE_FILE);
    let started = Instant::now();
    let write = || {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        let mut file = open_no_follow(&mut options, &path)?;
        file.write_all(&[0; PROBE_BYTES])?;
        file.sync_all()
    };
    let written = write();
    let removed = match std::fs::remove_file(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    };
    let flushed = || File::open(dir)?.sync_all();
    written
        .and(removed)
        .and_then(|()| flushed())
        .map_err(|source| DiskError::new("write into", dir, source))?;
    Ok(started.elapsed())
}

/// Space on a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Available to this user.
    pub free: u64,
    /// Total size.
    pub total: u64,
}

impl DiskSpace {
    /// Space on the file system that contains `dir`.
    pub fn of(dir: &Path) -> std::io::Result<Self> {
        let stat = rustix::fs::statvfs(dir)?;
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        Ok(Self { free: bytes(stat.f_bavail), total: bytes(stat.f_blocks) })
    }
}

/// Checks the free space on the disk that holds `dir`.
pub fn disk_space(dir: &Path, available: DiskSpace) -> CheckResult {
    const NAME: &str = "disk space";
    let seen = format!(
        "{} MiB of {} MiB free at {}",
        available.free >> 20,
        available.total >> 20,
        dir.display()
    );
    let fix = "free up space or enlarge the file system; `du -x` shows what fills it; the registry \
        itself needs a few times the size of a backup";
    if available.free < CRITICAL_SPACE_BYTES {
        let cause =
            "the disk is full or almost full: a gateway exits when its registry cannot write";
        return failed(NAME, seen, cause, fix);
    }
    if available.free < LOW_SPACE_BYTES || available.free < available.total / 20 {
        let cause = "the disk is nearly full: once it is full, this gateway stops participating in \
            the registry and exits";
        return warning(NAME, seen, cause, fix);
    }
    ok(NAME, seen)
}

/// Results of the disk probes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskStatus {
    /// Duration of the last successful probe.
    pub latency: Duration,
    /// Why the last probe failed, and when failures began.
    pub failure: Option<(String, Instant)>,
}

/// Periodically probes the gateway's directories.
#[derive(Debug)]
pub struct DiskMonitor {
    dirs: Vec<PathBuf>,
    status: Mutex<DiskStatus>,
}

impl DiskMonitor {
    /// The first of `dirs` is the data directory.
    pub(crate) fn new(dirs: Vec<PathBuf>) -> Self {
        Self { dirs, status: Mutex::default() }
    }

    /// The latest probe results.
    pub fn status(&self) -> DiskStatus {
        self.status.lock().clone()
    }

    /// The data directory.
    pub fn dir(&self) -> &Path {
        self.dirs.first().map_or(Path::new("."), PathBuf::as_path)
    }

    /// Probes until `stop`, and blocks `readiness` while the disk is not writable.
    pub async fn run(self: Arc<Self>, readiness: Readiness, stop: CancellationToken) {
        loop {
            tokio::select! {
                () = tokio::time::sleep(PROBE_INTERVAL) => {}
                () = stop.cancelled() => return,
            }
            let disk = self.clone();
            let mut probe = tokio::task::spawn_blocking(move || disk.probe_all());
            let outcome = match tokio::time::timeout(PROBE_TIMEOUT, &mut probe).await {
                Ok(outcome) => outcome,
                Err(_) => {
                    let cause = format!(
                        "writing to {} takes longer than {PROBE_TIMEOUT:?}; the disk hangs: check \
                         the host's kernel log",
                        self.dir().display()
                    );
                    self.record(Err(cause), Instant::now(), &readiness);
                    // A second probe would hang too.
                    tokio::select! {
                        outcome = probe => outcome,
                        () = stop.cancelled() => return,
                    }
                }
            };
            let outcome = outcome.unwrap_or_else(|error| Err(error.to_string()));
            self.record(outcome, Instant::now(), &readiness);
        }
    }

    /// Probes every directory and returns the slowest time or the first error. Blocks.
    fn probe_all(&self) -> Result<Duration, String> {
        let mut slowest = Duration::ZERO;
        for dir in &self.dirs {
            slowest = slowest.max(check_writable(dir).map_err(|error| error.to_string())?);
        }
        Ok(slowest)
    }

    /// Records a probe result. Only the first of consecutive failures is logged.
    fn record(&self, outcome: Result<Duration, String>, now: Instant, readiness: &Readiness) {
        let mut status = self.status.lock();
        match outcome {
            Ok(took) => {
                if let Some((_, since)) = status.failure.take() {
                    let after = now.saturating_duration_since(since);
                    tracing::info!(?after, "the disk is writable again");
                }
                status.latency = took;
                readiness.recover(READINESS_KEY);
            }
            Err(cause) => {
                let since = status.failure.as_ref().map(|(_, since)| *since);
                if since.is_none() {
                    tracing::error!(cause, "this gateway is not ready: its disk is not writable");
                }
                readiness.fail(READINESS_KEY, cause.clone());
                status.failure = Some((cause, since.unwrap_or(now)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Mounted;

    #[test]
    fn the_write_probe_leaves_no_files_behind() {
        let dir = tempfile::tempdir().unwrap();
        check_writable(dir.path()).unwrap();
        std::fs::write(dir.path().join(PROBE_FILE), "of a process that was killed meanwhile")
            .unwrap();
        check_writable(dir.path()).unwrap();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        let space = DiskSpace::of(dir.path()).unwrap();
        assert!(space.total >= space.free && space.total > 0, "{space:?}");
    }

    #[test]
    fn a_missing_directory_is_named() {
        let dir = tempfile::tempdir().unwrap().path().join("gone");
        let said = check_writable(&dir).unwrap_err().to_string();
        assert!(said.starts_with(&format!("cannot write into {}: ", dir.display())), "{said}");
        assert!(said.contains("check the path"), "{said}");
    }

    #[test]
    fn a_full_or_read_only_disk_is_reported() {
        let Some(disk) = Mounted::of(256) else { return };
        check_writable(disk.0.path()).unwrap();
        let ballast = disk.0.path().join("ballast");
        let filled = std::fs::write(&ballast, vec![1; 1 << 20]);
        assert!(filled.is_err() && DiskSpace::of(disk.0.path()).unwrap().free < PROBE_BYTES as u64);
        let full = check_writable(disk.0.path()).unwrap_err();
        assert_eq!(full.reason(), "disk_full");
        assert!(full.to_string().contains("free up space on that file system"), "{full}");
        std::fs::remove_file(ballast).unwrap();
        disk.remount("ro");
        let read_only = check_writable(disk.0.path()).unwrap_err();
        assert_eq!(read_only.reason(), "disk_read_only");
        disk.remount("rw");
        check_writable(disk.0.path()).unwrap();
        assert_eq!(std::fs::read_dir(disk.0.path()).unwrap().count(), 0, "nothing is left behind");
    }

    #[tokio::test(start_paused = true)]
    async fn a_gateway_is_not_ready_while_its_disk_cannot_be_written() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let watch = Arc::new(DiskMonitor::new(vec![data.clone()]));
        let readiness = Readiness::new();
        let stop = CancellationToken::new();
        let kept = tokio::spawn(watch.clone().run(readiness.clone(), stop.clone()));
        let until = async |ready: bool| {
            tokio::time::timeout(Duration::from_secs(600), async {
                while readiness.is_ready() != ready {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            })
            .await
            .unwrap();
        };
        until(false).await;
        assert!(
            readiness.pending()[0].starts_with("disk: cannot write into "),
            "{:?}",
            readiness.pending()
        );
        let (cause, since) = watch.status().failure.unwrap();
        assert!(cause.contains("data"), "{cause}");
        std::fs::create_dir(&data).unwrap();
        until(true).await;
        assert_eq!(watch.status().failure, None);
        std::fs::remove_dir(&data).unwrap();
        until(false).await;
        assert!(
            watch.status().failure.unwrap().1 >= since,
            "another failure has a time of its own"
        );
        stop.cancel();
        kept.await.unwrap();
    }

    #[test]
    fn low_disk_space_is_reported_in_time() {
        let state = |free_mib: u64, total_mib: u64| {
            disk_space(
                Path::new("/data"),
                DiskSpace { free: free_mib << 20, total: total_mib << 20 },
            )
            .state
            .to_string()
        };
        assert_eq!(state(10_000, 100_000), "ok");
        assert_eq!(state(4_999, 100_000), "warning", "less than a twentieth");
        assert_eq!(state(255, 1_000), "warning");
        assert_eq!(state(31, 1_000), "failed");
        assert_eq!(
            disk_space(Path::new("/data"), DiskSpace { free: 300 << 20, total: 1 << 30 }).seen,
            "300 MiB of 1024 MiB free at /data"
        );
    }
}
