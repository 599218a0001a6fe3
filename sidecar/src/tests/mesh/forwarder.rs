//! Forwards packets between the test's sidecars, in place of a gateway.

use super::{Cluster, PROBE_SECRET, tag};
use causeway_model::{ClusterId, ServiceHandle, WorkloadId};
use causeway_wire::packet::{DatagramKind, PacketHeader, PacketType};
use causeway_wire::probe::{PROBE_LEN, Probe, ProbeReply, ResponderState, verify, workload_key};
use causeway_wire::{Cid, CidKeys, CidKind};
use std::collections::{HashMap, HashSet};
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

#[derive(Default)]
struct Tables {
    clusters: HashMap<ClusterId, CidKeys>,
    addrs: HashMap<(ClusterId, WorkloadId), SocketAddr>,
    handles: HashMap<ServiceHandle, WorkloadId>,
    tags: HashMap<u64, WorkloadId>,
    /// Drop all QUIC packets.
    cut: bool,
    /// Drop everything to and from this address.
    lost: Option<SocketAddr>,
    /// Delay QUIC packets.
    delay: Duration,
    /// Drop QUIC packets to and from this cluster.
    away: Option<ClusterId>,
    /// Drop QUIC packets to this cluster.
    blocked: Option<ClusterId>,
    /// Set `blocked` to this cluster when it has finished a handshake.
    blocked_after_handshake: Option<ClusterId>,
    /// If set, drop each QUIC packet unless it is in here, and add it.
    seen: Option<HashSet<Vec<u8>>>,
}

/// Replaces the gateways of all clusters: replies to probes and forwards by connection ID.
pub(in crate::tests) struct Forwarder {
    pub(super) addr: SocketAddr,
    tables: Arc<Mutex<Tables>>,
    stop: Arc<AtomicBool>,
}

