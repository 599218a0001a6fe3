//! Skips polls of futures that have not been woken.
//!
//! One task relays both directions of a connection and watches for its end. Without this filter,
//! every wakeup would poll all of those futures, each taking its own locks.

use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// Polls a pending future again only after it has signaled a wakeup.
#[derive(Debug)]
pub(crate) struct WakeFilter {
    flag: Arc<WakeFlag>,
    /// Sets the flag.
    waker: Waker,
    /// The last poll returned `Pending`.
    pending: bool,
}

/// Records a wakeup and forwards it to the task.
#[derive(Debug)]
struct WakeFlag {
    woken: AtomicBool,
    task: Mutex<Waker>,
}

impl WakeFilter {
    pub(crate) fn new() -> Self {
        let task = Mutex::new(Waker::noop().clone());
        let flag = Arc::new(WakeFlag { woken: AtomicBool::new(false), task });
        Self { waker: Waker::from(Arc::clone(&flag)), flag, pending: false }
    }

    /// Calls `poll`, unless it was pending last time and has not been woken since.
    pub(crate) fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        let moved = self.flag.register(cx.waker());
        let woken = self.flag.woken.swap(false, Ordering::AcqRel);
        if self.pending && !woken && !moved {
            return Poll::Pending;
        }
        let polled = poll(&mut Context::from_waker(&self.waker));
        self.pending = polled.is_pending();
        polled
    }

    /// Forces the next poll. Needed after another waker has replaced this one.
    pub(crate) fn force_next_poll(&mut self) {
        self.pending = false;
    }
}

impl WakeFlag {
    /// Registers `task` for wakeups. Returns whether it replaced a different waker.
    fn register(&self, task: &Waker) -> bool {
        let mut known = self.task.lock();
        let other = !known.will_wake(task);
        if other {
            known.clone_from(task);
        }
        other
    }
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.woken.store(true, Ordering::Release);
        self.task.lock().wake_by_ref();
    }
}

/// Awaits `future`, polling it only after its own wakeups.
pub(crate) async fn poll_when_woken<T>(mut future: Pin<&mut impl Future<Output = T>>) -> T {
    let mut filter = WakeFilter::new();
    poll_fn(|cx| filter.poll(cx, |cx| future.as_mut().poll(cx))).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::sync::atomic::AtomicUsize;

    #[derive(Debug, Default)]
    struct Task(AtomicUsize);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Polls `filter` as `task`, and returns whether the inner future was polled. That future stays
    /// pending and stores its waker in `left`.
    fn asks(filter: &mut WakeFilter, task: &Arc<Task>, left: &mut Option<Waker>) -> bool {
        let waker = Waker::from(Arc::clone(task));
        let mut asked = false;
        let polled: Poll<()> = filter.poll(&mut Context::from_waker(&waker), |cx| {
            asked = true;
            *left = Some(cx.waker().clone());
            Poll::Pending
        });
        assert!(polled.is_pending());
        asked
    }

    #[test]
    fn a_pending_future_is_polled_again_only_after_a_wakeup() {
        let mut filter = WakeFilter::new();
        let task = Arc::new(Task::default());
        let mut left = None;
        assert!(asks(&mut filter, &task, &mut left));
        assert!(!asks(&mut filter, &task, &mut left));
        left.take().unwrap().wake();
        assert_eq!(task.0.load(Ordering::Relaxed), 1);
        assert!(asks(&mut filter, &task, &mut left));
        assert!(!asks(&mut filter, &task, &mut left));
        filter.force_next_poll();
        assert!(asks(&mut filter, &task, &mut left));
    }

    #[test]
    fn another_task_is_woken_from_its_first_poll_on() {
        let mut filter = WakeFilter::new();
        let mut left = None;
        let [before, after] = [(); 2].map(|()| Arc::new(Task::default()));
        assert!(asks(&mut filter, &before, &mut left));
        assert!(asks(&mut filter, &after, &mut left));
        left.take().unwrap().wake();
        assert_eq!([&before, &after].map(|task| task.0.load(Ordering::Relaxed)), [0, 1]);
    }

    #[test]
    fn a_wakeup_during_a_poll_causes_another_poll() {
        let mut filter = WakeFilter::new();
        let ring = |cx: &mut Context<'_>| -> Poll<()> {
            cx.waker().wake_by_ref();
            Poll::Pending
        };
        let mut cx = Context::from_waker(Waker::noop());
        assert!(filter.poll(&mut cx, ring).is_pending());
        assert!(filter.poll(&mut cx, |_| Poll::Ready(())).is_ready());
        // A source that was ready is polled again, because it may have more.
        assert!(filter.poll(&mut cx, |_| Poll::Ready(())).is_ready());
    }

    #[tokio::test]
    async fn a_woken_future_completes() {
        let end = pin!(async {
            tokio::task::yield_now().await;
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            7
        });
        let end = tokio::time::timeout(std::time::Duration::from_secs(10), poll_when_woken(end));
        assert_eq!(end.await.unwrap(), 7);
    }
}
