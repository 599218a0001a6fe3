//! The threads of a data path. Each is a single-threaded runtime, and more start under load.
//!
//! Work stealing would run the tasks of one connection on several threads, which then wait for its
//! lock. Here, they share a [`WorkerPlacement`]: they run on one worker, and only move together.
//! `scaling` decides how many workers get connections, and which one gives some up.

mod placement;
mod scaling;
#[cfg(test)]
mod tests;

pub use placement::{WorkerPlacement, allow_moves, spawn_boxed_in_place, spawn_in_place};

use crate::runtimes::DataRuntime;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use rustix::time::{ClockId, clock_gettime};
use scaling::{LoadShift, WorkerScaler};
use std::cell::Cell;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::runtime::{Handle, Runtime};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The most workers of a process.
pub const MAX_WORKERS: usize = 16;
/// How often the load is measured while there is traffic.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// Measuring starts after this many polls on a worker, so that a quiet process has no timer.
const POLLS_TO_WAKE: u64 = 64;

thread_local! {
    static CURRENT_WORKER: Cell<usize> = const { Cell::new(0) };
}

/// The number of the calling worker, below [`MAX_WORKERS`]. Other threads count as worker 0.
#[inline]
pub fn current_worker() -> usize {
    CURRENT_WORKER.get()
}

