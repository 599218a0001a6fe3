//! A forwarder thread: receives a batch, routes each run of packets and sends the results.

mod measurement;
mod probes;

use super::arrivals::{ArrivalCounts, ArrivalFlow, IngressSocket};
use super::config::{MAX_LISTENERS, MAX_THREADS};
use super::counters::{BatchCounters, DropReason, SharedCounters};
use super::envelope_arena::{ArenaCursor, EnvelopeArena};
use super::failover_notices::FailoverNotices;
use super::gateway_paths::{ForwardTarget, GatewayPath, LinkSockets};
use super::gateway_prober::GatewayProber;
use super::probing::ProbeThrottles;
use super::route::{PacketAction, route};
use super::shared::ForwarderShared;
use super::source::{AdmittedSource, SourceClass};
use super::tables::ForwardingTables;
use super::transit::{EnvelopeAction, decide_envelope};
use causeway_transport::forward::{
    ForwardSocket, PacketMarks, ReceiveBatch, ReceivedMessage, SendAddress, SendBatch, SendQueue,
};
use causeway_transport::gateway::{LocalPacketQueue, envelope_addr, transit_cluster};
use causeway_transport::tunnel::{TunnelBatch, is_tunnel_addr};
use causeway_wire::cid::CID_LEN;
use causeway_wire::envelope::{ENVELOPE_LEN, EnvelopeScope};
use causeway_wire::packet::{DatagramKind, PacketHeader, PacketType, dcid};
use causeway_wire::{Cid, Envelope};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Each listen address has its own socket, plus one source port per thread.
const MAX_SEND_SOCKETS: usize = MAX_LISTENERS * (1 + MAX_THREADS);
/// Maximum number of sockets that one thread reads, counting the tunnels' queue as one.
const MAX_RECEIVE_SOCKETS: usize = 2 * MAX_LISTENERS + 1;
/// Maximum batches from tunnels that are processed together.
const MAX_TUNNEL_BATCHES: usize = 32;
/// Receive calls on one socket before moving to the next.
const MAX_RECEIVES_PER_SOCKET: usize = 4;

pub(super) struct ForwarderWorker {
    pub(super) index: usize,
    pub(super) shared: Arc<ForwarderShared>,
    pub(super) listeners: Vec<ForwardSocket>,
    pub(super) links: Arc<LinkSockets>,
    pub(super) local_queue: LocalPacketQueue,
    pub(super) counters: Arc<SharedCounters>,
}

/// What a thread keeps between batches.
struct WorkerState {
    /// One per send socket.
    queues: Vec<SendQueue>,
    arena: EnvelopeArena,
    prober: GatewayProber,
    throttle: ProbeThrottles,
    notices: FailoverNotices,
    counts: BatchCounters,
    arrivals: ArrivalCounts,
}

/// State for processing one batch.
struct BatchProcessor<'t, 'q, 'd> {
    worker: &'t ForwarderWorker,
    tables: &'t ForwardingTables,
    egress: [Option<SendBatch<'q, 'd>>; MAX_SEND_SOCKETS],
    cursor: ArenaCursor<'d>,
    prober: &'t mut GatewayProber,
    throttle: &'t mut ProbeThrottles,
    notices: &'t mut FailoverNotices,
    counts: &'t mut BatchCounters,
    arrivals: &'t mut ArrivalCounts,
    ingress: IngressSocket,
    now: Instant,
    now_ns: u64,
}

