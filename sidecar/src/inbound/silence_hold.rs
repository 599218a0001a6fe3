//! Holds inbound calls after this sidecar was paused or cut off, until it has the policies and
//! revocations that it missed. What has waited meanwhile would otherwise be delivered first.

use super::policy_barrier::PolicyBarrier;
use causeway_transport::{Overlay, PacketSource};
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::task::{Context, Poll, Waker, ready};
use tokio::sync::Notify;

/// How a call arrives, which decides what silence can have delayed it.
#[derive(Clone, Copy)]
pub(super) enum CallPath {
    OwnCluster,
    /// Always through a gateway.
    OtherCluster,
    /// It can arrive before any packet has ended the silence.
    OutsideOverlay,
}

/// Holds nothing unless [`run`](Self::run) is running.
pub(crate) struct SilenceHold {
    overlay: Overlay,
    calls: HeldTasks,
    /// Tasks that only move the data of a call, and that the call's task ends if it is denied.
    data: HeldTasks,
    pub(super) barrier: PolicyBarrier,
    has_held: Notify,
}

impl SilenceHold {
    pub(crate) fn new(overlay: Overlay) -> Arc<Self> {
        Arc::new(Self {
            overlay,
            calls: HeldTasks::new(),
            data: HeldTasks::new(),
            barrier: PolicyBarrier::new(),
            has_held: Notify::new(),
        })
    }

    /// Calls `refresh` whenever calls are held. It returns whether a gateway has responded.
    pub(crate) async fn run<F: Future<Output = bool>>(&self, refresh: impl Fn() -> F) {
        self.calls.release(0);
        self.data.release(0);
        // an outage of only the gateways delays calls once
        let mut gateway_outage = None;
        loop {
            self.wait_held([&self.calls, &self.data]).await;
            let gateways = self.overlay.silence_changed_at(PacketSource::Gateways);
            let anyone = self.overlay.silence_changed_at(PacketSource::Anyone);
            let network_works = !self.overlay.is_silent(PacketSource::Anyone);
            if gateway_outage != Some(gateways) {
                let is_current = refresh().await;
                tracing::debug!(is_current, "serving calls again after a silence");
                gateway_outage = (network_works && !is_current).then_some(gateways);
            }
            self.calls.release(gateways.max(anyone));
            tokio::select! {
                () = self.barrier.wait() => self.data.release(gateways.max(anyone)),
                // a later silence keeps them from the barrier
                () = self.wait_held([&self.calls]) => {}
            }
        }
    }

    async fn wait_held<const N: usize>(&self, groups: [&HeldTasks; N]) {
        while groups.iter().all(|tasks| tasks.is_empty()) {
            self.has_held.notified().await;
        }
    }

    /// Lets calls end after [`run`](Self::run) was cancelled.
    pub(crate) async fn stop(&self) {
        self.calls.release(u64::MAX);
        self.barrier.wait().await;
        self.data.release(u64::MAX);
    }

    /// Runs `call`, except while it is held.
    pub(super) fn apply<F: Future>(
        &self,
        path: CallPath,
        mut call: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        poll_fn(move |cx| {
            ready!(self.poll_released(path, cx));
            call.as_mut().poll(cx)
        })
    }

    pub(super) fn poll_released(&self, path: CallPath, cx: &Context<'_>) -> Poll<()> {
        self.poll(&self.calls, path, cx)
    }

    pub(super) fn poll_data_released(&self, path: CallPath, cx: &Context<'_>) -> Poll<()> {
        self.poll(&self.data, path, cx)
    }

    fn poll(&self, tasks: &HeldTasks, path: CallPath, cx: &Context<'_>) -> Poll<()> {
        let silence = match path {
            CallPath::OwnCluster => self.overlay.silence_ended_at(PacketSource::Anyone),
            CallPath::OtherCluster => self.overlay.silence_ended_at(PacketSource::Gateways),
            CallPath::OutsideOverlay => self.overlay.silence_changed_at(PacketSource::Anyone),
        };
        let polled = tasks.poll_released(silence, cx);
        if polled.is_pending() {
            self.has_held.notify_one();
        }
        polled
    }
}

struct HeldTasks {
    /// Silences that began or ended up to this time of the overlay are dealt with.
    checked_until: AtomicU64,
    wakers: Mutex<Vec<Waker>>,
}

impl HeldTasks {
    fn new() -> Self {
        Self { checked_until: u64::MAX.into(), wakers: Mutex::default() }
    }

    fn is_empty(&self) -> bool {
        self.wakers.lock().is_empty()
    }

    fn poll_released(&self, silence: u64, cx: &Context<'_>) -> Poll<()> {
        let is_held = || silence > self.checked_until.load(Acquire);
        if is_held() {
            let mut wakers = self.wakers.lock();
            if is_held() {
                wakers.push(cx.waker().clone());
                return Poll::Pending;
            }
        }
        Poll::Ready(())
    }

    fn release(&self, checked_until: u64) {
        self.checked_until.store(checked_until, Release);
        let wakers = std::mem::take(&mut *self.wakers.lock());
        wakers.into_iter().for_each(Waker::wake);
    }
}
