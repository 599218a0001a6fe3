//! Finds operations that always fail at an endpoint that serves others.
//!
//! The endpoint's failure rate hides them if they are rare, or if other operations fail everywhere.

use std::time::{Duration, Instant};

/// Further entries replace the one that has the fewest failures in a row, and then the oldest.
const MAX_ENTRIES: usize = 64;
/// Calls move after this many failures in a row.
const MIN_FAILURES: u32 = 4;
/// After this many, timeouts no longer count against the endpoint.
const MIN_FAILURES_TO_BLAME: u32 = 2;
/// The number of calls that move before the next try. It doubles with each further failure.
const FIRST_MOVED: u32 = 4;
const MAX_DOUBLINGS: u32 = 6;
/// The longest time until that try, or until one at another endpoint that has failed too.
const RETRY_AFTER: Duration = Duration::from_secs(45);
const RETENTION: Duration = Duration::from_secs(300);

/// Identifies requests that run the same code in the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OperationKey(u64);

impl OperationKey {
    /// Leaves out the segments of `path` that look like IDs: over two digits, or no letter.
    pub fn of_request(method: &str, path: &str) -> Self {
        let is_name = |segment: &&[u8]| {
            segment.iter().any(u8::is_ascii_alphabetic)
                && segment.iter().filter(|byte| byte.is_ascii_digit()).count() <= 2
        };
        let names = path.as_bytes().split(|byte| *byte == b'/').filter(is_name);
        let bytes = names.flatten().chain(method.as_bytes());
        Self(bytes.fold(0, |hash, byte| hash.wrapping_mul(131).wrapping_add(u64::from(*byte))))
    }
}

/// An operation that has failed at an endpoint.
#[derive(Debug)]
struct FailureStreak<K> {
    operation: OperationKey,
    endpoint: K,
    failed_at: Instant,
    failures_in_a_row: u32,
    /// Whether another operation has succeeded there during those failures.
    serves_others: bool,
    calls_to_move: u32,
}

#[derive(Debug)]
pub(super) struct FailingOperations<K>(Vec<FailureStreak<K>>);

impl<K: Copy + Eq> FailingOperations<K> {
    pub(super) fn new() -> Self {
        Self(Vec::new())
    }

    pub(super) fn record_success(&mut self, operation: OperationKey, endpoint: K, now: Instant) {
        self.0.retain(|entry| now < entry.failed_at + RETENTION);
        for entry in self.0.iter_mut().filter(|entry| entry.endpoint == endpoint) {
            if entry.operation == operation {
                entry.failures_in_a_row = 0;
                entry.calls_to_move = 0;
            }
            entry.serves_others = entry.failures_in_a_row > 0;
        }
    }

    pub(super) fn record_failure(&mut self, operation: OperationKey, endpoint: K, now: Instant) {
        let before = self.position(operation, endpoint).map(|at| self.0.swap_remove(at));
        let serves_others = before.as_ref().is_some_and(|entry| entry.serves_others);
        let failures_in_a_row = before.map_or(1, |entry| entry.failures_in_a_row.saturating_add(1));
        let calls_to_move = match failures_in_a_row.checked_sub(MIN_FAILURES) {
            Some(further) if serves_others => FIRST_MOVED << further.min(MAX_DOUBLINGS),
            _ => 0,
        };
        if self.0.len() == MAX_ENTRIES {
            let rank = |at: &usize| (self.0[*at].failures_in_a_row, self.0[*at].failed_at);
            let least = (0..MAX_ENTRIES).min_by_key(rank).unwrap_or(0);
            self.0.swap_remove(least);
        }
        self.0.push(FailureStreak {
            operation,
            endpoint,
            failed_at: now,
            failures_in_a_row,
            serves_others,
            calls_to_move,
        });
    }

    /// Whether this call should leave `endpoint`, which counts toward the next try there.
    pub(super) fn take_move(&mut self, operation: OperationKey, endpoint: K, now: Instant) -> bool {
        let Some(at) = self.position(operation, endpoint) else { return false };
        let entry = &mut self.0[at];
        let Some(left) = entry.calls_to_move.checked_sub(1) else { return false };
        entry.calls_to_move = left;
        now < entry.failed_at + RETRY_AFTER
    }

    /// Whether the latest call of `operation` at `endpoint` has failed, and not long ago.
    pub(super) fn has_failed(&self, operation: OperationKey, endpoint: K, now: Instant) -> bool {
        let entry = self.position(operation, endpoint).map(|at| &self.0[at]);
        entry
            .is_some_and(|entry| entry.failures_in_a_row > 0 && now < entry.failed_at + RETRY_AFTER)
    }

    /// Whether `operation` keeps failing at any endpoint that serves others.
    pub(super) fn keeps_failing(&self, operation: OperationKey) -> bool {
        let mut streaks = self.0.iter().filter(|entry| entry.operation == operation);
        streaks.any(|entry| entry.serves_others && entry.failures_in_a_row >= MIN_FAILURES_TO_BLAME)
    }

    fn position(&self, operation: OperationKey, endpoint: K) -> Option<usize> {
        self.0.iter().position(|entry| entry.operation == operation && entry.endpoint == endpoint)
    }
}
