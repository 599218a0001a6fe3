//! `recvmmsg(2)` with the original destination of each datagram. The system calls here are the
//! crate's only unsafe code; their results are parsed as bytes.
#![allow(
    unsafe_code,
    reason = "recvmmsg and setsockopt take pointers; each block documents why its pointers \
        are valid"
)]

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsRawFd, BorrowedFd};

/// Maximum number of datagrams per call.
const SLOTS: usize = 16;
/// Larger than any datagram. Untouched pages use no memory.
const PAYLOAD_LEN: usize = 65_536;
/// The size of `sockaddr_in6`, the largest address.
const NAME_LEN: usize = 28;
/// Space for the control messages with an address and a mark, their 16-byte headers, and padding.
const CONTROL_LEN: usize = 80;
/// From `asm-generic/socket.h`.
const SO_RCVMARK: libc::c_int = 75;

/// The datagrams from one call. The buffers are reused.
pub struct RedirectedBatch {
    payloads: Vec<u8>,
    names: [[u8; NAME_LEN]; SLOTS],
    controls: [[u8; CONTROL_LEN]; SLOTS],
    /// The payload and control lengths of each datagram.
    lengths: [(usize, usize); SLOTS],
    used: usize,
}

/// A redirected datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RedirectedDatagram<'a> {
    /// The payload.
    pub payload: &'a [u8],
    /// The source address.
    pub source: SocketAddr,
    /// The original destination.
    pub original: SocketAddr,
}

impl Default for RedirectedBatch {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for RedirectedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.all().map(|datagram| (datagram.source, datagram.original)))
            .finish()
    }
}

impl RedirectedBatch {
    /// Creates an empty batch.
    pub fn new() -> Self {
        Self {
            payloads: vec![0; SLOTS * PAYLOAD_LEN],
            names: [[0; NAME_LEN]; SLOTS],
            controls: [[0; CONTROL_LEN]; SLOTS],
            lengths: [(0, 0); SLOTS],
            used: 0,
        }
    }

    /// The redirected datagrams, in arrival order. Skips those sent directly to the socket: they
    /// have its loopback address, or lack the mark that stands for the port.
    pub fn iter(&self) -> impl Iterator<Item = RedirectedDatagram<'_>> {
        let own: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        self.all().filter(move |RedirectedDatagram { original, .. }| {
            original.port() != 0 && !own.contains(&original.ip())
        })
    }

    /// All datagrams with a known source and destination.
    pub(super) fn all(&self) -> impl Iterator<Item = RedirectedDatagram<'_>> {
        let slots = self
            .payloads
            .chunks(PAYLOAD_LEN)
            .zip(&self.names)
            .zip(&self.controls)
            .zip(&self.lengths);
        slots.take(self.used).filter_map(
            |(((payload, name), control), &(length, control_length))| {
                Some(RedirectedDatagram {
                    payload: payload.get(..length)?,
                    source: address(name)?,
                    original: destination(control.get(..control_length)?)?,
                })
            },
        )
    }

    /// Reads at least one pending datagram from `socket`.
    ///
    /// # Errors
    /// `WouldBlock` if there is none, or another OS error.
    pub(super) fn receive(&mut self, socket: BorrowedFd<'_>) -> io::Result<()> {
        self.used = 0;
        let mut parts: [libc::iovec; SLOTS] = std::array::from_fn(|_| libc::iovec {
            iov_base: std::ptr::null_mut(),
            iov_len: PAYLOAD_LEN,
        });
        // SAFETY: all fields of mmsghdr are integers or pointers, for which zero is valid.
        let mut headers: [libc::mmsghdr; SLOTS] = unsafe { std::mem::zeroed() };
        for (index, payload) in self.payloads.chunks_mut(PAYLOAD_LEN).enumerate() {
            parts[index].iov_base = payload.as_mut_ptr().cast();
            let message = &mut headers[index].msg_hdr;
            message.msg_name = self.names[index].as_mut_ptr().cast();
            message.msg_namelen = u32::try_from(NAME_LEN).unwrap_or_default();
            message.msg_iov = &raw mut parts[index];
            message.msg_iovlen = 1;
            message.msg_control = self.controls[index].as_mut_ptr().cast();
            // The field's type differs between C libraries.
            message.msg_controllen = CONTROL_LEN as _;
        }
        // SAFETY: `headers` holds SLOTS messages. Their name, iovec, control and payload pointers
        // point into `self` and `parts`, which outlive the call and are not otherwise used during
        // it. Each length matches its buffer.
        let result = unsafe {
            libc::recvmmsg(
                socket.as_raw_fd(),
                headers.as_mut_ptr(),
                u32::try_from(SLOTS).unwrap_or_default(),
                libc::MSG_DONTWAIT,
                std::ptr::null_mut(),
            )
        };
        let Ok(taken) = usize::try_from(result) else { return Err(io::Error::last_os_error()) };
        for (lengths, header) in self.lengths.iter_mut().zip(&headers[..taken.min(SLOTS)]) {
            let payload = usize::try_from(header.msg_len).unwrap_or_default();
            #[allow(clippy::unnecessary_cast, reason = "its type differs between C libraries")]
            let control = header.msg_hdr.msg_controllen as usize;
            *lengths = (payload, control);
        }
        self.used = taken.min(SLOTS);
        Ok(())
    }
}

/// Makes the kernel report the original destination of each datagram on `socket`.
///
/// # Errors
/// The OS error.
pub(super) fn enable_original_destination(socket: BorrowedFd<'_>, v4: bool) -> io::Result<()> {
    let (level, option) = if v4 {
        (libc::SOL_IP, libc::IP_RECVORIGDSTADDR)
    } else {
        (libc::SOL_IPV6, libc::IPV6_RECVORIGDSTADDR)
    };
    enable(socket, level, option)
}