crate::metric_set! {
    /// The metrics of the workers.
    pub struct WorkerMetrics {
        /// Workers that get new connections.
        workers_active: Gauge,
        /// Streams from other sidecars, by the worker that accepted them.
        worker_streams: Family<[(&'static str, usize); 1], Counter>,
        /// Connections that were moved to another worker.
        worker_moves: Counter,
    }
}

/// A started worker. It has a cache line of its own, because every poll is counted.
#[derive(Debug)]
#[repr(align(64))]
struct WorkerThread {
    handle: Handle,
    /// Polls of placed tasks in this interval: the unit in which connections are weighed.
    polls: AtomicU64,
    /// Connections with so many polls in the last interval should move to `recipient`.
    surplus: AtomicU64,
    recipient: AtomicUsize,
    streams: Counter,
}

impl WorkerThread {
    fn new(handle: Handle, index: usize, metrics: &WorkerMetrics) -> Self {
        let streams = metrics.worker_streams.get_or_create_owned(&[("worker", index)]);
        Self { handle, polls: 0.into(), surplus: 0.into(), recipient: 0.into(), streams }
    }
}

/// The workers of a process. A thread runs until [`stop`](Self::stop), because the sockets and
/// timers of a moved task stay registered with their first worker.
#[derive(Debug)]
pub struct Workers {
    first: WorkerThread,
    others: [OnceLock<Box<WorkerThread>>; MAX_WORKERS - 1],
    threads: Mutex<Vec<WorkerExit>>,
    stop: CancellationToken,
    /// The first so many get new connections.
    active: AtomicUsize,
    /// The number of the current measuring interval.
    interval: AtomicU64,
    has_traffic: Notify,
    has_warned: AtomicBool,
    metrics: WorkerMetrics,
}

impl Workers {
    /// Starts `count` threads, named `data`, `data-1` and so on. They end when `stop` is cancelled.
    ///
    /// # Errors
    /// A thread or its descriptors could not be allocated.
    pub fn start(count: usize, stop: CancellationToken) -> io::Result<Arc<Self>> {
        let (handle, thread) = start_thread(0, &stop)?;
        let workers = Self { threads: Mutex::new(vec![thread]), ..Self::on(handle, stop) };
        workers.set_active(count)?;
        Ok(Arc::new(workers))
    }

    /// Makes an existing runtime the first worker.
    pub fn on(handle: Handle, stop: CancellationToken) -> Self {
        let metrics = WorkerMetrics::default();
        Self {
            first: WorkerThread::new(handle, 0, &metrics),
            others: Default::default(),
            threads: Mutex::default(),
            stop,
            active: 1.into(),
            interval: 0.into(),
            has_traffic: Notify::new(),
            has_warned: false.into(),
            metrics,
        }
    }

    /// The first worker.
    pub fn handle(&self) -> &Handle {
        &self.first.handle
    }

    /// All started workers.
    pub fn handles(&self) -> impl Iterator<Item = &Handle> {
        self.started().map(|worker| &worker.handle)
    }

    /// Their metrics.
    pub fn metrics(&self) -> &WorkerMetrics {
        &self.metrics
    }

    /// Counts a stream for the calling worker.
    pub fn count_stream(&self) {
        self.worker(current_worker()).streams.inc();
    }

    /// Chooses the worker for a listener's connection number `turn`.
    pub fn place(self: &Arc<Self>, turn: usize) -> WorkerPlacement {
        WorkerPlacement::new(Arc::clone(self), turn % self.active.load(Relaxed))
    }

    /// Gives new connections to the first `count` workers, and starts those that are missing.
    ///
    /// # Errors
    /// A thread or its descriptors could not be allocated.
    pub fn set_active(&self, count: usize) -> io::Result<()> {
        let count = count.clamp(1, MAX_WORKERS);
        let mut threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        for index in self.started().count()..count {
            let (handle, thread) = start_thread(index, &self.stop)?;
            let worker = WorkerThread::new(handle, index, &self.metrics);
            self.others[index - 1].get_or_init(|| Box::new(worker));
            threads.push(thread);
        }
        self.active.store(count, Relaxed);
        self.metrics.workers_active.set(i64::try_from(count).unwrap_or(i64::MAX));
        Ok(())
    }

    /// Adapts to the load, between the current number of workers and `most`. Runs until dropped.
    pub async fn scale(self: Arc<Self>, most: usize) {
        let mut scaler = WorkerScaler::new(self.active.load(Relaxed), most.min(MAX_WORKERS));
        while scaler.has_choice() {
            if scaler.is_at_rest() {
                self.has_traffic.notified().await;
            }
            let (count, transfer) = scaler.update(&self.measure_loads().await);
            if let Err(error) = self.set_active(count)
                && !self.has_warned.swap(true, Relaxed)
            {
                tracing::warn!(%error, "cannot add a proxy thread; check pids.max and ulimit -n");
            }
            match transfer {
                Some(LoadShift { from, to, percent }) => self.shift_load(from, to, percent),
                None => self.shift_load(0, 0, 0),
            }
        }
    }

    /// Starts a new interval, in which up to `percent` of the last one's work moves between two
    /// workers.
    pub fn shift_load(&self, from: usize, to: usize, percent: u64) {
        let percent = if to < self.started().count() { percent } else { 0 };
        for (index, worker) in self.started().enumerate() {
            let polls = worker.polls.swap(0, Relaxed);
            worker.recipient.store(to, Relaxed);
            worker.surplus.store(if index == from { polls * percent / 100 } else { 0 }, Relaxed);
        }
        self.interval.fetch_add(1, Relaxed);
    }

    /// Each worker's CPU use during the next interval, in percent of a core. Waiting for a core
    /// does not count, because another thread would wait too.
    async fn measure_loads(&self) -> Vec<u64> {
        let before = self.cpu_times().await;
        let began = Instant::now();
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let after = self.cpu_times().await;
        let elapsed = began.elapsed().as_micros().max(1);
        let percent = |(after, before): (Duration, Duration)| {
            u64::try_from(after.saturating_sub(before).as_micros() * 100 / elapsed).unwrap_or(100)
        };
        after.into_iter().zip(before).map(percent).collect()
    }

    async fn cpu_times(&self) -> Vec<Duration> {
        let read = || async { Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).ok() };
        let readings: Vec<_> = self.handles().map(|handle| handle.spawn(read())).collect();
        let mut times = Vec::new();
        for reading in readings {
            times.push(reading.await.ok().flatten().unwrap_or_default());
        }
        times
    }

    /// Stops the threads, drops their tasks and waits for that.
    pub async fn stop(&self) {
        self.stop.cancel();
        let threads =
            std::mem::take(&mut *self.threads.lock().unwrap_or_else(PoisonError::into_inner));
        // no runtime is dropped while another still polls tasks, which may use its timers
        let join = || drop(threads.into_iter().map(JoinHandle::join).collect::<Vec<_>>());
        // a panic was already reported when it happened
        let _ = tokio::task::spawn_blocking(join).await;
    }

    fn started(&self) -> impl Iterator<Item = &WorkerThread> {
        let others = self.others.iter().map_while(|worker| worker.get().map(Box::as_ref));
        std::iter::once(&self.first).chain(others)
    }

    #[inline]
    fn worker(&self, index: usize) -> &WorkerThread {
        let other = index.checked_sub(1).and_then(|index| self.others.get(index)?.get());
        other.map_or(&self.first, Box::as_ref)
    }

    #[inline]
    fn count_poll(&self, index: usize) {
        if self.worker(index).polls.fetch_add(1, Relaxed) == POLLS_TO_WAKE {
            self.has_traffic.notify_one();
        }
    }
}

fn start_thread(index: usize, stop: &CancellationToken) -> io::Result<(Handle, WorkerExit)> {
    let name = if index == 0 { "data".to_owned() } else { format!("data-{index}") };
    let stop = stop.clone();
    let (started, handle) = std::sync::mpsc::sync_channel(1);
    let thread = std::thread::Builder::new().name(name).spawn(move || {
        CURRENT_WORKER.set(index);
        // built here, because a failed spawn must not drop a runtime within the caller's
        let runtime = DataRuntime::build().map_err(|error| started.send(Err(error))).ok()?;
        started.send(Ok(runtime.handle().clone())).ok()?;
        runtime.block_on(stop.cancelled());
        Some(StoppedRuntime(Some(runtime)))
    })?;
    Ok((handle.recv().map_err(io::Error::other)??, thread))
}

/// Yields a worker's runtime, with the tasks that were left.
type WorkerExit = JoinHandle<Option<StoppedRuntime>>;

/// Unlike a runtime, this may be dropped within another one.
#[derive(Debug)]
struct StoppedRuntime(Option<Runtime>);

impl Drop for StoppedRuntime {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}
