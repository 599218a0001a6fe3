//! Long-lived connections and UDP flows survive gateway kills without losing stream data.

use crate::traffic::SLOWEST;
use causeway_runtime::limits::raise_nofile;
use causeway_test_mesh::{Mesh, SOON, Service, Sidecar, is_measured, wait_until, within};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// Size of each message, in bytes.
const SIZE: usize = 600;
/// Pause between messages.
const PAUSE: Duration = Duration::from_millis(250);
/// How long a flow waits for a reply. Lost datagrams are not resent.
const ANSWER: Duration = Duration::from_millis(500);

/// Numbers of connections and flows that a debug build handles on two shared cores.
const FEW: (usize, usize) = (100, 20);
/// The same with `CAUSEWAY_SLOW=1`.
const MANY: (usize, usize) = (1_000, 200);

/// Progress of one connection or flow.
#[derive(Default)]
struct EchoStats {
    /// Number of echoes received.
    answers: AtomicU64,
    /// Longest round trip, in microseconds.
    slowest: AtomicU64,
}

impl EchoStats {
    fn answered(&self, after: Duration) {
        self.slowest.fetch_max(after.as_micros().try_into().unwrap(), Ordering::Relaxed);
        self.answers.fetch_add(1, Ordering::Relaxed);
    }
}

/// The state of the task that drives one connection or flow.
struct EchoClient {
    id: u64,
    seen: Arc<EchoStats>,
    stop: watch::Receiver<bool>,
}

/// Connections and flows that repeatedly send data and verify the echo.
struct LongLivedLoad {
    runtime: Runtime,
    stop: watch::Sender<bool>,
    seen: Vec<Arc<EchoStats>>,
    streams: Vec<JoinHandle<io::Result<u64>>>,
    flows: Vec<JoinHandle<io::Result<()>>>,
}

impl LongLivedLoad {
    fn start(streams: usize, tcp: SocketAddr, flows: usize, udp: SocketAddr) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let seen: Vec<Arc<EchoStats>> = (0..streams + flows).map(|_| Arc::default()).collect();
        let stop = watch::Sender::new(false);
        let of = |at: usize| EchoClient {
            id: at as u64,
            seen: seen[at].clone(),
            stop: stop.subscribe(),
        };
        let streams = (0..streams).map(|at| runtime.spawn(stream(tcp, of(at)))).collect::<Vec<_>>();
        let flows =
            (streams.len()..seen.len()).map(|at| runtime.spawn(flow(udp, of(at)))).collect();
        Self { runtime, stop, seen, streams, flows }
    }

    /// Waits until every connection and flow has completed a new round trip.
    #[track_caller]
    fn wait_progress(&self, what: &str) {
        let answers = || self.seen.iter().map(|seen| seen.answers.load(Ordering::Relaxed));
        // The first reply may belong to an earlier message.
        let goals: Vec<u64> = answers().map(|count| count + 2).collect();
        let behind = || answers().zip(&goals).filter(|(count, goal)| count < goal).count();
        let ended = || {
            self.streams.iter().any(JoinHandle::is_finished)
                || self.flows.iter().any(JoinHandle::is_finished)
        };
        wait_until(SOON, &format!("all go on after {what}"), || {
            assert!(!ended(), "{what}: one has ended, {} are behind", behind());
            behind() == 0
        });
    }

    /// The longest round trip since the last call.
    fn slowest(&self) -> Duration {
        let slowest = self.seen.iter().map(|seen| seen.slowest.swap(0, Ordering::Relaxed));
        Duration::from_micros(slowest.max().unwrap_or(0))
    }

    /// Stops the load and returns the TCP bytes sent in each direction. Panics if a connection or
    /// flow failed.
    #[track_caller]
    fn assert_no_failures(self) -> u64 {
        self.stop.send_replace(true);
        let mut carried = 0;
        for (at, task) in self.streams.into_iter().enumerate() {
            carried += self
                .runtime
                .block_on(task)
                .unwrap()
                .unwrap_or_else(|error| panic!("connection {at}: {error}"));
        }
        for (at, task) in self.flows.into_iter().enumerate() {
            self.runtime
                .block_on(task)
                .unwrap()
                .unwrap_or_else(|error| panic!("flow {at}: {error}"));
        }
        carried
    }
}

/// The payload that client `id` sends at byte offset `said`.
fn words(id: u64, said: u64) -> Vec<u8> {
    let mut state = id.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ said;
    let mut next = || {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 56) as u8
    };
    (0..SIZE).map(|_| next()).collect()
}

fn other(what: &str) -> io::Error {
    io::Error::other(what.to_owned())
}

async fn stream(addr: SocketAddr, EchoClient { id, seen, stop }: EchoClient) -> io::Result<u64> {
    let mut tcp = TcpStream::connect(addr).await?;
    let mut said = 0;
    let mut heard = [0; SIZE];
    while !*stop.borrow() {
        let words = words(id, said);
        let began = Instant::now();
        tcp.write_all(&words).await?;
        tcp.read_exact(&mut heard).await?;
        if words != heard {
            return Err(other("it heard something else than it said"));
        }
        said += SIZE as u64;
        seen.answered(began.elapsed());
        sleep(PAUSE).await;
    }
    tcp.shutdown().await?;
    match tcp.read(&mut heard).await? {
        0 => Ok(said),
        _ => Err(other("it heard more than it said")),
    }
}

