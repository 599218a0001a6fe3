//! The memory cost of idle and closed connections in a sidecar.

use causeway_runtime::limits::raise_nofile;
use causeway_test_mesh::{
    Cluster, Mesh, Process, SOON, Sidecar, is_measured, skip, wait_for, wait_until,
};
use rustix::process::{Resource, getrlimit};
use std::fs;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

/// Environment variable that names the file to which the application writes its address.
const APPLICATION: &str = "CAUSEWAY_TEST_APPLICATION";
/// Number of concurrent connection attempts.
const AT_ONCE: usize = 32;
/// Timeout for opening all connections.
const ALL: Duration = Duration::from_secs(300);
/// File descriptors that each process may need besides those for connections.
const SPARE: u64 = 500;

/// Connection counts and memory limits.
struct Measure {
    idle: usize,
    /// Bytes per idle connection in each sidecar.
    each: u64,
    warm_up: usize,
    sequential: usize,
    /// Total sidecar growth allowed after all connections have closed, in bytes.
    grown: u64,
}

/// For debug builds on shared cores. With few connections, the cost per connection is imprecise.
const SMALL: Measure =
    Measure { idle: 400, each: 20 << 10, warm_up: 300, sequential: 600, grown: 3 << 20 };
/// With `CAUSEWAY_SLOW=1`, for optimized binaries.
const LARGE: Measure =
    Measure { idle: 10_000, each: 8 << 10, warm_up: 5_000, sequential: 50_000, grown: 2 << 20 };

impl Measure {
    fn usual() -> Self {
        if is_measured() { LARGE } else { SMALL }
    }
}

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

/// Not a test: the echo server for the tests below. It runs in its own process because it needs as
/// many descriptors as the test.
#[test]
#[ignore = "the application of other tests"]
fn application() {
    let Some(file) = std::env::var_os(APPLICATION) else { return };
    raise_nofile().unwrap();
    runtime().block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let text = listener.local_addr().unwrap().to_string();
        let part = std::path::Path::new(&file).with_extension("part");
        fs::write(&part, text).unwrap();
        fs::rename(part, file).unwrap();
        loop {
            let (mut tcp, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let mut heard = [0; 4];
                while tcp.read_exact(&mut heard).await.is_ok()
                    && tcp.write_all(&heard).await.is_ok()
                {}
            });
        }
    });
}

/// A client sidecar and a server sidecar that connect directly.
struct Pair {
    web: Sidecar,
    pay: Sidecar,
    _application: Process,
    _iad: Cluster,
    _mesh: Mesh,
}

impl Pair {
    fn start(name: &str) -> Self {
        let mesh = Mesh::new(name);
        let file = mesh.path("application");
        let limits = mesh.path("limits.toml");
        let own = std::env::current_exe().unwrap();
        let line = format!(
            "{APPLICATION}={} exec {} --ignored --exact idle_connections::application",
            file.display(),
            own.display()
        );
        let application = Process::shell(mesh.dir(), "application", &line);
        fs::write(&limits, "[limits]\nmax-connections = 12000\nmax-streams-per-peer = 12000\n")
            .unwrap();
        let at = wait_for(SOON, "the application listens", || fs::read_to_string(&file).ok()).0;
        let iad = mesh.cluster("iad").start();
        let limits = limits.to_str().unwrap();
        let pay = mesh.sidecar(&iad, "pay").serve("payments.shop:80", at.parse().unwrap());
        // The soft limit is too low, so the sidecars must raise it.
        let pay = pay.flag("--config", limits).descriptors("-Sn 256").start();
        let web = mesh.sidecar(&iad, "web").listen("payments.shop:80");
        let web = web.flag("--config", limits).descriptors("-Sn 256").start();
        Self { web, pay, _application: application, _iad: iad, _mesh: mesh }
    }

    fn addr(&self) -> SocketAddr {
        self.web.addr("payments.shop:80")
    }

