//! Sequential requests to a service, with a record of the failures.

use crate::gap::{Gap, Gaps};
use causeway_test_mesh::get;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The pause between a client's requests.
const PAUSE: Duration = Duration::from_millis(10);
/// How long requests may still fail after a path is restored, while links and connections recover.
const GRACE: Duration = Duration::from_secs(10);

/// Running clients.
#[derive(Debug)]
pub struct Requests {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    done: AtomicU64,
    gaps: Gaps,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    excused: u64,
    failures: Vec<String>,
    /// Whether the path is currently cut.
    cut: bool,
    /// When the last cut ended.
    cut_until: Option<Instant>,
}

/// The outcomes of the requests.
#[derive(Clone, Debug)]
pub struct RequestReport {
    /// Successful requests.
    pub done: u64,
    /// Requests that failed while the path was cut, or shortly after.
    pub excused: u64,
    /// Requests that failed although a path existed, with their times.
    pub failures: Vec<String>,
    /// The longest interval without a success.
    pub longest: Gap,
}

impl Requests {
    /// Starts `clients` clients of the service at `addr`.
    pub fn start(addr: SocketAddr, clients: usize) -> Self {
        let shared = Arc::new(Shared::default());
        let threads = (0..clients).map(|_| {
            let shared = shared.clone();
            std::thread::spawn(move || shared.run(addr))
        });
        Self { threads: threads.collect(), shared }
    }

    /// Records whether the path to the service is cut.
    pub fn cut(&self, cut: bool) {
        let mut state = self.shared.state.lock().unwrap();
        if state.cut {
            state.cut_until = Some(Instant::now());
        }
        state.cut = cut;
    }

    /// The number of successful requests so far.
    pub fn done(&self) -> u64 {
        self.shared.done.load(Ordering::Relaxed)
    }

    /// The intervals between successful requests.
    pub fn gaps(&self) -> &Gaps {
        &self.shared.gaps
    }

    /// Stops the clients.
    pub fn end(&mut self) -> RequestReport {
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().expect("a client ends well");
        }
        let state = self.shared.state.lock().unwrap();
        RequestReport {
            done: self.shared.done.load(Ordering::Relaxed),
            excused: state.excused,
            failures: state.failures.clone(),
            longest: self.shared.gaps.longest(),
        }
    }
}

impl Shared {
    /// The time of day in log format, for matching failures to log lines.
    fn clock() -> String {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let seconds = now.as_secs() % 86_400;
        let hours = seconds / 3600;
        let minutes = seconds / 60 % 60;
        format!("{hours:02}:{minutes:02}:{:02}.{:03}", seconds % 60, now.subsec_millis())
    }

    fn run(&self, addr: SocketAddr) {
        while !self.stop.load(Ordering::Relaxed) {
            let began = Instant::now();
            match get(addr, "/") {
                Ok(answer) if answer.status == 200 => {
                    self.done.fetch_add(1, Ordering::Relaxed);
                    self.gaps.success();
                }
                failed => self.failed(began, &format!("{failed:?}")),
            }
            std::thread::sleep(PAUSE);
        }
    }

    fn failed(&self, began: Instant, what: &str) {
        let mut state = self.state.lock().unwrap();
        let late = state.cut_until.is_some_and(|until| began < until + GRACE);
        if state.cut || late {
            state.excused += 1;
        } else {
            let time = Self::clock();
            let took = began.elapsed();
            state.failures.push(format!("at {time}, after {took:?}: {what}"));
        }
    }
}
