//! A TUN device with segmentation offload, and the scheduling priority of the link's thread.
#![allow(unsafe_code, reason = "rustix has no safe wrappers for these system calls")]

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice, Read, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// A non-blocking device. Each packet starts with a `virtio_net_hdr`.
#[derive(Debug)]
pub(super) struct TunDevice(File);

impl TunDevice {
    /// Creates the device `name` in `namespace`. It exists until it is dropped.
    pub(super) fn create(namespace: &Path, name: &str) -> io::Result<Self> {
        let namespace = File::open(namespace)?;
        let create = || {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
            Self::create_here(name)
        };
        // Only the temporary thread changes its namespace.
        std::thread::scope(|scope| scope.spawn(create).join())
            .unwrap_or_else(|_| Err(io::Error::other("the thread panicked")))
    }

    fn create_here(name: &str) -> io::Result<Self> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .custom_flags(libc::O_NONBLOCK)
            .open("/dev/net/tun")?;
        // `struct ifreq`: the name in 16 bytes, then the flags.
        let mut request = [0u8; size_of::<libc::ifreq>()];
        request[..name.len()].copy_from_slice(name.as_bytes());
        let flags = u16::try_from(libc::IFF_TUN | libc::IFF_NO_PI | libc::IFF_VNET_HDR)
            .map_err(io::Error::other)?;
        request[16..18].copy_from_slice(&flags.to_ne_bytes());
        // SAFETY: the descriptor is open, and the kernel accesses only the `ifreq` in `request`.
        if unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, request.as_mut_ptr()) } < 0 {
            return Err(io::Error::last_os_error());
        }
        let tcp = libc::TUN_F_CSUM | libc::TUN_F_TSO4;
        // UDP offload needs Linux 6.2. Without any offload the link is only slower.
        for offloads in [tcp | libc::TUN_F_USO4 | libc::TUN_F_USO6, tcp] {
            // SAFETY: the descriptor is open, and the argument is a plain integer.
            if unsafe {
                libc::ioctl(file.as_raw_fd(), libc::TUNSETOFFLOAD, libc::c_ulong::from(offloads))
            } == 0
            {
                break;
            }
        }
        Ok(Self(file))
    }

    /// Reads one packet, which may be a GSO batch.
    pub(super) fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        (&self.0).read(buffer)
    }

    /// Writes one packet, which may be a GSO batch.
    pub(super) fn write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        (&self.0).write_vectored(slices)
    }
}

impl AsFd for TunDevice {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Lets this thread preempt ordinary ones, if it is permitted to.
pub(super) fn use_realtime_priority() {
    // SAFETY: `sched_param` holds only integers, and the call only reads it.
    unsafe {
        let mut priority: libc::sched_param = std::mem::zeroed();
        priority.sched_priority = 1;
        libc::pthread_setschedparam(libc::pthread_self(), libc::SCHED_FIFO, &raw const priority);
    }
}