impl Forwarder {
    pub(in crate::tests) fn start(clusters: &[&Cluster]) -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket2::SockRef::from(&socket).set_recv_buffer_size(4 << 20).unwrap();
        // bounds how long the thread outlives the test
        socket.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
        let addr = socket.local_addr().unwrap();
        let stop = Arc::new(AtomicBool::new(false));
        let clusters = clusters.iter().map(|cluster| (cluster.facts.id, cluster.keys())).collect();
        let tables = Arc::new(Mutex::new(Tables { clusters, ..Tables::default() }));
        let shared = Arc::clone(&tables);
        let stopped = Arc::clone(&stop);
        let (delayed, due) =
            std::sync::mpsc::sync_channel::<(Instant, Vec<u8>, SocketAddr)>(100_000);
        let later = socket.try_clone().unwrap();
        std::thread::spawn(move || {
            for (at, bytes, to) in due {
                std::thread::sleep(at.saturating_duration_since(Instant::now()));
                let _ = later.send_to(&bytes, to);
            }
        });
        std::thread::spawn(move || {
            let mut buffer = [0; 65_536];
            while !stopped.load(Ordering::Relaxed) {
                let Ok((length, from)) = socket.recv_from(&mut buffer) else { continue };
                let mut tables = shared.lock().unwrap();
                let (bytes, to) = match DatagramKind::classify(buffer[0]) {
                    DatagramKind::Probe => match tables.answer(&buffer[..length], from) {
                        Some(answer) => (answer.to_vec(), from),
                        None => continue,
                    },
                    DatagramKind::Quic => match tables.route(&buffer[..length], from) {
                        Some(to) if !tables.delay.is_zero() => {
                            let _ = delayed.try_send((
                                Instant::now() + tables.delay,
                                buffer[..length].to_vec(),
                                to,
                            ));
                            continue;
                        }
                        Some(to) => (buffer[..length].to_vec(), to),
                        None => continue,
                    },
                    DatagramKind::Envelope => continue,
                };
                if tables.lost.is_some_and(|lost| lost == from || lost == to) {
                    continue;
                }
                drop(tables);
                let _ = socket.send_to(&bytes, to);
            }
        });
        Self { addr, tables, stop }
    }

    /// Starts or stops dropping QUIC packets. Probes always get replies.
    pub(in crate::tests) fn cut(&self, cut: bool) {
        self.tables.lock().unwrap().cut = cut;
    }

    /// Drops packets and probes to and from the sidecar at `addr`.
    pub(in crate::tests) fn lose(&self, addr: SocketAddr) {
        self.tables.lock().unwrap().lost = Some(addr);
    }

    /// Drops QUIC packets to and from a cluster.
    pub(in crate::tests) fn cut_off(&self, cluster: Option<&Cluster>) {
        self.tables.lock().unwrap().away = cluster.map(|cluster| cluster.facts.id);
    }

    /// Delays QUIC packets in each direction.
    pub(in crate::tests) fn delay(&self, delay: Duration) {
        self.tables.lock().unwrap().delay = delay;
    }

    /// Drops QUIC packets to a cluster, but not those from it.
    pub(in crate::tests) fn block_replies(&self, cluster: Option<&Cluster>) {
        self.tables.lock().unwrap().blocked = cluster.map(|cluster| cluster.facts.id);
    }

    /// Blocks replies to a cluster once it has the server's first flight.
    pub(in crate::tests) fn block_replies_after_handshake(&self, cluster: &Cluster) {
        self.tables.lock().unwrap().blocked_after_handshake = Some(cluster.facts.id);
    }

    /// Forwards only the second copy of each QUIC packet. A retransmission is a different packet.
    pub(in crate::tests) fn drop_first_copies(&self) {
        self.tables.lock().unwrap().seen = Some(HashSet::new());
    }

    /// Routes initial packets for `handle` to `instance`.
    pub(in crate::tests) fn export(&self, handle: ServiceHandle, instance: u64) {
        self.tables.lock().unwrap().handles.insert(handle, WorkloadId(instance));
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

impl Tables {
    fn answer(&mut self, bytes: &[u8], from: SocketAddr) -> Option<[u8; PROBE_LEN]> {
        let bytes: &[u8; PROBE_LEN] = bytes.try_into().ok()?;
        let probe = Probe::decode(bytes)?;
        let key = workload_key(&PROBE_SECRET, WorkloadId(probe.sender));
        if !verify(bytes, &key) {
            return None;
        }
        self.addrs.insert((probe.cluster, WorkloadId(probe.sender)), from);
        self.tags.insert(tag(WorkloadId(probe.sender)), WorkloadId(probe.sender));
        let scope = probe.scope;
        let seq = probe.seq;
        let state = ResponderState::Ready;
        Some(
            ProbeReply {
                scope,
                state,
                interval_ms: 0,
                responder: 1,
                seq,
                cookie: [1; 16],
                failovers: 0,
                accepts_padding: false,
                accepts_idle_interval: false,
                arrivals: None,
            }
            .encode(&key),
        )
    }

    fn route(&mut self, bytes: &[u8], from: SocketAddr) -> Option<SocketAddr> {
        if self.cut || self.seen.as_mut().is_some_and(|seen| seen.insert(bytes.to_vec())) {
            return None;
        }
        let header = PacketHeader::parse(bytes).ok()?;
        let cid: Cid = header.dcid;
        let cluster = cid.cluster()?;
        // The client has 1-RTT keys only after the server's flight.
        if header.packet_type == PacketType::Short
            && let Some(client) = self.blocked_after_handshake.take_if(|client| *client != cluster)
        {
            self.blocked = Some(client);
        }
        if self.blocked == Some(cluster) {
            return None;
        }
        let inside = |away: &ClusterId| {
            cluster == *away || self.addrs.iter().any(|((of, _), addr)| of == away && *addr == from)
        };
        if self.away.as_ref().is_some_and(inside) {
            return None;
        }
        let instance = match cid.kind()? {
            CidKind::Workload => self.clusters.get(&cluster)?.decode(&cid)?,
            CidKind::Endpoint => *self.tags.get(&cid.tag()?)?,
            CidKind::Service => *self.handles.get(&cid.handle()?)?,
            CidKind::Gateway => return None,
        };
        self.addrs.get(&(cluster, instance)).copied()
    }
}
