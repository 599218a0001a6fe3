//! Readers that stand still, and room beside them for all others.
//!
//! What is received of a connection's streams and not read yet shares one window. Streams that nobody reads would fill it in the end,
//! and nothing more could be said on the connection. So they have half of it, and each beyond that brings a window of its own, as
//! long as there are any left in the process.

use causeway_transport::{Connection, TransportSettings};
use std::convert::Infallible;
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::sleep;

/// A reader that has taken nothing for so long stands still.
const STALL_THRESHOLD: Duration = Duration::from_millis(200);
/// How often one that found no window left looks for one again.
const WINDOW_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The windows that are left for streams whose readers stand still. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct SpareWindows {
    transport: TransportSettings,
    left: Arc<Semaphore>,
}

impl SpareWindows {
    /// What `transport` allows all connections together.
    pub(crate) fn new(transport: &TransportSettings) -> Self {
        let windows = transport.stalled_receive_window / transport.stream_receive_window.max(1);
        Self { transport: transport.clone(), left: Arc::new(Semaphore::new(windows as usize)) }
    }

    /// How many readers may stand still on one connection before they need more.
    fn free_stalls(&self) -> u32 {
        self.transport.connection_receive_window / self.transport.stream_receive_window.max(1) / 2
    }
}

#[derive(Debug, Default)]
struct StallCounts {
    /// How many readers stand still.
    count: u32,
    /// How many windows were taken for them.
    windows: u32,
}

/// The readers of one connection's streams.
#[derive(Debug)]
pub(crate) struct StalledReaders {
    connection: Connection,
    spare: SpareWindows,
    stalls: Mutex<StallCounts>,
}

/// One that stands still.
struct StallGuard<'a>(&'a StalledReaders);

impl StalledReaders {
    pub(super) fn new(connection: Connection, spare: &SpareWindows) -> Self {
        Self { connection, spare: spare.clone(), stalls: Mutex::default() }
    }

    /// The connection.
    pub(crate) fn connection(&self) -> &Connection {
        &self.connection
    }

    /// To be polled while a reader takes nothing, and dropped when it does again. Sees to it that others are not stalled by it.
    pub(crate) async fn track_stall(&self) -> Infallible {
        sleep(STALL_THRESHOLD).await;
        self.change(|count| count.saturating_add(1));
        let _guard = StallGuard(self);
        while self.lacks_windows() {
            sleep(WINDOW_RETRY_INTERVAL).await;
            self.change(|count| count);
        }
        pending().await
    }

    /// Whether readers stand still that no window was left for, so that others may be stalled by them.
    pub(crate) fn lacks_windows(&self) -> bool {
        let stalls = self.lock();
        stalls.windows < stalls.count.saturating_sub(self.spare.free_stalls())
    }

    /// Changes how many stand still, and takes or gives back what that needs.
    fn change(&self, change: impl FnOnce(u32) -> u32) {
        let mut stalls = self.lock();
        stalls.count = change(stalls.count);
        let (before, wanted) = (stalls.windows, stalls.count.saturating_sub(self.spare.free_stalls()));
        while stalls.windows < wanted
            && let Ok(window) = self.spare.left.try_acquire()
        {
            window.forget();
            stalls.windows += 1;
        }
        if stalls.windows > wanted {
            self.spare.left.add_permits((stalls.windows - wanted) as usize);
            stalls.windows = wanted;
        }
        if stalls.windows != before {
            self.spare.transport.extend_receive_window(&self.connection, stalls.windows);
        }
    }

    fn lock(&self) -> MutexGuard<'_, StallCounts> {
        self.stalls.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for StallGuard<'_> {
    fn drop(&mut self) {
        self.0.change(|count| count.saturating_sub(1));
    }
}
