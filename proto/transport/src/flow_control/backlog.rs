//! Lets new streams wait for the server's memory, like connections in a TCP backlog.

use super::FlowControl;
use causeway_runtime::memory::{self, AdmissionClass, MemoryLimitError, MemoryReserveSlot};
use causeway_wire::data::BacklogNotice;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

const NOTICE_INTERVAL: Duration = Duration::from_millis(250);
const EXHAUSTION_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Covers a retransmission, and the reply to the last stream that has waited.
const NOTICE_LIFETIME: Duration = Duration::from_secs(3);
const MIN_PAUSE: Duration = Duration::from_millis(500);
const LATE_ACCEPTANCE: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct BacklogState {
    sent_at: Option<Instant>,
    /// When the peer's last notice expires.
    valid_until: Option<Instant>,
    /// The peer has few streams left, and there is no memory to allow more.
    lacks_streams: bool,
}

impl BacklogState {
    pub(super) fn on_notice(&mut self) {
        self.valid_until = Some(Instant::now() + NOTICE_LIFETIME);
    }
}

impl FlowControl {
    /// Whether a new stream must [wait](Self::wait_for_room).
    pub fn must_queue_streams(&self) -> bool {
        memory::limit().is_some() && (memory::must_queue() || self.lock().backlog.lacks_streams)
    }

    /// Waits until this process has memory for another stream, or a slot of its `class`. Tells the
    /// peer meanwhile.
    ///
    /// # Errors
    /// The stream must be discarded.
    pub async fn wait_for_room(
        &self,
        class: AdmissionClass,
    ) -> Result<Option<MemoryReserveSlot>, MemoryLimitError> {
        let mut admission = pin!(memory::admit_call(class.reserve()));
        loop {
            self.send_backlog_notice();
            if self.must_discard_new_streams() {
                memory::warn_waiting();
                return class.try_reserve().map(Some).ok_or(MemoryLimitError);
            }
            if let Ok(slot) = timeout(EXHAUSTION_CHECK_INTERVAL, &mut admission).await {
                return Ok(slot);
            }
        }
    }

    /// Whether waiting streams would take the last memory, or the peer's last streams. An older
    /// peer does not open them again, so it is refused as late as possible.
    fn must_discard_new_streams(&self) -> bool {
        if !self.uses_credit {
            return memory::is_exhausted();
        }
        memory::expects_exhaustion() || self.lock().backlog.lacks_streams
    }

    /// Sets whether the peer's remaining streams are only for calls with a reserve slot.
    pub fn set_lacks_streams(&self, lacks_streams: bool) {
        if memory::limit().is_some() {
            self.lock().backlog.lacks_streams = lacks_streams;
        }
    }

    /// Waits one interval, while the peer lacks streams because of this process's memory.
    pub async fn withhold_streams(&self) {
        memory::warn_waiting();
        self.send_backlog_notice();
        sleep(NOTICE_INTERVAL).await;
    }

    /// Records that the peer has accepted a stream after `wait`. If it is short of CPU, that shows
    /// that it is working through a backlog.
    pub fn on_acceptance(&self, wait: Duration) {
        if wait > LATE_ACCEPTANCE {
            self.lock().backlog.on_notice();
        }
    }

    /// Sleeps until the `deadline` of a new stream. If this process is paused meanwhile, replies
    /// may be waiting unread, so that counts as a backlog too.
    pub async fn wait_for_deadline(&self, deadline: Instant) {
        let mut now = Instant::now();
        while now < deadline {
            let next = deadline.min(now + MIN_PAUSE);
            sleep_until(next).await;
            now = Instant::now();
            if now > next + MIN_PAUSE {
                self.lock().backlog.on_notice();
            }
        }
    }

    fn send_backlog_notice(&self) {
        let state = &mut *self.lock();
        let is_due = state.backlog.sent_at.is_none_or(|time| time.elapsed() >= NOTICE_INTERVAL);
        if is_due && self.uses_credit {
            state.backlog.sent_at = Some(Instant::now());
            self.send(state, BacklogNotice);
        }
    }

    /// Whether new streams wait for the peer's memory or CPU.
    pub fn has_backlog(&self) -> bool {
        self.backlog_end().is_some()
    }

    /// Waits while they do.
    pub async fn wait_for_backlog(&self) {
        while let Some(end) = self.backlog_end() {
            sleep_until(end).await;
        }
    }

    fn backlog_end(&self) -> Option<Instant> {
        self.lock().backlog.valid_until.filter(|end| Instant::now() < *end)
    }
}
