//! A progress line on standard error, shown on a terminal for work that takes over a second.

use super::is_capable_terminal;
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

/// Work that takes less shows no progress.
const SHOWN_AFTER: Duration = Duration::from_secs(1);
const FRAME_INTERVAL: Duration = Duration::from_millis(125);
const ERASE_LINE: &str = "\r\u{1b}[K";

/// Whether the cursor is at the end of a progress line.
static IS_SHOWN: AtomicBool = AtomicBool::new(false);

/// Runs `work`, and shows `activity` and the elapsed time while it does.
pub(crate) fn with_progress<R>(activity: &str, work: impl FnOnce() -> R) -> R {
    if !is_capable_terminal(&std::io::stderr()) {
        return work();
    }
    std::thread::scope(|scope| {
        let (_running, finished) = sync_channel(0);
        scope.spawn(move || animate(activity, &finished));
        work()
    })
}

fn animate(activity: &str, finished: &Receiver<()>) {
    let start = Instant::now();
    let mut pause = SHOWN_AFTER;
    for frame in ['|', '/', '-', '\\'].into_iter().cycle() {
        if finished.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
            break;
        }
        let mut stderr = std::io::stderr().lock();
        let seconds = start.elapsed().as_secs();
        let _ = write!(stderr, "{ERASE_LINE}{frame} {activity} ({seconds}s)");
        IS_SHOWN.store(true, Relaxed);
        pause = FRAME_INTERVAL;
    }
    erase(&mut std::io::stderr().lock());
}

/// Removes the progress line, if there is one.
pub(super) fn erase(stderr: &mut impl Write) {
    if IS_SHOWN.swap(false, Relaxed) {
        let _ = stderr.write_all(ERASE_LINE.as_bytes());
    }
}