async fn flow(addr: SocketAddr, EchoClient { id, seen, stop }: EchoClient) -> io::Result<()> {
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await?;
    socket.connect(addr).await?;
    let mut said = 0;
    let mut heard = [0; SIZE + 1];
    while !*stop.borrow() {
        let words = words(id, said);
        let began = Instant::now();
        socket.send(&words).await?;
        said += SIZE as u64;
        let answer = async {
            loop {
                let length = socket.recv(&mut heard).await?;
                // Skip late replies to earlier datagrams.
                if heard[..length] == words[..] {
                    return io::Result::Ok(());
                }
            }
        };
        if let Ok(answer) = timeout(ANSWER, answer).await {
            answer?;
            seen.answered(began.elapsed());
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

/// Starts a UDP echo server, which runs until the process exits.
pub(crate) fn echo_datagrams() -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let addr = socket.local_addr().unwrap();
    std::thread::spawn(move || {
        let mut buffer = [0; 2048];
        loop {
            match socket.recv_from(&mut buffer) {
                Ok((length, from)) => drop(socket.send_to(&buffer[..length], from)),
                // A reply to a closed flow is refused.
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => {}
                Err(error) => panic!("an application cannot receive: {error}"),
            }
        }
    });
    addr
}

/// How many connections of `sidecar` ended abnormally.
fn broken(sidecar: &Sidecar) -> f64 {
    let scrape = sidecar.scrape();
    let outcomes = |reason| scrape.sum("causeway_sidecar_outcomes_total", reason);
    outcomes("") - outcomes("reason=\"done\"")
}

#[test]
fn killing_gateways_in_turn_breaks_no_connection_or_flow() {
    raise_nofile().unwrap();
    let slow = is_measured();
    let (streams, flows) = if slow { MANY } else { FEW };
    let mesh = Mesh::new("outages");
    let (mut iad, mut phx) = mesh.pair(2);
    let service = Service::echo();
    let datagrams = echo_datagrams();
    let pay = mesh
        .sidecar(&phx, "pay")
        .serve("payments.shop:80", service.addr())
        .serve("payments.shop:53/udp", datagrams)
        .start();
    let web =
        mesh.sidecar(&iad, "web").listen("payments.shop:80").listen("payments.shop:53/udp").start();
    mesh.ok(&["export", "payments.shop", "--context", "phx"]);
    mesh.wait_offer("iad", "payments.shop", "phx", 1);
    mesh.wait_offer("iad-2", "payments.shop", "phx", 1);
    let talks = LongLivedLoad::start(
        streams,
        web.addr("payments.shop:80"),
        flows,
        web.addr("payments.shop:53/udp"),
    );
    talks.wait_progress("the start");
    println!(
        "{streams} connections and {flows} flows, the slowest answer before: {:?}",
        talks.slowest()
    );
    // Connections may have been retried at startup, if the application could not accept them all at
    // once.
    let before = (broken(&web), broken(&pay));

    for (cluster, own) in [(&mut iad, &web), (&mut phx, &pay)] {
        // A connection may move when a gateway returns, so go on until the one in use was killed.
        for turn in 0.. {
            let switches = own.scrape().sum("causeway_overlay_gateway_switches_total", "");
            if turn >= 2 && switches >= 1.0 {
                break;
            }
            assert!(turn < 20, "the gateway that {} used was never killed", own.process.name());
            let gateway = &mut cluster.gateways[turn % 2];
            let name = gateway.process.name().to_owned();
            gateway.process.kill();
            talks.wait_progress(&format!("{name} is killed"));
            let slowest = talks.slowest();
            println!("{name} killed: the slowest answer took {slowest:?}");
            // A debug build on shared cores can stall for a while.
            let most = within(SLOWEST);
            assert!(slowest < most, "{name} killed: an answer took {slowest:?}");
            gateway.restart();
            gateway.wait_ready();
            for sidecar in [&web, &pay] {
                let alive = || sidecar.scrape().sum("causeway_overlay_gateways_alive", "") >= 2.0;
                wait_until(SOON, "the sidecars see both gateways of their cluster", alive);
            }
            talks.wait_progress(&format!("{name} is back"));
        }
    }
    assert_eq!((broken(&web), broken(&pay)), before, "connections ended");
    let begun = web.scrape().sum("causeway_sidecar_udp_flows_total", "direction=\"outbound\"");
    assert_eq!(begun, flows as f64, "each flow is the one that was begun");
    let carried = talks.assert_no_failures();
    println!("{carried} bytes each way, none lost");
    for (sidecar, direction, before) in [(&web, "outbound", before.0), (&pay, "inbound", before.1)]
    {
        let label = format!("direction=\"{direction}\",reason=\"done\"");
        let done =
            || sidecar.scrape().sum("causeway_sidecar_outcomes_total", &label) >= streams as f64;
        wait_until(SOON, "all connections ended well", done);
        assert_eq!(broken(sidecar), before, "{}", sidecar.process.tail());
    }
}
