//! An emulated IP link between two network namespaces. It carries TCP as well as UDP.
//!
//! Each namespace gets a TUN device. One thread reads both, applies the impairments to every
//! packet, and writes each to the other device when it is due.

mod ip_batch;
mod tun;

use crate::pipe::{Delayed, Pipe};
use crate::{Counters, Direction, Impairment, RelayError};
use ip_batch::{IpBatch, IpBatchPart};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::num::NonZeroU64;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tun::TunDevice;

/// The name of the device in both namespaces.
pub const LINK_DEVICE: &str = "wan0";
/// Packets that are due within this time are delivered together, when the last of them is due.
const MAX_GROUP_SPAN: Duration = Duration::from_micros(200);
/// The minimum wait, so that a busy link wakes once for several packets.
const MIN_WAIT: Duration = Duration::from_micros(50);
/// How much one direction reads or writes before the other has its turn.
const TURN_BYTES: u64 = 32 << 10;
/// The fixed cost of a read or write, as the bytes that take as long to copy.
const SYSTEM_CALL_BYTES: u64 = 4 << 10;
/// How often an idle thread checks whether it should stop.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The devices and pipes, forward direction first.
#[derive(Debug)]
struct LinkEnds {
    devices: [TunDevice; 2],
    pipes: [Mutex<Pipe<IpBatchPart>>; 2],
    stop: AtomicBool,
}

/// A running link. Dropping it removes the devices and discards packets in flight.
#[derive(Debug)]
pub struct EmulatedLink {
    ends: Arc<LinkEnds>,
    thread: Option<JoinHandle<()>>,
}

impl EmulatedLink {
    /// Creates [`LINK_DEVICE`] in both `namespaces`, which are files such as `/run/netns/NAME`. The
    /// caller then sets the devices up and adds IPv4 addresses and routes.
    ///
    /// # Errors
    /// A namespace does not exist, or this process may not create devices.
    pub fn start(
        namespaces: [&Path; 2],
        forward: Impairment,
        back: Impairment,
        seed: u64,
    ) -> Result<Self, RelayError> {
        let open = |namespace: &Path| {
            TunDevice::create(namespace, LINK_DEVICE)
                .map_err(|source| RelayError::Device { namespace: namespace.into(), source })
        };
        let ends = Arc::new(LinkEnds {
            devices: [open(namespaces[0])?, open(namespaces[1])?],
            pipes: [Pipe::new(forward, seed), Pipe::new(back, !seed)].map(Mutex::new),
            stop: AtomicBool::new(false),
        });
        let running = Arc::clone(&ends);
        let thread = std::thread::Builder::new()
            .name("wan-link".to_owned())
            .spawn(move || running.run())
            .map_err(|source| RelayError::Setup { what: "a thread", source })?;
        Ok(Self { ends, thread: Some(thread) })
    }

    /// Changes the impairment of a direction. Packets in flight keep their due times, but a cut
    /// drops them.
    pub fn set(&self, direction: Direction, impairment: Impairment) {
        self.ends.pipe(direction as usize).set(impairment);
    }

    /// The counters of a direction since the start.
    pub fn counters(&self, direction: Direction) -> Counters {
        self.ends.pipe(direction as usize).counters()
    }
}

impl Drop for EmulatedLink {
    fn drop(&mut self) {
        self.ends.stop.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            let _panic_was_printed = thread.join();
        }
    }
}

impl LinkEnds {
    fn pipe(&self, from: usize) -> MutexGuard<'_, Pipe<IpBatchPart>> {
        self.pipes[from].lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self) {
        // Without these the link works, but delays are less accurate on a busy machine.
        let _ = rustix::thread::set_current_timer_slack(NonZeroU64::new(1_000));
        tun::use_realtime_priority();
        let mut buffer = vec![0; ip_batch::MAX_READ];
        while !self.stop.load(Ordering::Acquire) {
            let readable = self.wait();
            for (from, readable) in readable.into_iter().enumerate() {
                take_turn(|| self.deliver(from));
                if readable {
                    take_turn(|| self.receive(from, &mut buffer));
                }
            }
        }
    }

    /// Waits until a packet arrives or is due. Returns which devices are readable.
    fn wait(&self) -> [bool; 2] {
        let due = (0..2).filter_map(|from| self.pipe(from).next_due()).min();
        let left =
            due.map_or(STOP_CHECK_INTERVAL, |due| due.saturating_duration_since(Instant::now()));
        let wait = if left.is_zero() { left } else { left.clamp(MIN_WAIT, STOP_CHECK_INTERVAL) };
        let timeout = Timespec::try_from(wait).ok();
        let mut polled = self.devices.each_ref().map(|device| PollFd::new(device, PollFlags::IN));
        // An interrupted wait only returns early.
        let _ready = poll(&mut polled, timeout.as_ref());
        if polled.iter().any(|device| device.revents().contains(PollFlags::ERR)) {
            // The namespace was deleted, and the device with it.
            self.stop.store(true, Ordering::Release);
        }
        polled.map(|device| device.revents().contains(PollFlags::IN))
    }

    /// Reads one batch, if there is one, and returns its size.
    fn receive(&self, from: usize, buffer: &mut [u8]) -> Option<u64> {
        let now = Instant::now();
        let length = self.devices[from].read(buffer).ok()?;
        if let Some(batch) = IpBatch::parse(&buffer[..length]) {
            offer(&mut self.pipe(from), now, &Arc::new(batch));
        }
        Some(length as u64)
    }

    /// Writes one batch, if one is due, and returns its size.
    fn deliver(&self, from: usize) -> Option<u64> {
        let mut pipe = self.pipe(from);
        let now = Instant::now();
        let part = pipe.poll(now)?;
        if part.with_slices(|slices| self.devices[1 - from].write(slices)).is_err() {
            pipe.send_failed(part.range.len() as u64);
        }
        Some(part.size())
    }
}

/// Moves batches until none is left or the turn is used up. Turns of equal cost keep a burst in one
/// direction from delaying the small packets in the other.
fn take_turn(mut move_batch: impl FnMut() -> Option<u64>) {
    let mut used = 0;
    while used < TURN_BYTES
        && let Some(size) = move_batch()
    {
        used += size + SYSTEM_CALL_BYTES;
    }
}

/// Impairs each packet of `batch` on its own. Consecutive packets that are due together stay one
/// batch, which saves most of the kernel's work.
fn offer(pipe: &mut Pipe<IpBatchPart>, now: Instant, batch: &Arc<IpBatch>) {
    // The first packet's index and due time, and the last one's due time.
    let mut group: Option<(usize, Instant, Instant)> = None;
    for index in 0..=batch.count() {
        let due = (index < batch.count())
            .then(|| pipe.admit(now, batch.packet_size(index), batch.protocol()))
            .flatten();
        if let Some((start, first, last)) = &mut group {
            if let Some(due) = due.filter(|due| (*last..=*first + MAX_GROUP_SPAN).contains(due)) {
                *last = due;
                continue;
            }
            pipe.schedule(*last, IpBatchPart { batch: Arc::clone(batch), range: *start..index });
        }
        group = due.map(|due| (index, due, due));
    }
}
