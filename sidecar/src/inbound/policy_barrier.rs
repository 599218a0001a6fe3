//! Waits until the calls whose data moves in another task have checked the current policies.

use super::refusal::StreamRefusal;
use std::future::pending;
use std::pin::Pin;
use tokio::sync::{broadcast, mpsc};
use tokio::task::coop::unconstrained;

/// The barrier is passed when all copies are dropped.
type CheckRequest = mpsc::Sender<()>;

pub(super) struct PolicyBarrier(broadcast::Sender<CheckRequest>);

/// One call's part. A denied call drops it only after it has stopped its data.
pub(super) struct BarrierMember {
    requests: broadcast::Receiver<CheckRequest>,
    current: Option<CheckRequest>,
}

impl PolicyBarrier {
    pub(super) fn new() -> Self {
        Self(broadcast::Sender::new(1))
    }

    pub(super) fn join(&self) -> BarrierMember {
        BarrierMember { requests: self.0.subscribe(), current: None }
    }

    pub(super) async fn wait(&self) {
        let (request, mut dropped) = mpsc::channel(1);
        // fails without members
        drop(self.0.send(request));
        dropped.recv().await;
    }
}

impl BarrierMember {
    /// Awaits `revoked`, and polls it once more for each wait at the barrier.
    pub(super) async fn watch(
        &mut self,
        mut revoked: Pin<&mut impl Future<Output = StreamRefusal>>,
    ) -> StreamRefusal {
        loop {
            let next = async {
                self.current = None;
                match self.requests.recv().await {
                    Ok(request) => self.current = Some(request),
                    Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => pending().await,
                }
            };
            tokio::select! {
                biased;
                refused = unconstrained(revoked.as_mut()) => return refused,
                () = next => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_wire::CloseCode;
    use futures_util::FutureExt;
    use std::pin::pin;

    #[tokio::test]
    async fn it_waits_until_allowed_calls_have_checked_and_denied_ones_have_ended() {
        let barrier = PolicyBarrier::new();
        let mut allowed = barrier.join();
        let mut denied = barrier.join();
        let mut passed = pin!(barrier.wait());
        assert!(passed.as_mut().now_or_never().is_none());
        assert!(allowed.watch(pin!(pending())).now_or_never().is_none());
        denied.watch(pin!(async { CloseCode::Denied.into() })).await;
        assert!(passed.as_mut().now_or_never().is_none());
        drop(denied);
        assert!(passed.now_or_never().is_some());
    }
}
