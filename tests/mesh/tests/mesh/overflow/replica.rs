//! An HTTP application with a limited number of workers, which can also be made to fail.

use causeway_test_mesh::Service;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// How long a request occupies a worker. Long, so that the delays of a busy machine matter little.
const WORK: Duration = Duration::from_millis(200);
/// A request that would wait longer for a worker gets 503.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// Responds with its name. Each worker serves five requests per second.
pub(crate) struct Replica {
    state: Arc<ReplicaState>,
    service: Service,
}

struct ReplicaState {
    name: &'static str,
    is_broken: AtomicBool,
    /// When each worker will have finished the requests that it has accepted.
    free_at: Mutex<Vec<Instant>>,
}

impl Replica {
    pub(crate) fn start(name: &'static str, workers: usize) -> Self {
        let free_at = Mutex::new(vec![Instant::now(); workers]);
        let state = Arc::new(ReplicaState { name, is_broken: false.into(), free_at });
        let shared = Arc::clone(&state);
        Self { state, service: Service::tcp(move |stream| shared.serve(&stream)) }
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        self.service.addr()
    }

    /// A broken replica answers 503 at once.
    pub(crate) fn set_broken(&self, is_broken: bool) {
        self.state.is_broken.store(is_broken, Relaxed);
    }
}

impl ReplicaState {
    fn serve(&self, mut stream: &TcpStream) -> io::Result<()> {
        let mut is_last = false;
        for line in BufReader::new(stream).lines() {
            let line = line?;
            is_last |= line.eq_ignore_ascii_case("connection: close");
            if !line.is_empty() {
                continue;
            }
            let delay = self.admit();
            std::thread::sleep(delay.unwrap_or_default());
            let status = if delay.is_some() { "200 OK" } else { "503 Service Unavailable" };
            let head = format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n", self.name.len());
            stream.write_all((head + self.name).as_bytes())?;
            if is_last {
                break;
            }
        }
        Ok(())
    }

    /// Queues a request, and returns the time until it is done.
    fn admit(&self) -> Option<Duration> {
        let mut workers = self.free_at.lock().unwrap();
        let free_at = workers.iter_mut().min()?;
        let now = Instant::now();
        let wait = free_at.saturating_duration_since(now);
        if self.is_broken.load(Relaxed) || wait > MAX_WAIT {
            return None;
        }
        *free_at = now + wait + WORK;
        Some(wait + WORK)
    }
}
