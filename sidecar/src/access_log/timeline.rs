//! When each side of a TCP connection last sent and closed, which shows who was waiting at its end.

use causeway_model::ReasonCode;
use causeway_telemetry::{DEFAULT_PATIENCE, FailureReason, MissingResponse};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

/// A connection is idle after this long without data, unless its caller is waiting. It is also the
/// time in which a working server closes its side after the caller.
const QUIET: Duration = Duration::from_secs(1);
/// A caller that sent the last data longer ago is assumed to need no response to it.
const LONGEST_WAIT: Duration = Duration::from_secs(20);

/// An optional time since the start, in microseconds plus one.
#[derive(Debug, Default)]
pub(super) struct TimeCell(AtomicU64);

impl TimeCell {
    pub(super) fn set(&self, time: Duration) {
        self.0.store(u64::try_from(time.as_micros() + 1).unwrap_or(u64::MAX), Relaxed);
    }

    pub(super) fn get(&self) -> Option<Duration> {
        self.0.load(Relaxed).checked_sub(1).map(Duration::from_micros)
    }
}

/// The latest events of a connection.
#[derive(Debug, Default)]
pub(super) struct ConnectionTimeline {
    pub(super) caller_sent: TimeCell,
    server_sent: TimeCell,
    pub(super) caller_closed: TimeCell,
    /// How long the caller waited for the server's first data.
    pub(super) response_time: TimeCell,
    pub(super) has_server_closed_first: AtomicBool,
    /// Later data from the server reaches nobody.
    pub(super) is_caller_gone: AtomicBool,
    has_late_response: AtomicBool,
    has_greeting: AtomicBool,
}

impl ConnectionTimeline {
    pub(super) fn record_server_data(&self, now: Duration) {
        if self.is_caller_gone.load(Relaxed) {
            return self.has_late_response.store(true, Relaxed);
        }
        if self.server_sent.get().is_none() {
            let asked = self.caller_sent.get();
            self.has_greeting.store(asked.is_none(), Relaxed);
            self.response_time.set(now.saturating_sub(asked.unwrap_or_default()));
        }
        self.server_sent.set(now);
    }

    pub(super) fn has_caller_sent_first(&self) -> bool {
        self.caller_sent.get().is_some() && !self.has_greeting.load(Relaxed)
    }

    /// Whether an error at the `end` interrupted nothing.
    pub(super) fn is_idle(&self, end: Duration) -> bool {
        let asked = self.caller_sent.get();
        let answered = self.server_sent.get();
        // applications often reset a connection that one side has already finished with
        let is_over = self.has_server_closed_first.load(Relaxed)
            || self.caller_closed.get() >= answered.or(Some(Duration::ZERO));
        let quiet = if asked > answered { LONGEST_WAIT } else { QUIET };
        let is_quiet = asked.max(answered).unwrap_or_default() + quiet <= end;
        (is_over || is_quiet) && (answered.is_some() || asked.is_none())
    }

    /// What the caller was waiting for at the `end`, if neither the mesh nor a reset by the server
    /// ended the connection.
    pub(super) fn missing_response(&self, end: Duration) -> Option<MissingResponse> {
        let asked = self.caller_sent.get();
        let answered = self.server_sent.get();
        if self.has_server_closed_first.load(Relaxed) {
            let failure = FailureReason::Mesh(ReasonCode::UpstreamClosed);
            return (asked.is_some() && answered.is_none()).then_some(MissingResponse {
                failure,
                gave_up_after: None,
                is_expected: false,
            });
        }
        let closed = self.caller_closed.get().unwrap_or(end);
        let waited = closed.saturating_sub(asked.unwrap_or_default());
        let has_waited = waited >= DEFAULT_PATIENCE;
        let is_stuck = closed + QUIET <= end;
        let is_late = self.has_late_response.load(Relaxed);
        let is_expected = match (asked, answered) {
            (Some(_), None) => is_late || is_stuck && has_waited,
            // a check of the port does not wait for the greeting
            (None, None) if has_waited => false,
            // a caller's last message is often a goodbye or an acknowledgment
            (Some(_), Some(_)) if asked > answered && is_stuck && has_waited => true,
            _ => return None,
        };
        let failure = FailureReason::Mesh(ReasonCode::NoResponse);
        Some(MissingResponse { failure, gave_up_after: Some(waited), is_expected })
    }
}
