//! Probes of simulated sidecars, each from its own socket, at the rate that the gateway allows.

use causeway_model::{ClusterId, WorkloadId};
use causeway_wire::probe::{PROBE_LEN, Probe, ProbeReply, ProbeScope};
use causeway_wire::view::ProbeSecret;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::time::{Duration, Instant};

/// The probe interval for a gateway that a sidecar sends no traffic through.
const INTERVAL: Duration = Duration::from_millis(500);
/// How often to check for due probes.
const TICK: Duration = Duration::from_millis(10);

/// The instance to send probes for.
#[derive(Clone)]
pub(crate) struct Probed {
    pub(crate) gateway: SocketAddr,
    pub(crate) cluster: ClusterId,
    pub(crate) workload: WorkloadId,
    pub(crate) secret: ProbeSecret,
}

struct Prober {
    socket: UdpSocket,
    of: Probed,
    seq: u64,
    cookie: [u8; 16],
    due: Instant,
}

/// Starts the thread that probes; it ends when the sender is dropped.
pub(crate) fn start() -> Sender<Probed> {
    let (sender, receiver) = channel();
    std::thread::spawn(move || run(&receiver));
    sender
}

fn run(receiver: &Receiver<Probed>) {
    let mut probers: Vec<Prober> = Vec::new();
    loop {
        let now = Instant::now();
        loop {
            match receiver.try_recv() {
                Ok(of) => probers.push(Prober::new(of, probers.len(), now)),
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => return,
            }
        }
        probers.iter_mut().filter(|prober| prober.due <= now).for_each(|prober| prober.turn(now));
        std::thread::sleep(TICK.saturating_sub(now.elapsed()));
    }
}

impl Prober {
    fn new(of: Probed, number: usize, now: Instant) -> Self {
        let octet = |value: usize| u8::try_from(value).expect("less than 256");
        // Each needs its own address, because unadmitted senders are rate limited per address.
        let ip = Ipv4Addr::new(127, 18, octet(number / 250), octet(1 + number % 250));
        let socket = UdpSocket::bind((ip, 0)).expect("a free port");
        socket.connect(of.gateway).expect("the gateway's address");
        socket.set_nonblocking(true).expect("a non-blocking socket");
        Self { socket, of, seq: 0, cookie: [0; 16], due: now }
    }

    /// Reads the reply to the last probe and sends the next probe.
    fn turn(&mut self, now: Instant) {
        let mut interval = INTERVAL;
        let mut bytes = [0; PROBE_LEN];
        while let Ok(PROBE_LEN) = self.socket.recv(&mut bytes) {
            if let Some(answer) = ProbeReply::decode(&bytes) {
                self.cookie = answer.cookie;
                interval = interval.max(Duration::from_millis(answer.interval_ms.into()));
            }
        }
        self.seq += 1;
        // The second probe, which carries the cookie, follows immediately.
        self.due = now + if self.seq == 1 { TICK } else { interval };
        let probe = Probe {
            scope: ProbeScope::Workload,
            epoch_bits: self.of.secret.epoch.low_bits(),
            cluster: self.of.cluster,
            sender: self.of.workload.0,
            seq: self.seq,
            cookie: self.cookie,
            in_use: false,
            replies_lost: false,
            offers_return_path: false,
            wants_tunnel: false,
            has_udp: false,
            idle_interval_s: 0,
        };
        // Ignore errors, because another probe follows.
        let _ = self.socket.send(&probe.encode(&self.of.secret.key));
    }
}
