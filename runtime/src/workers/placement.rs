//! Keeps the tasks of a connection on one worker, and moves them when that has too much work.

use super::{Workers, current_worker};
use std::cell::RefCell;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};
use tokio::net::TcpStream;

thread_local! {
    /// The placement of the task that is being polled.
    static CURRENT: RefCell<Option<WorkerPlacement>> = const { RefCell::new(None) };
}

type BoxedTask = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Spawns `task` with the placement of the calling task, or else on the current runtime.
pub fn spawn_in_place(task: impl Future<Output = ()> + Send + 'static) {
    spawn_boxed_in_place(Box::pin(task));
}

/// Like [`spawn_in_place`], for a task that is already allocated.
pub fn spawn_boxed_in_place(task: Pin<Box<dyn Future<Output = ()> + Send>>) {
    match CURRENT.with_borrow(Clone::clone) {
        Some(placement) => placement.spawn_boxed(task),
        None => drop(tokio::spawn(task)),
    }
}

/// Lets the calling task, and all that share its placement, move to other workers.
pub fn allow_moves() {
    CURRENT.with_borrow(|own| own.iter().for_each(|own| own.0.may_move.store(true, Relaxed)));
}

/// The worker of some related tasks. Clones share it.
#[derive(Clone, Debug)]
pub struct WorkerPlacement(Arc<PlacementState>);

#[derive(Debug)]
struct PlacementState {
    workers: Arc<Workers>,
    worker: AtomicUsize,
    may_move: AtomicBool,
    /// The polls of its tasks in `interval`.
    polls: AtomicU64,
    interval: AtomicU64,
}

impl WorkerPlacement {
    pub(super) fn new(workers: Arc<Workers>, worker: usize) -> Self {
        let worker = worker.into();
        let interval = workers.interval.load(Relaxed).into();
        let (may_move, polls) = Default::default();
        Self(Arc::new(PlacementState { workers, worker, may_move, polls, interval }))
    }

    /// Spawns `task` on the worker.
    pub fn spawn(self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    /// Registers `tcp`, which the calling worker has accepted, with this one.
    ///
    /// # Errors
    /// The kernel has no memory for that. The connection is closed.
    pub fn adopt(&self, tcp: TcpStream) -> std::io::Result<TcpStream> {
        let worker = self.0.worker.load(Relaxed);
        if worker == current_worker() {
            return Ok(tcp);
        }
        let _runtime = self.0.workers.worker(worker).handle.enter();
        TcpStream::from_std(tcp.into_std()?)
    }

    fn spawn_boxed(self, task: BoxedTask) {
        let worker = self.0.worker.load(Relaxed);
        let placed = PlacedTask { placement: Some(self.clone()), worker, task: Some(task) };
        self.0.workers.worker(worker).handle.spawn(placed);
    }

    /// Counts a poll on `worker`, and returns whether the task still belongs there.
    #[inline]
    fn stays_on(&self, worker: usize) -> bool {
        let PlacementState { workers, polls, interval, .. } = &*self.0;
        if self.0.worker.load(Relaxed) != worker {
            return false;
        }
        let now = workers.interval.load(Relaxed);
        if interval.load(Relaxed) != now {
            let last = interval.swap(now, Relaxed);
            let weight = polls.swap(0, Relaxed);
            if let Some(to) = self.destination(worker, (last + 1 == now).then_some(weight)) {
                self.0.worker.store(to, Relaxed);
                workers.metrics.worker_moves.inc();
                return false;
            }
        }
        // only this worker counts here
        polls.store(polls.load(Relaxed) + 1, Relaxed);
        workers.count_poll(worker);
        true
    }

    /// Where to move: away from a retired worker, or if `weight` fits in the worker's surplus. A
    /// heavier connection would only overload the recipient.
    fn destination(&self, from: usize, weight: Option<u64>) -> Option<usize> {
        let workers = self.0.may_move.load(Relaxed).then_some(&self.0.workers)?;
        let worker = workers.worker(from);
        let active = workers.active.load(Relaxed);
        if from >= active {
            return Some(usize::try_from(workers.metrics.worker_moves.get()).ok()? % active);
        }
        let take = |surplus: u64| surplus.checked_sub(weight?.max(1));
        worker.surplus.try_update(Relaxed, Relaxed, take).ok()?;
        Some(worker.recipient.load(Relaxed))
    }
}

/// A task that spawns itself on another worker when it is polled after a move.
struct PlacedTask {
    placement: Option<WorkerPlacement>,
    worker: usize,
    task: Option<BoxedTask>,
}

/// Takes a task's placement back from [`CURRENT`], also after a panic.
struct PlacementScope<'a>(&'a mut Option<WorkerPlacement>);

impl Drop for PlacementScope<'_> {
    fn drop(&mut self) {
        *self.0 = CURRENT.take();
    }
}

impl Future for PlacedTask {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { placement, worker, task } = self.get_mut();
        if let Some(moved) = placement.take_if(|placement| !placement.stays_on(*worker))
            && let Some(task) = task.take()
        {
            moved.spawn_boxed(task);
        }
        let Some(task) = task else { return Poll::Ready(()) };
        CURRENT.set(placement.take());
        let _scope = PlacementScope(placement);
        task.as_mut().poll(cx)
    }
}
