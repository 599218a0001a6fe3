//! `sendmmsg(2)` with GSO and marks over borrowed buffers.
//!
//! quinn-udp sends one contiguous buffer per call. Gathering many receive buffers into one message,
//! and many messages into one call, halves a gateway's cost per packet.
#![allow(
    unsafe_code,
    reason = "these system calls take raw pointers; each block documents why they are valid"
)]

pub(super) mod receive;

use super::{ForwardSocket, PacketMarks};
use socket2::SockAddr;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;

/// Maximum datagrams per GSO message (`UDP_MAX_SEGMENTS` on older kernels).
pub(super) const MAX_SEGMENTS: usize = 64;
/// Maximum bytes per GSO message: 64 KiB minus headers and a margin.
pub(super) const MAX_BYTES: usize = 65_000;
/// Number of recent messages searched for one that a run can be appended to.
const OPEN_MESSAGES: usize = 16;

/// Where datagrams go, and which local address they leave from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendAddress {
    /// The destination.
    pub addr: SocketAddr,
    /// An address of the same family, or `None` to let the kernel choose.
    pub source: Option<IpAddr>,
}

impl From<SocketAddr> for SendAddress {
    fn from(addr: SocketAddr) -> Self {
        Self { addr, source: None }
    }
}

/// The result of sending a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SendStats {
    /// Datagrams that the kernel accepted.
    pub datagrams: u64,
    /// The number of messages that they were sent in.
    pub messages: u64,
    /// Datagrams dropped because the socket buffer was full, the destination was unreachable, or
    /// they were too large. Connections see this as ordinary packet loss.
    pub lost: u64,
}

/// Space for the marks (int), a segment size (u16) and a source (`in6_pktinfo`), each with header
/// and padding, aligned for `cmsghdr`.
type CmsgBuffer = [u64; 12];

/// One outgoing message of one or more datagrams.
struct GsoMessage {
    to: SendAddress,
    marks: PacketMarks,
    /// The size of each datagram except the last, in bytes.
    size: usize,
    bytes: usize,
    segments: usize,
    /// A shorter datagram was added, so no more can follow.
    closed: bool,
    parts: Vec<libc::iovec>,
}

/// The messages of a batch and the arrays for the system call. Allocations are reused between
/// batches.
#[derive(Default)]
pub(super) struct GsoMessages {
    slots: Vec<GsoMessage>,
    used: usize,
    addrs: Vec<SockAddr>,
    controls: Vec<CmsgBuffer>,
    headers: Vec<libc::mmsghdr>,
}

// SAFETY: the pointers in `slots` and `headers` are only read between `begin` and `flush` of one
// `SendBatch`, whose lifetime keeps the buffers alive. They are not read between batches, so the
// value may move to another thread.
unsafe impl Send for GsoMessages {}

impl GsoMessages {
    pub(super) fn clear(&mut self) {
        self.used = 0;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.used == 0
    }

    /// Appends as much of `run` as fits to the newest message for `to`. Returns the number of bytes
    /// added.
    pub(super) fn extend_open(
        &mut self,
        to: SendAddress,
        marks: PacketMarks,
        run: &[u8],
        stride: usize,
    ) -> usize {
        let newest = self.slots[..self.used]
            .iter_mut()
            .rev()
            .take(OPEN_MESSAGES)
            .find(|message| message.to == to);
        let Some(message) = newest else { return 0 };
        let first = run.len().min(stride);
        let fits = first == message.size || (first < message.size && run.len() <= stride);
        if message.closed || message.marks != marks || !fits {
            return 0;
        }
        let take = run
            .len()
            .min(remaining_segments(message.segments, message.bytes, message.size) * stride);
        if take > 0 {
            message.add(&run[..take], stride);
        }
        take
    }

    /// Starts a new message with `run`, which must fit in one.
    pub(super) fn start(&mut self, to: SendAddress, marks: PacketMarks, run: &[u8], stride: usize) {
        if self.used == self.slots.len() {
            self.slots.push(GsoMessage::new(to, marks, 0));
        }
        let message = &mut self.slots[self.used];
        self.used += 1;
        message.to = to;
        message.marks = marks;
        message.size = run.len().min(stride);
        message.bytes = 0;
        message.segments = 0;
        message.closed = false;
        message.parts.clear();
        message.add(run, stride);
    }

