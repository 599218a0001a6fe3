//! Makes the kernel refuse what the sidecar cannot: the application's `connect` to chosen
//! addresses, and other hosts' datagrams to chosen ports.
//!
//! The sidecar may not change nftables sets. It sends a marker datagram instead; a rule adds or
//! deletes the marker's destination, and drops it.

use socket2::{Domain, Socket, Type};
use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, ErrorKind};
use std::net::{AddrParseError, IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// The destination port of a marker that closes an address.
pub(crate) const ADD_PORT: u16 = 15007;
/// The destination port of a marker that opens it again.
pub(crate) const DELETE_PORT: u16 = 15008;
/// The same two for a [`SilentAddress`].
pub(crate) const ADD_SILENT_PORT: u16 = 15009;
pub(crate) const DELETE_SILENT_PORT: u16 = 15010;
/// Distinguishes markers from the sidecar's other datagrams.
pub(crate) const MARKER_TTL: u32 = 1;
/// The same for markers that close and open their own destination address and port.
pub(crate) const ADD_SOCKET_TTL: u32 = 2;
pub(crate) const DELETE_SOCKET_TTL: u32 = 3;
/// The destination of a marker that closes a port.
pub(crate) const ADD_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 8);
/// The destination of a marker that opens it again.
pub(crate) const DELETE_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 9);

/// The destinations to which the application's new TCP connections are refused. The kernel holds up
/// to 65,535 per family and ignores further ones.
pub type ClosedAddresses = ClosedSet<IpAddr>;
/// The same for single ports of an address.
pub type ClosedSockets = ClosedSet<SocketAddr>;
/// The UDP ports that other hosts cannot reach, except with replies.
pub type ClosedUdpPorts = ClosedSet<u16>;

/// A destination to which the application's connection attempts get no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SilentAddress(pub IpAddr);

impl FromStr for SilentAddress {
    type Err = AddrParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

impl fmt::Display for SilentAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Something that markers can close.
pub trait Closable: Copy + Ord + FromStr + ToString {
    /// The file in the state directory that lists those that may be closed.
    const JOURNAL: &str;
    /// The TTL of the marker that closes it.
    const CLOSING_TTL: u32 = MARKER_TTL;
    /// The TTL of the marker that opens it.
    const OPENING_TTL: u32 = MARKER_TTL;

    /// The destination of the marker that closes it.
    fn closing_marker(self) -> SocketAddr;

    /// The destination of the marker that opens it.
    fn opening_marker(self) -> SocketAddr;
}

impl Closable for IpAddr {
    const JOURNAL: &str = "closed-addresses";

    fn closing_marker(self) -> SocketAddr {
        (self.to_canonical(), ADD_PORT).into()
    }

    fn opening_marker(self) -> SocketAddr {
        (self.to_canonical(), DELETE_PORT).into()
    }
}

impl Closable for SilentAddress {
    const JOURNAL: &str = "silent-addresses";

    fn closing_marker(self) -> SocketAddr {
        (self.0, ADD_SILENT_PORT).into()
    }

    fn opening_marker(self) -> SocketAddr {
        (self.0, DELETE_SILENT_PORT).into()
    }
}

impl Closable for SocketAddr {
    const JOURNAL: &str = "closed-sockets";
    const CLOSING_TTL: u32 = ADD_SOCKET_TTL;
    const OPENING_TTL: u32 = DELETE_SOCKET_TTL;

    fn closing_marker(self) -> SocketAddr {
        self
    }

    fn opening_marker(self) -> SocketAddr {
        self
    }
}

impl Closable for u16 {
    const JOURNAL: &str = "closed-udp-ports";

    fn closing_marker(self) -> SocketAddr {
        (ADD_ADDRESS, self).into()
    }

