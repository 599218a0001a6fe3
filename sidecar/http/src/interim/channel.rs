//! Passes interim responses from a request's handler to the task that writes them to the client.
//!
//! Every request has a channel and few use it, so it is one small allocation. Tokio's channel
//! allocates 800 bytes in advance.

use super::MAX_INTERIM;
use crate::head::ResponseHead;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

#[derive(Debug, Default)]
struct InterimChannelState {
    heads: VecDeque<ResponseHead>,
    receiver: Option<Waker>,
}

/// Sends interim responses to a client. Clones share the channel.
#[derive(Clone, Debug, Default)]
pub struct InterimSender(Arc<Mutex<InterimChannelState>>);

#[derive(Debug)]
pub(crate) struct InterimReceiver(InterimSender);

pub(crate) fn interim_channel() -> (InterimSender, InterimReceiver) {
    let sender = InterimSender::default();
    (sender.clone(), InterimReceiver(sender))
}

impl InterimSender {
    /// Queues `head`, or drops it if [`MAX_INTERIM`] are waiting.
    pub fn send(&self, head: ResponseHead) {
        let mut unsent = self.0.lock();
        if unsent.heads.len() < MAX_INTERIM {
            unsent.heads.push_back(head);
        }
        let receiver = unsent.receiver.take();
        drop(unsent);
        if let Some(receiver) = receiver {
            receiver.wake();
        }
    }
}

impl InterimReceiver {
    /// The next head, if one is waiting.
    pub(crate) fn try_recv(&mut self) -> Option<ResponseHead> {
        self.0.0.lock().heads.pop_front()
    }

    /// Waits for the next head, even if no sender is left. Cancel safe.
    pub(crate) fn recv(&mut self) -> impl Future<Output = ResponseHead> {
        poll_fn(|cx| {
            let mut unsent = self.0.0.lock();
            if let Some(head) = unsent.heads.pop_front() {
                return Poll::Ready(head);
            }
            if !unsent.receiver.as_ref().is_some_and(|known| known.will_wake(cx.waker())) {
                unsent.receiver = Some(cx.waker().clone());
            }
            Poll::Pending
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{HeaderMap, StatusCode};
    use std::time::Duration;

    fn head(status: u16) -> ResponseHead {
        ResponseHead::new(StatusCode::from_u16(status).unwrap(), HeaderMap::new(), false)
    }

    #[test]
    fn heads_keep_their_order_and_those_beyond_the_limit_are_dropped() {
        let (sender, mut receiver) = interim_channel();
        (102..130).for_each(|status| sender.send(head(status)));
        let received = std::iter::from_fn(|| receiver.try_recv()).map(|head| head.status.as_u16());
        assert!(received.eq((102..).take(MAX_INTERIM)));
    }

    #[tokio::test]
    async fn a_head_wakes_the_waiting_receiver() {
        let (sender, mut receiver) = interim_channel();
        let waiting = tokio::spawn(async move { receiver.recv().await });
        while sender.0.lock().receiver.is_none() {
            tokio::task::yield_now().await;
        }
        sender.send(head(103));
        let received = tokio::time::timeout(Duration::from_secs(10), waiting).await;
        assert_eq!(received.unwrap().unwrap().status, 103);
    }
}