    pub(super) fn send(&mut self, socket: &ForwardSocket) -> SendStats {
        self.prepare(socket);
        let mut sent = SendStats::default();
        let mut at = 0;
        while at < self.used {
            match self.sendmmsg(socket, at) {
                Ok(count) => {
                    for message in &self.slots[at..at + count] {
                        sent.datagrams += message.segments as u64;
                        sent.messages += 1;
                    }
                    at += count;
                }
                Err(error) => {
                    let (datagrams, lost) = self.slots[at].send_individually(socket, &error);
                    sent.datagrams += datagrams;
                    sent.lost += lost;
                    sent.messages += datagrams;
                    at += 1;
                }
            }
        }
        sent
    }

    fn prepare(&mut self, socket: &ForwardSocket) {
        self.addrs.clear();
        self.controls.clear();
        self.controls.resize(self.used, [0; 12]);
        self.headers.clear();
        for message in &self.slots[..self.used] {
            self.addrs.push(socket.wire_addr(message.to.addr).into());
        }
        for ((message, addr), control) in
            self.slots[..self.used].iter_mut().zip(&self.addrs).zip(&mut self.controls)
        {
            self.headers.push(message.header(addr, control));
        }
    }

    /// Sends the messages starting at index `at`. Returns how many the kernel accepted, at least
    /// one.
    fn sendmmsg(&mut self, socket: &ForwardSocket, at: usize) -> io::Result<usize> {
        let headers = &mut self.headers[at..];
        let count = libc::c_uint::try_from(headers.len()).unwrap_or(libc::c_uint::MAX);
        // SAFETY: `headers` holds `count` initialized messages. Their names, parts and controls
        // point into `addrs`, `slots` and `controls`, which are unchanged since `prepare`, and the
        // batch borrows the parts' buffers.
        let result = unsafe {
            libc::sendmmsg(socket.raw_fd(), headers.as_mut_ptr(), count, libc::MSG_DONTWAIT)
        };
        match usize::try_from(result) {
            Ok(0) => Err(io::ErrorKind::WouldBlock.into()),
            Ok(sent) => Ok(sent),
            Err(_) => Err(io::Error::last_os_error()),
        }
    }
}