    fn opening_marker(self) -> SocketAddr {
        (DELETE_ADDRESS, self).into()
    }
}

/// An nftables set that outlives the process.
#[derive(Debug)]
pub struct ClosedSet<T> {
    closed: BTreeSet<T>,
    journal: PathBuf,
}

impl<T: Closable> ClosedSet<T> {
    /// Starts with nothing closed: opens what a previous process recorded in `state_dir`.
    ///
    /// # Errors
    /// [`ErrorKind::Unsupported`] if the rules are not installed for this user, or the OS error.
    pub fn open(state_dir: &Path) -> io::Result<Self> {
        let mut set = Self::read(state_dir)?;
        set.set(&BTreeSet::new())?;
        Ok(set)
    }

    /// Keeps closed what a previous process recorded in `state_dir`.
    ///
    /// # Errors
    /// As for [`open`](Self::open).
    pub fn resume(state_dir: &Path) -> io::Result<Self> {
        let set = Self::read(state_dir)?;
        // After a reboot, the journal is left but the kernel's set is empty.
        set.closed.iter().try_for_each(|one| send_marker(one.closing_marker(), T::CLOSING_TTL))?;
        Ok(set)
    }

    fn read(state_dir: &Path) -> io::Result<Self> {
        require_rules::<T>()?;
        let journal = state_dir.join(T::JOURNAL);
        let text = match std::fs::read_to_string(&journal) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            text => text?,
        };
        Ok(Self { closed: text.lines().filter_map(|line| line.parse().ok()).collect(), journal })
    }

    /// Whether the rules are installed for this user.
    pub fn is_supported() -> bool {
        require_rules::<T>().is_ok()
    }

    /// What is closed now.
    pub fn closed(&self) -> &BTreeSet<T> {
        &self.closed
    }

    /// Closes exactly `wanted`.
    ///
    /// # Errors
    /// As for [`open`](Self::open). The next call makes the remaining changes.
    pub fn set(&mut self, wanted: &BTreeSet<T>) -> io::Result<()> {
        if self.closed == *wanted {
            return Ok(());
        }
        require_rules::<T>()?;
        for one in &self.closed - wanted {
            send_marker(one.opening_marker(), T::OPENING_TTL)?;
            self.closed.remove(&one);
        }
        // In this order, the journal lists all that is closed whenever the process is killed.
        self.write_journal(wanted)?;
        for one in wanted - &self.closed {
            send_marker(one.closing_marker(), T::CLOSING_TTL)?;
            self.closed.insert(one);
        }
        Ok(())
    }

    fn write_journal(&self, closed: &BTreeSet<T>) -> io::Result<()> {
        let lines: Vec<String> = closed.iter().map(ToString::to_string).collect();
        let next = self.journal.with_extension("new");
        std::fs::write(&next, lines.join("\n"))?;
        std::fs::rename(next, &self.journal)
    }
}

/// Tests the rules with a marker that stays on this host even without them.
fn require_rules<T: Closable>() -> io::Result<()> {
    send_marker((Ipv4Addr::LOCALHOST, DELETE_PORT).into(), T::OPENING_TTL)
}

fn send_marker(to: SocketAddr, ttl: u32) -> io::Result<()> {
    let send = || {
        let socket = Socket::new(Domain::for_address(to), Type::DGRAM, None)?;
        match to {
            SocketAddr::V4(_) => socket.set_ttl_v4(ttl)?,
            SocketAddr::V6(_) => socket.set_unicast_hops_v6(ttl)?,
        }
        socket.send_to(&[], &to.into())
    };
    let Err(error) = send() else {
        let problem = "the rules of `sidecar init --inbound redirect` are not installed";
        return Err(io::Error::new(ErrorKind::Unsupported, problem));
    };
    // Without a route, the application cannot connect either.
    let unreachable =
        [libc::ENETUNREACH, libc::EHOSTUNREACH, libc::EADDRNOTAVAIL, libc::EAFNOSUPPORT];
    match error.raw_os_error() {
        // EPERM reports that a rule dropped the marker.
        Some(code) if code == libc::EPERM || unreachable.contains(&code) => Ok(()),
        _ => Err(error),
    }
}