impl ForwarderWorker {
    /// Runs until `stop` is cancelled. One thread gets the batches from tunnels.
    pub(super) fn run(
        self,
        mut tunneled: Option<mpsc::Receiver<TunnelBatch>>,
        stop: &CancellationToken,
    ) {
        let mut batch = ReceiveBatch::new();
        let egress = self.listeners.len() * (1 + self.links.sockets.len());
        let mut state = WorkerState {
            queues: (0..egress).map(|_| SendQueue::new()).collect(),
            arena: EnvelopeArena::new(),
            prober: GatewayProber::new(self.index, Arc::clone(&self.shared)),
            throttle: ProbeThrottles::new(),
            notices: FailoverNotices::default(),
            counts: BatchCounters::default(),
            arrivals: ArrivalCounts::default(),
        };
        let mut tables = self.shared.tables.load_full();
        state.prober.sync_targets(&tables);
        while !stop.is_cancelled() {
            let now = Instant::now();
            let now_ms = self.shared.millis(now);
            // a failed send shows up as a missed probe
            let send = |probe: &[u8], to: &ForwardTarget| {
                _ = self.links.send_one(&self.shared.tunnels, self.index, probe, to)
            };
            let wait = state.prober.run(&tables, send, now, &mut state.counts);
            let failovers = self.shared.failovers.load(Relaxed);
            // without the notice, the sidecar learns from its next probe
            state.notices.send_due(failovers, now_ms, |notice, to, arrival| {
                _ = self.listeners[arrival.listener].send_to(notice, arrival.reply_to(to))
            });
            state.counts.flush_to(&self.counters);
            let readable = self.wait(wait, &mut state.prober);
            if !Arc::ptr_eq(&tables, &self.shared.tables.load()) {
                let old = std::mem::replace(&mut tables, self.shared.tables.load_full());
                if !tables.has_same_targets(&old) {
                    state.prober.sync_targets(&tables);
                }
            }
            for ingress in readable {
                match (self.socket(ingress), &mut tunneled) {
                    (Some(socket), _) => {
                        self.receive(ingress, socket, &tables, &mut batch, &mut state)
                    }
                    (None, Some(tunneled)) => self.receive_tunneled(tunneled, &tables, &mut state),
                    (None, None) => {}
                }
            }
        }
    }

    fn receive(
        &self,
        ingress: IngressSocket,
        socket: &ForwardSocket,
        tables: &ForwardingTables,
        batch: &mut ReceiveBatch,
        state: &mut WorkerState,
    ) {
        for _ in 0..MAX_RECEIVES_PER_SOCKET {
            match socket.receive(batch) {
                Ok(0) => return,
                Ok(_) => {}
                Err(error) => return self.shared.record_receive_error(&error),
            }
            self.process_batch(ingress, tables, batch.iter(), state);
            if !batch.is_full() {
                return;
            }
        }
    }

    fn receive_tunneled(
        &self,
        tunneled: &mut mpsc::Receiver<TunnelBatch>,
        tables: &ForwardingTables,
        state: &mut WorkerState,
    ) {
        self.shared.tunnels.ready.clear();
        let batches: Vec<_> =
            std::iter::from_fn(|| tunneled.try_recv().ok()).take(MAX_TUNNEL_BATCHES).collect();
        if batches.len() == MAX_TUNNEL_BATCHES {
            self.shared.tunnels.ready.wake();
        }
        let messages = batches.iter().map(|TunnelBatch { from, stride, data }| ReceivedMessage {
            from: *from,
            to: None,
            marks: PacketMarks::default(),
            stride: *stride,
            data,
        });
        self.process_batch(IngressSocket::Tunnel, tables, messages, state);
    }

    fn socket(&self, ingress: IngressSocket) -> Option<&ForwardSocket> {
        match ingress {
            IngressSocket::Listener(index) => Some(&self.listeners[index]),
            IngressSocket::Link(index) => Some(&self.links.sockets[self.index][index]),
            IngressSocket::Tunnel => None,
        }
    }

    /// Waits until a socket is readable, the thread is woken or `wait` has passed.
    fn wait(
        &self,
        wait: Duration,
        prober: &mut GatewayProber,
    ) -> impl Iterator<Item = IngressSocket> + use<> {
        let listeners = self.listeners.len();
        let links = self.links.sockets[self.index].len();
        let count = listeners + links + usize::from(self.index == 0);
        let ingress = |index: usize| match index.checked_sub(listeners) {
            None => IngressSocket::Listener(index),
            Some(link) if link < links => IngressSocket::Link(link),
            Some(_) => IngressSocket::Tunnel,
        };
        // a stack array; slots beyond `count` are never polled
        let mut polled: [PollFd<'_>; MAX_RECEIVE_SOCKETS + 1] = std::array::from_fn(|index| {
            let socket = self.socket(ingress(index)).map(AsFd::as_fd);
            PollFd::from_borrowed_fd(
                socket.unwrap_or(self.shared.tunnels.ready.as_fd()),
                PollFlags::IN,
            )
        });
        let waker = &self.shared.wakers[self.index];
        polled[count] = PollFd::new(waker, PollFlags::IN);
        let mut ready = [None; MAX_RECEIVE_SOCKETS];
        let timeout = Timespec::try_from(wait + Duration::from_micros(200)).ok();
        if poll(&mut polled[..=count], timeout.as_ref()).is_ok_and(|count| count > 0) {
            for (index, (fd, ready)) in polled[..count].iter().zip(&mut ready).enumerate() {
                *ready = (!fd.revents().is_empty()).then(|| ingress(index));
            }
        }
        if !polled[count].revents().is_empty() {
            waker.clear();
            prober.on_wakeup();
        }
        ready.into_iter().flatten()
    }

    fn process_batch<'d>(
        &self,
        ingress: IngressSocket,
        tables: &ForwardingTables,
        messages: impl Iterator<Item = ReceivedMessage<'d>>,
        state: &mut WorkerState,
    ) {
        let WorkerState { queues, arena, prober, throttle, notices, counts, arrivals } = state;
        let now = Instant::now();
        let mut begun = queues.iter_mut().map(SendQueue::begin);
        let mut processor = BatchProcessor {
            worker: self,
            tables,
            egress: std::array::from_fn(|_| begun.next()),
            cursor: arena.begin(),
            prober,
            throttle,
            notices,
            counts,
            arrivals,
            ingress,
            now,
            now_ns: self.shared.nanos(now),
        };
        for message in messages {
            processor.process_message(&message);
        }
        processor.flush();
        state.counts.flush_to(&self.counters);
    }
}

