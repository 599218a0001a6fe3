//! `recvmmsg(2)` with the control messages that quinn-udp switches on. Its own call drops the DSCP.

use crate::forward::PacketMarks;
use quinn_udp::BATCH_SIZE;
use std::io::{self, IoSliceMut};
use std::mem::{size_of, zeroed};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;

/// What the kernel reports about one message. Addresses are never IPv4-mapped.
#[derive(Clone, Copy)]
pub(crate) struct RecvmsgMeta {
    pub(crate) from: SocketAddr,
    pub(crate) to: Option<IpAddr>,
    pub(crate) marks: PacketMarks,
    pub(crate) len: usize,
    pub(crate) stride: usize,
}

/// Space for a source address and the control messages, aligned for `cmsghdr`.
#[derive(Clone, Copy, Default)]
pub(crate) struct RecvmsgBuffers {
    name: [u64; 4],
    control: [u64; 16],
}

/// Fills `buffers` without blocking, and appends an entry to `details` for each that it used.
pub(crate) fn receive(
    socket: &UdpSocket,
    buffers: &mut [IoSliceMut<'_>; BATCH_SIZE],
    spaces: &mut [RecvmsgBuffers; BATCH_SIZE],
    details: &mut Vec<RecvmsgMeta>,
) -> io::Result<()> {
    // SAFETY: all fields of mmsghdr are integers or pointers, for which zero is valid
    let mut headers: [libc::mmsghdr; BATCH_SIZE] = unsafe { zeroed() };
    for ((header, buffer), space) in headers.iter_mut().zip(buffers).zip(spaces) {
        let message = &mut header.msg_hdr;
        message.msg_namelen = size_of_val(&space.name).try_into().unwrap_or(0);
        message.msg_name = space.name.as_mut_ptr().cast();
        message.msg_iov = std::ptr::from_mut(buffer).cast();
        message.msg_iovlen = 1;
        message.msg_controllen = size_of_val(&space.control) as _;
        message.msg_control = space.control.as_mut_ptr().cast();
    }
    let slots = BATCH_SIZE.try_into().unwrap_or(0);
    // SAFETY: each header points into `buffers` and `spaces`, and IoSliceMut has iovec's layout
    let count = unsafe {
        libc::recvmmsg(socket.as_raw_fd(), headers.as_mut_ptr(), slots, 0, std::ptr::null_mut())
    };
    let count = usize::try_from(count).map_err(|_| io::Error::last_os_error())?;
    // SAFETY: the kernel has filled these headers, and `spaces` is still borrowed
    details.extend(headers[..count].iter().map(|header| unsafe { decode(header) }));
    Ok(())
}

/// # Safety
/// The kernel has filled `header`, which points into a [`RecvmsgBuffers`].
unsafe fn decode(header: &libc::mmsghdr) -> RecvmsgMeta {
    let message = &header.msg_hdr;
    let len = header.msg_len as usize;
    // SAFETY: guaranteed by the caller; the types are those of ip(7), ipv6(7) and udp(7)
    unsafe {
        let from = crate::udp::canonical(source(message));
        let mut details =
            RecvmsgMeta { from, to: None, marks: PacketMarks::default(), len, stride: len };
        let mut entry = libc::CMSG_FIRSTHDR(message);
        while !entry.is_null() {
            match ((*entry).cmsg_level, (*entry).cmsg_type) {
                (libc::IPPROTO_IP, libc::IP_TOS) => {
                    details.marks = PacketMarks::from_byte(value(entry).unwrap_or(0));
                }
                (libc::IPPROTO_IPV6, libc::IPV6_TCLASS) => {
                    let class: u32 = value(entry).unwrap_or(0);
                    details.marks = PacketMarks::from_byte(class.try_into().unwrap_or(0));
                }
                (libc::IPPROTO_IP, libc::IP_PKTINFO) => {
                    let info = value::<libc::in_pktinfo>(entry);
                    details.to = info.map(|info| info.ipi_addr.s_addr.to_ne_bytes().into());
                }
                (libc::IPPROTO_IPV6, libc::IPV6_PKTINFO) => {
                    let info = value::<libc::in6_pktinfo>(entry);
                    details.to =
                        info.map(|info| IpAddr::from(info.ipi6_addr.s6_addr).to_canonical());
                }
                (libc::SOL_UDP, libc::UDP_GRO) => {
                    details.stride = value::<u32>(entry).map_or(len, |stride| stride as usize);
                }
                _ => {}
            }
            entry = libc::CMSG_NXTHDR(message, entry);
        }
        details
    }
}

/// # Safety
/// As for [`decode`].
unsafe fn source(message: &libc::msghdr) -> SocketAddr {
    // SAFETY: the space is initialized and large enough for either family
    let v4 = unsafe { message.msg_name.cast::<libc::sockaddr_in>().read() };
    if libc::c_int::from(v4.sin_family) == libc::AF_INET {
        return (v4.sin_addr.s_addr.to_ne_bytes(), u16::from_be(v4.sin_port)).into();
    }
    // SAFETY: as above
    let v6 = unsafe { message.msg_name.cast::<libc::sockaddr_in6>().read() };
    (v6.sin6_addr.s6_addr, u16::from_be(v6.sin6_port)).into()
}

/// The data of a control message, unless it was truncated.
///
/// # Safety
/// The kernel has written `entry`, and any bytes are a valid `T`.
unsafe fn value<T>(entry: *const libc::cmsghdr) -> Option<T> {
    let size = size_of::<T>().try_into().ok()?;
    // SAFETY: guaranteed by the caller, and by the check of the length
    unsafe {
        let is_complete = (*entry).cmsg_len >= libc::CMSG_LEN(size) as _;
        is_complete.then(|| libc::CMSG_DATA(entry).cast::<T>().read_unaligned())
    }
}
