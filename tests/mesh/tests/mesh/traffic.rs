//! Background load generators.

use causeway_test_mesh::{SOON, get, is_measured, uninterrupted, wait_until};
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Maximum request duration while a gateway dies. Far above the 200 ms target, because other tests
/// share the cores.
pub(crate) const SLOWEST: Duration = Duration::from_secs(2);

/// Sends requests until it is stopped.
pub(crate) struct Traffic {
    stop: Arc<AtomicBool>,
    done: Arc<AtomicU64>,
    threads: Vec<JoinHandle<Vec<String>>>,
}

impl Traffic {
    /// Sends small and large requests as fast as possible. Unless the run is measured, it pauses to
    /// leave CPU time for other tests.
    pub(crate) fn start(addr: SocketAddr) -> Self {
        let every = if is_measured() { Duration::ZERO } else { Duration::from_millis(50) };
        Self::of(addr, &["/", "/", "/", "/bytes/2000000"], every)
    }

    /// Sends about `rate` small requests per second from eight threads, each request on its own
    /// connection.
    pub(crate) fn paced(addr: SocketAddr, rate: u32) -> Self {
        Self::of(addr, &["/"; 8], Duration::from_secs(8) / rate)
    }

    fn of(addr: SocketAddr, paths: &[&'static str], every: Duration) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let done = Arc::new(AtomicU64::new(0));
        let threads = paths.iter().map(|&path| {
            let stop = stop.clone();
            let done = done.clone();
            std::thread::spawn(move || {
                let mut failures = Vec::new();
                let mut next = Instant::now();
                while !stop.load(Ordering::Relaxed) {
                    let began = Instant::now();
                    match get(addr, path) {
                        Ok(answer)
                            if answer.status == 200
                                && (path != "/" || began.elapsed() < SLOWEST) => {}
                        other => {
                            failures.push(format!("{path} after {:?}: {other:?}", began.elapsed()))
                        }
                    }
                    done.fetch_add(1, Ordering::Relaxed);
                    // Catch up after a slow request, by at most `SLOWEST`.
                    next = (next + every).max(began.checked_sub(SLOWEST).unwrap_or(began));
                    std::thread::sleep(next.saturating_duration_since(Instant::now()));
                }
                failures
            })
        });
        let threads = threads.collect();
        Self { stop, done, threads }
    }

    /// The number of completed requests.
    pub(crate) fn done(&self) -> u64 {
        self.done.load(Ordering::Relaxed)
    }

    /// Waits until `count` more requests are done.
    #[track_caller]
    pub(crate) fn wait_progress(&self, count: u64) {
        wait_for_more(&self.done, count, "requests go on");
    }

    /// Stops the load and returns the failures.
    pub(crate) fn end(self) -> Vec<String> {
        self.stop.store(true, Ordering::Relaxed);
        self.threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    }

    /// Stops the load. Panics if a request failed.
    #[track_caller]
    pub(crate) fn assert_no_failures(self) {
        let failures = self.end();
        assert!(failures.is_empty(), "{} failures: {failures:?}", failures.len());
    }
}

/// Repeatedly opens a connection and verifies an echo.
pub(crate) struct ConnectionLoad {
    stop: Arc<AtomicBool>,
    done: Arc<AtomicU64>,
    threads: Vec<JoinHandle<ConnectionResults>>,
}

/// The results of one thread.
#[derive(Default)]
struct ConnectionResults {
    failed: Vec<String>,
    slowest: Duration,
}

impl ConnectionLoad {
    pub(crate) fn start(addr: SocketAddr, threads: usize) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let done = Arc::new(AtomicU64::new(0));
        let pause = Duration::from_millis(if is_measured() { 2 } else { 20 });
        let thread = |_| {
            let stop = stop.clone();
            let done = done.clone();
            std::thread::spawn(move || {
                let mut made = ConnectionResults::default();
                while !stop.load(Ordering::Relaxed) {
                    let began = Instant::now();
                    if let Err(error) = try_echo(addr) {
                        made.failed.push(format!("after {:?}: {error}", began.elapsed()));
                    }
                    made.slowest = made.slowest.max(began.elapsed());
                    done.fetch_add(1, Ordering::Relaxed);
                    std::thread::sleep(pause);
                }
                made
            })
        };
        let threads = (0..threads).map(thread).collect();
        Self { stop, done, threads }
    }