/// Consecutive packets with the same action.
struct PacketRun<'t> {
    start: usize,
    action: Option<PacketAction<'t>>,
    /// Destination connection ID of the last short header. A packet with the same ID reuses the
    /// action.
    last: Option<[u8; CID_LEN]>,
}

impl<'t, 'd> BatchProcessor<'t, '_, 'd> {
    fn process_message(&mut self, message: &ReceivedMessage<'d>) {
        let packets = message.data.len().div_ceil(message.stride) as u64;
        self.counts.packets_in += packets;
        self.counts.bytes_in += message.data.len() as u64;
        if is_tunnel_addr(message.from) && self.ingress != IngressSocket::Tunnel {
            return self.counts.record_drop(DropReason::UnknownSource, packets);
        }
        let source = self.tables.sources.get(&message.from);
        let unknown_sources = || &self.worker.shared.unknown_sources.limiters(message.from).0;
        let rate = source.map_or_else(unknown_sources, |source| &source.packets);
        if !rate.try_acquire(self.now_ns, packets) {
            self.counts.record_drop(DropReason::RateLimit, packets);
            return;
        }
        if source.is_some_and(|source| matches!(source.class, SourceClass::Link(..))) {
            self.arrivals.add(self.flow(message), i32::try_from(packets).unwrap_or(0));
        }
        self.split_into_runs(message, source);
    }

    fn flow(&self, message: &ReceivedMessage<'_>) -> ArrivalFlow {
        ArrivalFlow::Direct { socket: self.ingress, from: message.from, to: message.to }
    }

    fn split_into_runs(
        &mut self,
        message: &ReceivedMessage<'d>,
        source: Option<&'t Arc<AdmittedSource>>,
    ) {
        let mut run = PacketRun { start: 0, action: None, last: None };
        let mut at = 0;
        for datagram in message.data.chunks(message.stride) {
            let action = match DatagramKind::classify(datagram[0]) {
                DatagramKind::Probe => {
                    self.finish_run(&run, at, message);
                    self.handle_probe(datagram, message);
                    run = PacketRun { start: at + datagram.len(), action: None, last: None };
                    at += datagram.len();
                    continue;
                }
                DatagramKind::Envelope => {
                    self.finish_run(&run, at, message);
                    self.handle_envelope(datagram, source, message);
                    run = PacketRun { start: at + datagram.len(), action: None, last: None };
                    at += datagram.len();
                    continue;
                }
                DatagramKind::Quic => self.route_datagram(datagram, source, &mut run, message),
            };
            if run.action != Some(action) {
                self.finish_run(&run, at, message);
                run.start = at;
                run.action = Some(action);
            }
            at += datagram.len();
        }
        self.finish_run(&run, at, message);
    }

    fn route_datagram(
        &self,
        datagram: &[u8],
        source: Option<&'t Arc<AdmittedSource>>,
        run: &mut PacketRun<'t>,
        message: &ReceivedMessage<'_>,
    ) -> PacketAction<'t> {
        let short = datagram[0] & 0x80 == 0;
        if let (true, Some(action), Some(last)) = (short, run.action, &run.last)
            && datagram.len() > 40
            && dcid(datagram) == Some(last)
        {
            return action;
        }
        let header = match PacketHeader::parse(datagram) {
            Ok(header) => header,
            Err(_) => return PacketAction::Drop(DropReason::Malformed),
        };
        run.last = short.then_some(header.dcid.0);
        if header.packet_type == PacketType::Initial {
            let unknown_sources = || &self.worker.shared.unknown_sources.limiters(message.from).1;
            if !source
                .map_or_else(unknown_sources, |source| &source.handshakes)
                .try_acquire(self.now_ns, 1)
            {
                return PacketAction::Drop(DropReason::HandshakeLimit);
            }
        }
        route(self.tables, source.map(|source| source.class), &header)
    }

    /// Dispatches the run that ends at `end`.
    fn finish_run(&mut self, run: &PacketRun<'t>, end: usize, message: &ReceivedMessage<'d>) {
        let Some(action) = run.action else { return };
        let data = &message.data[run.start..end];
        if data.is_empty() {
            return;
        }
        self.dispatch(action, data, message.stride, message);
    }

    /// Applies `action` to datagrams of `message`. All but the last are `stride` bytes long.
    fn dispatch(
        &mut self,
        action: PacketAction<'t>,
        data: &'d [u8],
        stride: usize,
        message: &ReceivedMessage<'d>,
    ) {
        let count = || data.len().div_ceil(stride) as u64;
        match action {
            PacketAction::Deliver(to) => {
                _ = self.push(
                    to.arrival.listener,
                    to.arrival.reply_to(to.addr),
                    data,
                    stride,
                    message,
                )
            }
            PacketAction::Send(path) => _ = self.send(path, data, stride, message),
            PacketAction::Wrap(path) => {
                let ends = dcid(data).and_then(|id| Cid(*id).cluster()).zip(path.target.cluster());
                if let Some(detour) = ends.and_then(|(to, via)| self.tables.detour(to, via)) {
                    detour.path.record_traffic(data.len(), self.now_ns / 1_000_000);
                }
                let envelope = Envelope::new(EnvelopeScope::Transit, self.tables.cluster);
                if self.send_wrapped(path, &envelope, data, stride, message) {
                    self.counts.wrapped += count();
                }
            }
            // transit addresses are valid only for packets that arrive in envelopes
            PacketAction::Own if transit_cluster(message.from).is_some() => {
                self.counts.record_drop(DropReason::UnknownSource, count());
            }
            PacketAction::Own => {
                self.record_own_packet(message.from, data);
                let from = self.alias(message.from);
                self.deliver_locally(from, message.to, data, stride, message);
            }
            PacketAction::Padding => {}
            PacketAction::Drop(reason) => self.counts.record_drop(reason, count()),
        }
    }

    /// Records that an established control connection with `from` is active.
    fn record_own_packet(&self, from: SocketAddr, data: &[u8]) {
        if let Some(source) = self.tables.sources.get(&from)
            && source.class == SourceClass::Control
            && PacketHeader::parse(data).is_ok_and(|header| header.packet_type == PacketType::Short)
        {
            source.last_seen_ms.store(self.now_ns / 1_000_000, Relaxed);
        }
    }

    /// The source address that the gateway's own endpoint sees.
    fn alias(&self, from: SocketAddr) -> SocketAddr {
        let aliases = (self.ingress == IngressSocket::Tunnel)
            .then(|| self.worker.shared.tunnels.aliases.load());
        aliases.and_then(|aliases| aliases.sources.get(&from).copied()).unwrap_or(from)
    }

    fn deliver_locally(
        &mut self,
        from: SocketAddr,
        local_ip: Option<IpAddr>,
        data: &[u8],
        stride: usize,
        message: &ReceivedMessage<'d>,
    ) {
        let full = self.worker.local_queue.push(from, local_ip, message.marks.ecn(), data, stride);
        self.counts.own += data.len().div_ceil(stride) as u64 - full;
        self.counts.record_drop(DropReason::QueueFull, full);
    }

    /// Returns whether the datagrams were queued. Send failures are counted at flush time.
    fn send(
        &mut self,
        path: GatewayPath<'t>,
        data: &'d [u8],
        stride: usize,
        message: &ReceivedMessage<'d>,
    ) -> bool {
        let to = path.target.addr;
        path.state().packets.fetch_add(data.len().div_ceil(stride) as u64, Relaxed);
        path.state().mtu_probes.record(data, stride);
        path.state().record_traffic(data.len(), self.now_ns / 1_000_000);
        self.worker.shared.wake_path(path);
        if let Some(arrival) = path.target.return_path {
            return self.push(arrival.listener, arrival.reply_to(to), data, stride, message);
        }
        let listeners = self.worker.listeners.len();
        self.push(
            listeners * (1 + path.port) + path.target.listener,
            to.into(),
            data,
            stride,
            message,
        )
    }

    fn push(
        &mut self,
        socket_index: usize,
        to: SendAddress,
        data: &'d [u8],
        stride: usize,
        message: &ReceivedMessage<'d>,
    ) -> bool {
        if is_tunnel_addr(to.addr) {
            let count = data.len().div_ceil(stride) as u64;
            let is_sent = self.worker.shared.tunnels.send(to.addr, data, stride);
            if is_sent {
                self.counts.packets_out += count;
            } else {
                self.counts.record_drop(DropReason::SendFailed, count);
            }
            return is_sent;
        }
        let Some(Some(batch)) = self.egress.get_mut(socket_index) else {
            self.counts.record_drop(DropReason::NoPath, data.len().div_ceil(stride) as u64);
            return false;
        };
        batch.push(to, message.marks, data, stride);
        true
    }

    /// Wraps datagrams in envelopes and returns whether they were queued.
    fn send_wrapped(
        &mut self,
        path: GatewayPath<'t>,
        envelope: &Envelope,
        data: &[u8],
        stride: usize,
        message: &ReceivedMessage<'d>,
    ) -> bool {
        let Some(wrapped) = self.cursor.wrap(envelope.encode(), data, stride) else {
            self.counts.record_drop(DropReason::QueueFull, data.len().div_ceil(stride) as u64);
            return false;
        };
        self.send(path, wrapped, stride + ENVELOPE_LEN, message)
    }

    fn handle_envelope(
        &mut self,
        datagram: &'d [u8],
        source: Option<&'t Arc<AdmittedSource>>,
        message: &ReceivedMessage<'d>,
    ) {
        let Ok((envelope, header, packet)) = Envelope::parse(datagram) else {
            return self.counts.record_drop(DropReason::Malformed, 1);
        };
        let unknown_sources = &self.worker.shared.unknown_sources;
        match decide_envelope(self.tables, source, unknown_sources, self.now_ns, &envelope, &header)
        {
            // measurements are not traffic, and must not make an idle path look busy
            EnvelopeAction::Relay(path, hops) if header.dcid.is_measurement() => {
                let wrapped = [&Envelope { hops, ..envelope }.encode()[..], packet].concat();
                _ = self.worker.links.send_packet(&self.worker.shared.tunnels, path, &wrapped);
            }
            EnvelopeAction::Relay(path, hops) => {
                if self.send_wrapped(
                    path,
                    &Envelope { hops, ..envelope },
                    packet,
                    packet.len(),
                    message,
                ) {
                    self.counts.relayed += u64::from(envelope.origin != self.tables.cluster);
                }
            }
            EnvelopeAction::ToSibling(path) => {
                _ = self.send(path, datagram, datagram.len(), message)
            }
            EnvelopeAction::Open(PacketAction::Own) if header.dcid.is_measurement() => {
                self.handle_measurement(envelope.origin, header.dcid.random(), packet);
            }
            EnvelopeAction::Open(PacketAction::Own) => {
                self.deliver_locally(
                    envelope_addr(envelope.scope, envelope.origin),
                    None,
                    packet,
                    packet.len(),
                    message,
                );
            }
            EnvelopeAction::Open(action) => self.dispatch(action, packet, packet.len(), message),
        }
    }

    fn flush(self) {
        let listeners = self.worker.listeners.len();
        for (socket_index, batch) in self.egress.into_iter().enumerate() {
            let Some(batch) = batch.filter(|batch| !batch.is_empty()) else { continue };
            let socket = if socket_index < listeners {
                &self.worker.listeners[socket_index]
            } else {
                &*self.worker.links.sockets[socket_index / listeners - 1][socket_index % listeners]
            };
            let sent = batch.flush(socket);
            self.counts.packets_out += sent.datagrams;
            self.counts.messages_out += sent.messages;
            self.counts.record_drop(DropReason::SendFailed, sent.lost);
        }
    }
}
