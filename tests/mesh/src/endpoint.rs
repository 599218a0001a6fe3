//! Service endpoints whose application behavior a test can change at run time.

use crate::{Cluster, Mesh, Sidecar, SidecarBuilder, loopback, reset};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

/// The port of every application. Each has its own address, so nothing else can take the port while
/// it is closed.
const PORT: u16 = 9000;
/// The maximum length of a line in a request.
const LINE: u64 = 8192;

/// What an application does with connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behavior {
    /// Responds to an HTTP request with its name, after this delay.
    Answers(Duration),
    /// Responds to an HTTP request with this status.
    Status(u16),
    /// Does not listen.
    Refuses,
    /// Never accepts, and its accept queue is full. Set this only while no client is connecting.
    Hangs,
    /// Reads a request and resets the connection.
    Resets,
    /// Reads a request and closes the connection without a response.
    HangsUp,
    /// Closes connections immediately.
    Closes,
}

impl Behavior {
    /// Responds immediately.
    pub const HEALTHY: Self = Self::Answers(Duration::ZERO);
}

#[derive(Debug)]
struct Shared {
    name: String,
    behavior: Mutex<Behavior>,
    taken: AtomicU64,
    stop: AtomicBool,
}

/// An HTTP server that handles one request per connection.
#[derive(Debug)]
pub struct Application {
    addr: SocketAddr,
    shared: Arc<Shared>,
    listening: Option<(TcpListener, JoinHandle<()>)>,
    /// A listener that never accepts, and the connection that fills its queue.
    hung: Option<(TcpListener, TcpStream)>,
}

impl Application {
    /// Starts an application that responds with `name`.
    pub fn new(name: &str) -> Self {
        let shared = Arc::new(Shared {
            name: name.to_owned(),
            behavior: Mutex::new(Behavior::HEALTHY),
            taken: AtomicU64::new(0),
            stop: AtomicBool::new(false),
        });
        let mut application =
            Self { addr: (loopback(), PORT).into(), shared, listening: None, hung: None };
        application.listen();
        application
    }

    /// Where it listens.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// The number of connections accepted, including health checks.
    pub fn taken(&self) -> u64 {
        self.shared.taken.load(Ordering::Relaxed)
    }

    /// Sets its behavior.
    pub fn is(&mut self, behavior: Behavior) {
        *self.shared.behavior.lock().unwrap_or_else(PoisonError::into_inner) = behavior;
        if let Some((listener, _)) = self.hung.take() {
            stop(&listener);
        }
        match (behavior, &self.listening) {
            (Behavior::Refuses | Behavior::Hangs, Some(_)) => self.close(),
            (Behavior::Refuses | Behavior::Hangs, None) | (_, Some(_)) => {}
            (_, None) => self.listen(),
        }
        if behavior == Behavior::Hangs {
            self.hung = Some(hang(self.addr));
        }
    }

    fn listen(&mut self) {
        let listener = TcpListener::bind(self.addr).expect("the address is this application's own");
        self.shared.stop.store(false, Ordering::Relaxed);
        let shared = Arc::clone(&self.shared);
        let own = listener.try_clone().expect("there are descriptors");
        let thread = std::thread::spawn(move || {
            for stream in listener.incoming() {
                if shared.stop.load(Ordering::Relaxed) {
                    return;
                }
                let Ok(stream) = stream else { continue };
                shared.taken.fetch_add(1, Ordering::Relaxed);
                let shared = Arc::clone(&shared);
                // Ignore connection errors. Tests check them at the client.
                std::thread::spawn(move || drop(serve(stream, &shared)));
            }
        });
        self.listening = Some((own, thread));
    }

    fn close(&mut self) {
        let Some((listener, thread)) = self.listening.take() else { return };
        self.shared.stop.store(true, Ordering::Relaxed);
        // This wakes the thread, which then exits.
        stop(&listener);
        drop(listener);
        thread.join().expect("it cannot panic");
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        self.close();
    }
}

/// Shuts a listener down. If it were only dropped, a process forked by another test could briefly
/// keep it and its address.
fn stop(listener: &TcpListener) {
    rustix::net::shutdown(listener, rustix::net::Shutdown::Both).expect("it listens");
}

/// A listener that never accepts, and the one connection that fills its queue.
fn hang(addr: SocketAddr) -> (TcpListener, TcpStream) {
    let listener = TcpListener::bind(addr).expect("the address is this application's own");
    rustix::net::listen(&listener, 0).expect("the queue of a listener can be made shorter");
    let first = TcpStream::connect(addr).expect("there is room for one");
    (listener, first)
}

fn serve(mut stream: TcpStream, shared: &Shared) -> io::Result<()> {
    let behavior = *shared.behavior.lock().unwrap_or_else(PoisonError::into_inner);
    if behavior == Behavior::Closes {
        return Ok(());
    }
    let mut reader = BufReader::new(stream.try_clone()?);
    loop {
        let mut line = String::new();
        if reader.by_ref().take(LINE).read_line(&mut line)? == 0 {
            return Ok(());
        }
        if line.trim().is_empty() {
            break;
        }
    }
    let status = match behavior {
        Behavior::Answers(after) => {
            std::thread::sleep(after);
            200
        }
        Behavior::Status(status) => status,
        Behavior::Resets => {
            reset(stream);
            return Ok(());
        }
        Behavior::HangsUp | Behavior::Closes | Behavior::Refuses | Behavior::Hangs => return Ok(()),
    };
    let Shared { name, .. } = shared;
    let head = format!("HTTP/1.1 {status} Told\r\nContent-Length: {}\r\n\r\n", name.len());
    stream.write_all(format!("{head}{name}").as_bytes())
}

/// One endpoint of a service.
#[derive(Debug)]
pub struct Endpoint {
    /// The application.
    pub application: Application,
    /// The sidecar in front of it.
    pub sidecar: Sidecar,
}

impl Endpoint {
    /// Starts `count` endpoints of a service port such as `pool.test:80` in `cluster`, and waits
    /// until all are ready. Each responds with the cluster's name and its index. The port is
    /// opaque. `with` adds sidecar flags.
    #[track_caller]
    pub fn start(
        mesh: &Mesh,
        cluster: &Cluster,
        service: &str,
        count: usize,
        with: impl Fn(SidecarBuilder) -> SidecarBuilder,
    ) -> Vec<Self> {
        let service = &format!("{service}/opaque");
        let args = ["token", "create", "--service", service, "--uses", &count.to_string()];
        let token = mesh.ok(&[&args[..], &["--context", cluster.name()]].concat());
        let mut all: Vec<Self> = (0..count)
            .map(|number| {
                let application = Application::new(&format!("{}-{number}", cluster.name()));
                let builder = mesh.sidecar(cluster, &format!("endpoint-{number}")).token(&token);
                let sidecar = with(builder.serve(service, application.addr())).spawn();
                Self { application, sidecar }
            })
            .collect();
        all.iter_mut().for_each(|endpoint| endpoint.sidecar.wait_ready());
        all
    }
}
