//! Keeps the answers of DNS across a restart, because the application keeps its addresses.

use super::{LIFETIME, ResolvedHosts};
use causeway_runtime::clock::unix_now;
use causeway_runtime::files::{read_limited, write_private};
use parking_lot::Mutex;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::sleep;

const FILE_NAME: &str = "resolved-hosts.json";
/// Holds the largest index.
const MAX_FILE_BYTES: u64 = 32 << 20;
/// The least time between two writes.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// How long answers that only repeat earlier ones may stay unsaved.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);

/// An address, its name, and the time of the answer in Unix seconds.
type SavedAnswer = (IpAddr, String, u64);

pub(super) struct HostsFile {
    path: PathBuf,
    saved_at: Mutex<Instant>,
    is_outdated: Notify,
}

impl HostsFile {
    pub(super) fn new(state_dir: &Path) -> Self {
        let path = state_dir.join(FILE_NAME);
        Self { path, saved_at: Mutex::new(Instant::now()), is_outdated: Notify::new() }
    }

    pub(super) fn record_answer(&self, is_new: bool) {
        if is_new || self.saved_at.lock().elapsed() > REFRESH_INTERVAL {
            self.is_outdated.notify_one();
        }
    }
}

impl ResolvedHosts {
    /// Adds the saved answers. Without them, an address is only allowed if DNS returns it again.
    pub(crate) fn load(&self) {
        let Some(file) = self.file.as_ref().filter(|file| file.path.exists()) else { return };
        let read = read_limited(&file.path, MAX_FILE_BYTES).map_err(|error| error.to_string());
        let parse = |bytes: Vec<u8>| serde_json::from_slice(&bytes).map_err(|why| why.to_string());
        let answers: Vec<SavedAnswer> = read.and_then(parse).unwrap_or_else(|error| {
            tracing::warn!(file = %file.path.display(), error, "ignoring the saved DNS answers");
            Vec::new()
        });
        for (ip, host, time) in answers {
            let age = Duration::from_secs(unix_now().saturating_sub(time));
            if age < LIFETIME
                && let Some(at) = Instant::now().checked_sub(age)
            {
                self.insert_at(&host, [ip].into_iter(), at);
            }
        }
    }

    /// Writes the answers that still count.
    pub(crate) async fn save(&self) {
        let Some(file) = self.file.clone() else { return };
        *file.saved_at.lock() = Instant::now();
        let mut answers = Vec::<SavedAnswer>::new();
        for (ip, names) in &self.index.lock().names {
            let current = names.iter().filter(|(_, at)| at.elapsed() < LIFETIME);
            let time = |at: &Instant| unix_now().saturating_sub(at.elapsed().as_secs());
            answers.extend(current.map(|(name, at)| (*ip, name.to_string(), time(at))));
        }
        let write = tokio::task::spawn_blocking(move || {
            let bytes = serde_json::to_vec(&answers).unwrap_or_default();
            if let Err(error) = write_private(&file.path, &bytes) {
                tracing::debug!(%error, "cannot save the DNS answers");
            }
        });
        // fails only if the runtime is stopping
        drop(write.await);
    }

    /// Saves them as they change.
    pub(crate) async fn keep_saved(&self) -> ! {
        let Some(file) = &self.file else { std::future::pending().await };
        loop {
            file.is_outdated.notified().await;
            self.save().await;
            sleep(SAVE_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_next_process_has_the_answers_that_still_count() {
        let dir = tempfile::tempdir().unwrap();
        let start = || ResolvedHosts::with_system_search_list(Some(dir.path()));
        let ip = IpAddr::from([192, 0, 2, 1]);
        let expired = [(ip, "expired.test", unix_now() - LIFETIME.as_secs())];
        std::fs::write(dir.path().join(FILE_NAME), serde_json::to_vec(&expired).unwrap()).unwrap();
        let first = start();
        first.insert("a.test", [ip].into_iter());
        first.save().await;
        assert_eq!(start().names(ip), ["a.test".into()]);
        std::fs::write(dir.path().join(FILE_NAME), "[[").unwrap();
        assert!(start().names(ip).is_empty());
    }
}