/// Makes the kernel report the mark of each datagram, which then counts as its original port.
pub(super) fn enable_marks(socket: BorrowedFd<'_>) -> io::Result<()> {
    enable(socket, libc::SOL_SOCKET, SO_RCVMARK)
}

fn enable(socket: BorrowedFd<'_>, level: libc::c_int, option: libc::c_int) -> io::Result<()> {
    let on: libc::c_int = 1;
    // A c_int is four bytes on all supported targets.
    let length: libc::socklen_t = 4;
    // SAFETY: the descriptor is open while it is borrowed, and the option value is a c_int that
    // outlives the call.
    let result = unsafe {
        libc::setsockopt(socket.as_raw_fd(), level, option, (&raw const on).cast(), length)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Finds the original destination in the control messages.
fn destination(control: &[u8]) -> Option<SocketAddr> {
    let v4 = find_message(control, (libc::SOL_IP, libc::IP_ORIGDSTADDR));
    let mut original =
        address(v4.or_else(|| find_message(control, (libc::SOL_IPV6, libc::IPV6_ORIGDSTADDR)))?)?;
    if let Some(mark) = find_message(control, (libc::SOL_SOCKET, libc::SO_MARK)) {
        let mark = u32::from_ne_bytes(*mark.first_chunk()?);
        // nft does not document the byte order of a mark that comes from a packet
        original.set_port(mark.min(mark.swap_bytes()).try_into().ok()?);
    }
    Some(original)
}

/// The data of the control message (cmsg(3)) with a level and type.
fn find_message(mut control: &[u8], wanted: (i32, i32)) -> Option<&[u8]> {
    const WORD: usize = size_of::<usize>();
    const HEADER: usize = WORD + 8;
    while let Some((header, _)) = control.split_at_checked(HEADER) {
        let length = usize::from_ne_bytes(*header.first_chunk()?);
        let level = i32::from_ne_bytes(*header.get(WORD..)?.first_chunk()?);
        let kind = i32::from_ne_bytes(*header.get(WORD + 4..)?.first_chunk()?);
        let data = control.get(HEADER..length)?;
        if (level, kind) == wanted {
            return Some(data);
        }
        control = control.get(length.checked_next_multiple_of(WORD)?..)?;
    }
    None
}

/// Parses a `sockaddr_in` (family, port, address) or `sockaddr_in6` (family, port, flow, address,
/// scope).
fn address(bytes: &[u8]) -> Option<SocketAddr> {
    let family = i32::from(u16::from_ne_bytes(*bytes.first_chunk()?));
    let port = u16::from_be_bytes(*bytes.get(2..)?.first_chunk()?);
    let ip: IpAddr = match family {
        libc::AF_INET => Ipv4Addr::from(*bytes.get(4..)?.first_chunk::<4>()?).into(),
        libc::AF_INET6 => Ipv6Addr::from(*bytes.get(8..)?.first_chunk::<16>()?).into(),
        _ => return None,
    };
    // Keep the scope id, which is needed to reply to a link-local source.
    match (ip, bytes.get(24..).and_then(|rest| rest.first_chunk())) {
        (IpAddr::V6(ip), Some(scope)) => {
            Some(std::net::SocketAddrV6::new(ip, port, 0, u32::from_ne_bytes(*scope)).into())
        }
        _ => Some(SocketAddr::new(ip, port)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn addresses_of_both_families_are_read() {
        let mut v4 = [0; 16];
        v4[..2].copy_from_slice(&2_u16.to_ne_bytes());
        v4[2..8].copy_from_slice(&[0x1f, 0x90, 240, 1, 2, 3]);
        assert_eq!(address(&v4), Some("240.1.2.3:8080".parse().unwrap()));
        let mut v6 = [0; 28];
        v6[..2].copy_from_slice(&10_u16.to_ne_bytes());
        v6[2..4].copy_from_slice(&[0, 53]);
        v6[8..24].copy_from_slice(&Ipv6Addr::LOCALHOST.octets());
        assert_eq!(address(&v6), Some("[::1]:53".parse().unwrap()));
        assert_eq!(address(&v6[..20]), None);
        assert_eq!(address(&[1, 0, 0, 0]), None);
    }

    #[test]
    fn the_destination_is_found_after_other_control_messages() {
        let word = size_of::<usize>();
        let message = |level: i32, kind: i32, data: &[u8]| {
            let mut bytes = (word + 8 + data.len()).to_ne_bytes().to_vec();
            bytes.extend(
                level
                    .to_ne_bytes()
                    .into_iter()
                    .chain(kind.to_ne_bytes())
                    .chain(data.iter().copied()),
            );
            bytes.resize(bytes.len().next_multiple_of(word), 0);
            bytes
        };
        let mut addr = 2_u16.to_ne_bytes().to_vec();
        addr.extend([0, 53, 240, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 0]);
        let mut control = message(libc::SOL_SOCKET, 29, &[1, 2, 3]);
        control.extend(message(libc::SOL_IP, libc::IP_ORIGDSTADDR, &addr));
        assert_eq!(destination(&control), Some("240.0.0.9:53".parse().unwrap()));
        assert_eq!(destination(&control[..control.len() - 4]), None);
    }

    proptest! {
        #[test]
        fn parsing_arbitrary_bytes_terminates(
            control in prop::collection::vec(any::<u8>(), 0..CONTROL_LEN), small in 0usize..80
        ) {
            let _ = destination(&control);
            let _ = address(&control);
            // Also try a plausible length, which gets further into the parser.
            let mut control = control;
            let word = size_of::<usize>();
            if control.len() >= word {
                control[..word].copy_from_slice(&small.to_ne_bytes());
            }
            let _ = destination(&control);
        }
    }
}