    /// Waits until `count` more connections have completed.
    #[track_caller]
    pub(crate) fn wait_progress(&self, count: u64) {
        wait_for_more(&self.done, count, "connections are made");
    }

    /// Stops the load, and returns the number of connections and the longest duration. Panics if
    /// one failed.
    #[track_caller]
    pub(crate) fn assert_no_failures(self) -> (u64, Duration) {
        self.stop.store(true, Ordering::Relaxed);
        let made: Vec<ConnectionResults> =
            self.threads.into_iter().map(|thread| thread.join().unwrap()).collect();
        let failed: Vec<&String> = made.iter().flat_map(|made| &made.failed).collect();
        let done = self.done.load(Ordering::Relaxed);
        assert!(failed.is_empty(), "{} of {done} connections failed: {failed:?}", failed.len());
        (done, made.iter().map(|made| made.slowest).max().unwrap_or_default())
    }
}

/// A connection that sends to an echo server every 20 ms. Closed on drop.
pub(crate) struct EchoStream {
    stream: TcpStream,
    /// When the last reply arrived.
    answered: Arc<Mutex<Instant>>,
}

impl EchoStream {
    /// Connects to the echo server at `addr`.
    #[track_caller]
    pub(crate) fn start(addr: SocketAddr) -> Self {
        let stream = echoing(addr);
        stream.set_read_timeout(None).unwrap();
        let answered = Arc::new(Mutex::new(Instant::now()));
        let [mut writer, mut reader] = [(); 2].map(|()| stream.try_clone().unwrap());
        std::thread::spawn(move || {
            while writer.write_all(b"ping").is_ok() {
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        let last = answered.clone();
        std::thread::spawn(move || {
            while uninterrupted(|| reader.read(&mut [0; 4096])).is_ok_and(|count| count > 0) {
                *last.lock().unwrap() = Instant::now();
            }
        });
        Self { stream, answered }
    }

    /// Waits for the next reply and returns how long that took.
    #[track_caller]
    pub(crate) fn wait_progress(&self) -> Duration {
        let now = Instant::now();
        wait_until(SOON, "answers come", || *self.answered.lock().unwrap() > now)
    }
}

impl Drop for EchoStream {
    fn drop(&mut self) {
        // This ends both threads. An error means that the connection is already closed.
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}

/// Waits until `done` has grown by `count`. The deadline applies to each 50, so that a larger count
/// does not need a faster machine.
#[track_caller]
fn wait_for_more(done: &AtomicU64, count: u64, what: &str) {
    let start = done.load(Ordering::Relaxed);
    for goal in (50..count).step_by(50).chain([count]) {
        wait_until(SOON, what, || done.load(Ordering::Relaxed) >= start + goal);
    }
}

/// Opens a connection and verifies one echo.
#[track_caller]
pub(crate) fn echoing(addr: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(SOON)).unwrap();
    echo(&stream).unwrap_or_else(|error| panic!("no echo from {addr}: {error}"));
    stream
}

/// Sends a message and verifies the echo.
pub(crate) fn echo(mut stream: &TcpStream) -> io::Result<()> {
    stream.write_all(b"ping")?;
    let mut answer = [0; 4];
    stream.read_exact(&mut answer)?;
    if &answer == b"ping" { Ok(()) } else { Err(io::Error::other(format!("{answer:?}"))) }
}

/// Whether an echo comes back over a new connection.
pub(crate) fn echoes(addr: SocketAddr) -> bool {
    try_echo(addr).is_ok()
}

fn try_echo(addr: SocketAddr) -> io::Result<()> {
    let stream = TcpStream::connect(addr)?;
    stream.set_read_timeout(Some(SOON))?;
    echo(&stream)
}

/// Waits until the peer closes `stream`, and returns how long that took.
#[track_caller]
pub(crate) fn ended(mut stream: &TcpStream) -> Duration {
    let began = Instant::now();
    let end = uninterrupted(|| stream.read(&mut [0; 1]));
    let hangs = matches!(
        &end,
        Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
    );
    assert!(matches!(end, Err(_) | Ok(0)) && !hangs, "an open stream goes on: {end:?}");
    began.elapsed()
}
