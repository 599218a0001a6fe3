//! The relay's thread, which waits for datagrams and due times and forwards in batches.

use crate::Direction;
use crate::batch::{self, Receiver};
use crate::flows::Flows;
use crate::pipe::{Packet, Pipe};
use crate::relay::Shared;
use rustix::event::{PollFd, PollFlags, Timespec, epoll, poll};
use std::io::IoSlice;
use std::mem::MaybeUninit;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The epoll token of the eventfd that stops the thread.
pub(crate) const WAKE: u64 = 0;
/// The epoll token of the listening socket.
pub(crate) const LISTEN: u64 = 1;
/// The number of the first flow. A flow's number is the epoll token of its socket.
pub(crate) const FIRST_FLOW: u64 = 2;

/// The minimum wait, a fifth of the target accuracy. Datagrams due within it are sent together.
const TICK: Duration = Duration::from_micros(200);
/// Maximum datagrams to send before receiving again.
const BUDGET: usize = 2048;
/// The limits of one GSO call.
const RUN_BYTES: usize = 65_000;
const RUN_PACKETS: usize = 64;

/// The thread's state.
pub(crate) struct Worker {
    listen: UdpSocket,
    epoll: OwnedFd,
    flows: Flows,
    receiver: Receiver,
    shared: Arc<Shared>,
}

impl Worker {
    pub(crate) fn new(
        listen: UdpSocket,
        epoll: OwnedFd,
        flows: Flows,
        shared: Arc<Shared>,
    ) -> Self {
        Self { listen, epoll, flows, receiver: Receiver::new(), shared }
    }

    /// Runs until the handle is dropped.
    pub(crate) fn run(mut self) {
        let mut events = [MaybeUninit::<epoll::Event>::uninit(); 64];
        while !self.shared.stopped() {
            self.wait();
            let zero = Timespec { tv_sec: 0, tv_nsec: 0 };
            if let Ok((ready, _)) = epoll::wait(&self.epoll, &mut events, Some(&zero)) {
                for event in ready.iter() {
                    match event.data.u64() {
                        WAKE => {}
                        LISTEN => self.receive_forward(),
                        number => self.receive_back(number),
                    }
                }
            }
            self.deliver(Direction::Forward);
            self.deliver(Direction::Back);
        }
    }

    /// Waits until a datagram arrives or is due. Uses `poll` on the epoll descriptor for its
    /// nanosecond timeout.
    fn wait(&self) {
        let due = [Direction::Forward, Direction::Back]
            .into_iter()
            .filter_map(|direction| self.shared.pipe(direction).next_due())
            .min();
        let timeout = due.map(|due| {
            let left = due.saturating_duration_since(Instant::now());
            if left.is_zero() { left } else { left.max(TICK) }
        });
        let timeout = timeout.and_then(|left| Timespec::try_from(left).ok());
        // An interrupted wait only returns early.
        let _ready = poll(&mut [PollFd::new(&self.epoll, PollFlags::IN)], timeout.as_ref());
    }

    fn receive_forward(&mut self) {
        let mut pipe = self.shared.pipe(Direction::Forward);
        // An error here comes from an earlier undeliverable reply, and reading it clears it.
        let Ok(true) = self.receiver.receive(&self.listen) else { return };
        let now = Instant::now();
        for message in self.receiver.messages() {
            let flow = self.flows.of_source(message.source, now, |socket, number| {
                Ok(epoll::add(
                    &self.epoll,
                    socket,
                    epoll::EventData::new_u64(number),
                    epoll::EventFlags::IN,
                )?)
            });
            match flow {
                Some(flow) => message
                    .datagrams()
                    .for_each(|d| pipe.offer(now, Packet { flow, data: d.into() })),
                None => pipe.no_flow(message.count()),
            }
        }
    }