/// Sends datagrams of `stride` bytes as one message, to an address of the socket's family.
pub(crate) fn send_run(
    socket: &UdpSocket,
    to: SendAddress,
    marks: PacketMarks,
    run: &[u8],
    stride: usize,
) -> io::Result<()> {
    let mut message = GsoMessage::new(to, marks, stride);
    message.add(run, stride);
    let addr = to.addr.into();
    let mut control = CmsgBuffer::default();
    let header = message.header(&addr, &mut control).msg_hdr;
    // SAFETY: the header points into `addr`, `control`, `message` and `run`, which outlive the call
    let sent = unsafe { libc::sendmsg(socket.as_raw_fd(), &raw const header, libc::MSG_DONTWAIT) };
    if sent < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

impl GsoMessage {
    fn new(to: SendAddress, marks: PacketMarks, size: usize) -> Self {
        Self { to, marks, size, bytes: 0, segments: 0, closed: false, parts: Vec::new() }
    }

    fn add(&mut self, run: &[u8], stride: usize) {
        self.parts
            .push(libc::iovec { iov_base: run.as_ptr().cast_mut().cast(), iov_len: run.len() });
        self.bytes += run.len();
        self.segments += run.len().div_ceil(stride);
        self.closed = !self.bytes.is_multiple_of(self.size.max(1));
    }

    fn header(&mut self, addr: &SockAddr, control: &mut CmsgBuffer) -> libc::mmsghdr {
        // SAFETY: all fields of mmsghdr are integers or pointers, for which zero is valid
        let mut header: libc::mmsghdr = unsafe { std::mem::zeroed() };
        let message = &mut header.msg_hdr;
        message.msg_name = addr.as_ptr().cast_mut().cast();
        message.msg_namelen = addr.len();
        message.msg_iov = self.parts.as_mut_ptr();
        message.msg_iovlen = self.parts.len() as _;
        message.msg_control = control.as_mut_ptr().cast();
        message.msg_controllen = std::mem::size_of::<CmsgBuffer>() as _;
        let v4 = self.to.addr.ip().to_canonical().is_ipv4();
        let (level, kind) = if v4 {
            (libc::IPPROTO_IP, libc::IP_TOS)
        } else {
            (libc::IPPROTO_IPV6, libc::IPV6_TCLASS)
        };
        let mark = libc::c_int::from(self.marks.byte());
        // SAFETY: `control` is large enough for all entries and is aligned as u64
        let used = unsafe {
            let mut last = libc::CMSG_FIRSTHDR(message);
            let mut used = write_cmsg(last, level, kind, mark);
            if self.segments > 1 {
                let size = u16::try_from(self.size).unwrap_or(u16::MAX);
                last = libc::CMSG_NXTHDR(message, last);
                used += write_cmsg(last, libc::SOL_UDP, libc::UDP_SEGMENT, size);
            }
            if let Some(source) = self.to.source {
                used += write_source(libc::CMSG_NXTHDR(message, last), source);
            }
            used
        };
        message.msg_controllen = used as _;
        header
    }

    /// Falls back to one send per datagram if `error` means that GSO is unsupported. Returns the
    /// numbers sent and lost.
    fn send_individually(&self, socket: &ForwardSocket, error: &io::Error) -> (u64, u64) {
        // GSO fails with EIO on devices without checksum offload, and with EINVAL on old kernels.
        // If an MTU probe is too large, a shorter datagram after it can still be sent.
        let gso_refused =
            matches!(error.raw_os_error(), Some(libc::EIO | libc::EINVAL | libc::EMSGSIZE))
                && self.segments > 1;
        if !gso_refused {
            return (0, self.segments as u64);
        }
        let to = SendAddress { addr: socket.wire_addr(self.to.addr), ..self.to };
        let mut sent_count = 0;
        let mut lost = 0;
        for part in &self.parts {
            // SAFETY: the part was made from a slice that the batch still borrows
            let run = unsafe {
                std::slice::from_raw_parts(part.iov_base.cast::<u8>().cast_const(), part.iov_len)
            };
            for datagram in run.chunks(self.size.max(1)) {
                match send_run(&socket.socket, to, self.marks, datagram, datagram.len()) {
                    Ok(()) => sent_count += 1,
                    Err(error) => {
                        tracing::trace!(%error, "send failed");
                        lost += 1;
                    }
                }
            }
        }
        (sent_count, lost)
    }
}

/// Writes the control message that sets the source address, and returns the space that it uses.
///
/// # Safety
/// As for [`write_cmsg`] with an `in6_pktinfo`.
unsafe fn write_source(at: *mut libc::cmsghdr, source: IpAddr) -> usize {
    match source {
        IpAddr::V4(ip) => {
            let info = libc::in_pktinfo {
                ipi_ifindex: 0,
                ipi_spec_dst: libc::in_addr { s_addr: u32::from_ne_bytes(ip.octets()) },
                ipi_addr: libc::in_addr { s_addr: 0 },
            };
            // SAFETY: guaranteed by the caller
            unsafe { write_cmsg(at, libc::IPPROTO_IP, libc::IP_PKTINFO, info) }
        }
        IpAddr::V6(ip) => {
            let info = libc::in6_pktinfo {
                ipi6_ifindex: 0,
                ipi6_addr: libc::in6_addr { s6_addr: ip.octets() },
            };
            // SAFETY: guaranteed by the caller
            unsafe { write_cmsg(at, libc::IPPROTO_IPV6, libc::IPV6_PKTINFO, info) }
        }
    }
}

/// Writes one control message and returns the space that it uses.
///
/// # Safety
/// `at` is null, or points to `CMSG_SPACE(size_of::<T>())` writable bytes aligned for `cmsghdr`.
unsafe fn write_cmsg<T>(
    at: *mut libc::cmsghdr,
    level: libc::c_int,
    kind: libc::c_int,
    value: T,
) -> usize {
    let size = libc::c_uint::try_from(std::mem::size_of::<T>()).unwrap_or(0);
    if at.is_null() {
        return 0;
    }
    // SAFETY: guaranteed by the caller
    unsafe {
        (*at).cmsg_level = level;
        (*at).cmsg_type = kind;
        (*at).cmsg_len = libc::CMSG_LEN(size) as _;
        libc::CMSG_DATA(at).cast::<T>().write_unaligned(value);
        libc::CMSG_SPACE(size) as usize
    }
}

/// How many more datagrams of `size` bytes fit in a message that has `segments` datagrams and
/// `bytes` bytes.
fn remaining_segments(segments: usize, bytes: usize, size: usize) -> usize {
    let by_count = MAX_SEGMENTS.saturating_sub(segments);
    let by_bytes = MAX_BYTES.saturating_sub(bytes) / size.max(1);
    by_count.min(by_bytes)
}
