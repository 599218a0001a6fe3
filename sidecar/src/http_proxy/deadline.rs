//! Requests whose callers wait for a time only: whoever is asked is told how much of it is left then.

use bytes::Bytes;
use causeway_http::{RequestHead, frame};
use causeway_policy::route::{Deadline, set_time_left};
use std::time::Instant;

/// The head of such a request.
#[derive(Clone)]
pub(super) struct DeadlineHead {
    head: RequestHead,
    deadline: Deadline,
}

impl DeadlineHead {
    /// None if the caller of the request with `head` waits without end.
    pub(super) fn new(head: RequestHead, deadline: Deadline) -> Option<Self> {
        deadline.at().map(|_| Self { head, deadline })
    }

    /// Puts the head into the place of the first of `said`, as it is for an endpoint that is asked now.
    pub(super) fn refresh(&mut self, frames: &mut [Bytes]) {
        let Some(left) = self.deadline.remaining(Instant::now()) else { return };
        set_time_left(&mut self.head.headers, left);
        // one that is too large with it goes as it came
        if let (Ok(head), Some(first)) = (frame(&self.head), frames.first_mut()) {
            *first = head;
        }
    }
}
