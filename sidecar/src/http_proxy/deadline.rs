//! Deadline propagation: each attempt carries the time that remains.

use bytes::Bytes;
use causeway_http::{RequestHead, frame};
use causeway_policy::route::{Deadline, set_time_left};
use std::time::Instant;

/// A request head with its deadline.
#[derive(Clone)]
pub(super) struct DeadlineHead {
    head: RequestHead,
    deadline: Deadline,
}

impl DeadlineHead {
    /// Returns `None` if the request has no deadline.
    pub(super) fn new(head: RequestHead, deadline: Deadline) -> Option<Self> {
        deadline.at().map(|_| Self { head, deadline })
    }

    /// Replaces the first of `frames` with the head, updated with the time remaining now.
    pub(super) fn refresh(&mut self, frames: &mut [Bytes]) {
        let Some(left) = self.deadline.remaining(Instant::now()) else { return };
        set_time_left(&mut self.head.headers, left);
        // if the header makes the head too large, send the head unchanged
        if let (Ok(head), Some(first)) = (frame(&self.head), frames.first_mut()) {
            *first = head;
        }
    }
}
