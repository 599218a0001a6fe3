//! Keeps stalled stream readers from blocking other streams, if the peer is too old for credit.
//!
//! Unread data of all streams shares the connection's receive window, so stalled readers could fill
//! it. They may use half of it. Each further stalled reader widens the window, drawing on a
//! process-wide budget.

use causeway_transport::{Connection, FlowControl, TransportSettings, WindowBudget};
use parking_lot::Mutex;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::sleep;

/// A reader that consumes nothing for this long is stalled.
const STALL_THRESHOLD: Duration = Duration::from_millis(50);
/// How often a stalled reader retries when no spare window is left.
const WINDOW_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The process-wide budgets of extra windows. Clones share state.
#[derive(Clone, Debug)]
pub(crate) struct SpareWindows {
    transport: TransportSettings,
    /// Stream windows for stalled readers.
    left: Arc<Semaphore>,
    /// For credit and fast transfers.
    pub(crate) bulk: WindowBudget,
}

impl SpareWindows {
    /// Sizes the budget from `transport`.
    pub(crate) fn new(transport: &TransportSettings) -> Self {
        let windows = transport.stalled_receive_window / transport.stream_receive_window.max(1);
        Self {
            transport: transport.clone(),
            left: Arc::new(Semaphore::new(windows as usize)),
            bulk: WindowBudget::new(transport, causeway_runtime::memory::limit()),
        }
    }

    /// How many readers may stall on one connection before it needs extra windows.
    fn free_stalls(&self) -> u32 {
        self.transport.connection_receive_window / self.transport.stream_receive_window.max(1) / 2
    }
}

#[derive(Debug, Default)]
struct StallCounts {
    /// The number of stalled readers.
    count: u32,
    /// The extra windows taken for them.
    windows: u32,
}

/// Tracks the stalled readers of one connection.
#[derive(Debug)]
pub(crate) struct StalledReaders {
    flow_control: Arc<FlowControl>,
    spare: SpareWindows,
    stalls: Mutex<StallCounts>,
}

/// Counts a reader as stalled until dropped.
struct StallGuard<'a>(&'a StalledReaders);

impl StalledReaders {
    pub(super) fn new(connection: Connection, spare: &SpareWindows, protocol: u16) -> Self {
        let flow_control = FlowControl::new(connection, &spare.transport, &spare.bulk, protocol);
        Self { flow_control, spare: spare.clone(), stalls: Mutex::default() }
    }

    /// The connection.
    pub(crate) fn connection(&self) -> &Connection {
        self.flow_control.connection()
    }

    /// The connection's windows.
    pub(crate) fn flow_control(&self) -> &Arc<FlowControl> {
        &self.flow_control
    }

    /// Poll this while a reader is blocked, and drop it when the reader resumes. Widens the
    /// connection window as needed.
    pub(crate) async fn track_stall(&self) -> ! {
        if self.flow_control.uses_credit() {
            pending().await
        }
        sleep(STALL_THRESHOLD).await;
        self.change(|count| count.saturating_add(1));
        let _guard = StallGuard(self);
        while self.lacks_windows() {
            sleep(WINDOW_RETRY_INTERVAL).await;
            self.change(|count| count);
        }
        pending().await
    }

    /// Whether some stalled readers got no extra window and may block other streams.
    pub(crate) fn lacks_windows(&self) -> bool {
        let stalls = self.stalls.lock();
        stalls.windows < stalls.count.saturating_sub(self.spare.free_stalls())
    }

    /// Updates the stall count, and acquires or releases windows to match.
    fn change(&self, change: impl FnOnce(u32) -> u32) {
        let mut stalls = self.stalls.lock();
        stalls.count = change(stalls.count);
        let before = stalls.windows;
        let wanted = stalls.count.saturating_sub(self.spare.free_stalls());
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
            let window = u64::from(self.spare.transport.stream_receive_window);
            self.flow_control.set_stalled_window(u64::from(stalls.windows) * window);
        }
    }
}

impl Drop for StallGuard<'_> {
    fn drop(&mut self) {
        self.0.change(|count| count.saturating_sub(1));
    }
}