    fn receive_back(&mut self, number: u64) {
        let mut pipe = self.shared.pipe(Direction::Back);
        // The flow may have been evicted since epoll reported it.
        let Some(flow) = self.flows.get(number) else { return };
        let Ok(true) = self.receiver.receive(&flow.socket) else { return };
        let now = Instant::now();
        for message in self.receiver.messages() {
            message
                .datagrams()
                .for_each(|d| pipe.offer(now, Packet { flow: number, data: d.into() }));
        }
    }

    /// Sends the datagrams that are due, in GSO batches.
    fn deliver(&self, direction: Direction) {
        let mut pipe = self.shared.pipe(direction);
        let now = Instant::now();
        let mut run = Run::default();
        for _ in 0..BUDGET {
            let Some(packet) = pipe.poll(now) else { break };
            if !run.takes(&packet) {
                self.send(direction, &mut run, &mut pipe);
            }
            run.push(packet);
        }
        self.send(direction, &mut run, &mut pipe);
    }

    fn send(&self, direction: Direction, run: &mut Run, pipe: &mut Pipe) {
        let Some(first) = run.packets.first() else { return };
        match self.flows.get(first.flow) {
            None => pipe.send_failed(run.packets.len() as u64),
            Some(flow) => {
                let (socket, to) = match direction {
                    Direction::Forward => (&flow.socket, None),
                    Direction::Back => (&self.listen, Some(flow.source)),
                };
                pipe.send_failed(run.send(socket, to));
            }
        }
        run.packets.clear();
        run.bytes = 0;
    }
}

/// A GSO batch: datagrams of one flow and equal size. The last may be shorter.
#[derive(Debug, Default)]
struct Run {
    packets: Vec<Packet>,
    bytes: usize,
}

impl Run {
    /// Whether `packet` can be appended.
    fn takes(&self, packet: &Packet) -> bool {
        let (Some(first), Some(last)) = (self.packets.first(), self.packets.last()) else {
            return true;
        };
        let size = packet.data.len();
        first.flow == packet.flow
            && last.data.len() == first.data.len()
            && (1..=first.data.len()).contains(&size)
            && self.bytes + size <= RUN_BYTES
            && self.packets.len() < RUN_PACKETS
    }

    fn push(&mut self, packet: Packet) {
        self.bytes += packet.data.len();
        self.packets.push(packet);
    }

    /// Sends the batch and returns the number of datagrams that failed.
    fn send(&self, socket: &UdpSocket, to: Option<SocketAddr>) -> u64 {
        let parts: Vec<IoSlice<'_>> =
            self.packets.iter().map(|packet| IoSlice::new(&packet.data)).collect();
        let segment = parts.first().map_or(0, |part| part.len());
        if batch::send(socket, to, &parts, segment).is_ok() {
            return 0;
        }
        // Retry one by one. The error may belong to an earlier datagram, or the device may not
        // support GSO at this size.
        parts.chunks(1).filter(|part| batch::send(socket, to, part, segment).is_err()).count()
            as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet(flow: u64, size: usize) -> Packet {
        Packet { flow, data: vec![0; size].into() }
    }

    #[test]
    fn batch_has_one_flow_and_size_and_ends_at_a_shorter_datagram() {
        let mut run = Run::default();
        assert!(run.takes(&packet(1, 1452)));
        run.push(packet(1, 1452));
        assert!(run.takes(&packet(1, 1452)));
        assert!(!run.takes(&packet(2, 1452)), "another flow");
        assert!(!run.takes(&packet(1, 1453)), "larger");
        assert!(!run.takes(&packet(1, 0)), "empty");
        assert!(run.takes(&packet(1, 10)));
        run.push(packet(1, 10));
        assert!(!run.takes(&packet(1, 10)), "after the short one");
    }

    #[test]
    fn batch_stays_within_gso_limits() {
        let mut run = Run::default();
        while run.takes(&packet(1, 1452)) {
            run.push(packet(1, 1452));
        }
        assert_eq!(run.packets.len(), 44);
        let mut run = Run::default();
        while run.takes(&packet(1, 100)) {
            run.push(packet(1, 100));
        }
        assert_eq!(run.packets.len(), 64);
    }
}