    fn sidecars(&self) -> [(&Sidecar, &'static str); 2] {
        [(&self.web, "outbound"), (&self.pay, "inbound")]
    }

    /// Waits until both sidecars have `count` open connections.
    #[track_caller]
    fn wait_open(&self, count: usize) {
        for (sidecar, direction) in self.sidecars() {
            let label = format!("direction=\"{direction}\"");
            let open = || {
                sidecar.scrape().sum("causeway_sidecar_connections_open", &label) == count as f64
            };
            wait_until(SOON, &format!("{count} connections are open, {direction}"), open);
        }
    }

    fn resident(&self) -> [u64; 2] {
        self.sidecars().map(|(sidecar, _)| sidecar.process.anonymous_pss())
    }

    fn descriptors(&self) -> [usize; 2] {
        self.sidecars().map(|(sidecar, _)| {
            let path = format!("/proc/{}/fd", sidecar.process.pid());
            fs::read_dir(path).expect("a running process").count()
        })
    }
}

/// Opens `count` connections and verifies an echo on each.
async fn connect(addr: SocketAddr, count: usize) -> Vec<TcpStream> {
    let mut open = Vec::with_capacity(count);
    let mut made = 0;
    let mut making = JoinSet::new();
    while open.len() < count {
        while made < count && making.len() < AT_ONCE {
            making.spawn(echoing(addr));
            made += 1;
        }
        open.push(making.join_next().await.unwrap().unwrap());
    }
    open
}

async fn echoing(addr: SocketAddr) -> TcpStream {
    let mut tcp = TcpStream::connect(addr).await.unwrap();
    echo(&mut tcp).await;
    tcp
}

async fn echo(tcp: &mut TcpStream) {
    tcp.write_all(b"ping").await.unwrap();
    let mut heard = [0; 4];
    tcp.read_exact(&mut heard).await.unwrap();
    assert_eq!(&heard, b"ping");
}

/// Opens and closes `count` connections sequentially.
async fn one_after_another(addr: SocketAddr, count: usize) {
    for _ in 0..count {
        let mut tcp = echoing(addr).await;
        tcp.shutdown().await.unwrap();
        assert_eq!(tcp.read(&mut [0]).await.unwrap(), 0, "the end of a connection");
    }
}

/// Whether the descriptor limit allows `idle` connections. If not, reports that the test is
/// skipped.
fn room_for(name: &str, idle: usize) -> bool {
    raise_nofile().unwrap();
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let wanted = idle as u64 + SPARE;
    if limit < wanted {
        skip(
            name,
            &format!("{idle} connections need {wanted} descriptors, a process may have {limit}"),
        );
    }
    limit >= wanted
}

#[test]
fn an_idle_connection_costs_little_memory() {
    let measure = Measure::usual();
    if !room_for("idle_connections::an_idle_connection_costs_little_memory", measure.idle) {
        return;
    }
    let pair = Pair::start("idle");
    let runtime = runtime();
    wait_until(SOON, "the first connection", || crate::traffic::echoes(pair.addr()));
    runtime.block_on(one_after_another(pair.addr(), measure.warm_up / 10));
    pair.wait_open(0);
    let before = pair.resident();
    let began = Instant::now();
    let connecting =
        async { tokio::time::timeout(ALL, connect(pair.addr(), measure.idle)).await.unwrap() };
    let mut open = runtime.block_on(connecting);
    println!("{} connections in {:?}", measure.idle, began.elapsed());
    pair.wait_open(measure.idle);
    let after = pair.resident();
    for (((sidecar, direction), before), after) in
        pair.sidecars().into_iter().zip(before).zip(after)
    {
        let each = after.saturating_sub(before) / measure.idle as u64;
        let name = sidecar.process.name();
        println!(
            "{name}, {direction}: {} KiB before, {} KiB with all, {each} bytes for each",
            before >> 10,
            after >> 10
        );
        assert!(
            each < measure.each,
            "{name}: {each} bytes for each of {} connections",
            measure.idle
        );
    }
    // All connections still work.
    runtime.block_on(async {
        for tcp in &mut open {
            echo(tcp).await;
        }
    });
    drop(open);
    pair.wait_open(0);
}

#[test]
fn closed_connections_leak_no_memory_or_descriptors() {
    let measure = Measure::usual();
    let pair = Pair::start("over");
    let runtime = runtime();
    wait_until(SOON, "the first connection", || crate::traffic::echoes(pair.addr()));
    runtime.block_on(one_after_another(pair.addr(), measure.warm_up));
    pair.wait_open(0);
    let memory = pair.resident();
    let descriptors = pair.descriptors();
    let began = Instant::now();
    runtime.block_on(one_after_another(pair.addr(), measure.sequential));
    println!("{} connections, one after the other, in {:?}", measure.sequential, began.elapsed());
    pair.wait_open(0);
    // A scrape is a connection too. At most one per sidecar is still open.
    let left =
        || pair.descriptors().into_iter().zip(descriptors).all(|(now, before)| now <= before + 1);
    wait_until(SOON, "all descriptors are closed", left);
    println!("descriptors: {descriptors:?} before, {:?} after", pair.descriptors());
    for (((sidecar, _), before), after) in
        pair.sidecars().into_iter().zip(memory).zip(pair.resident())
    {
        let name = sidecar.process.name();
        println!("{name}: {} KiB before, {} KiB after", before >> 10, after >> 10);
        assert!(after < before + measure.grown, "{name} has grown from {before} to {after} bytes");
    }
}
