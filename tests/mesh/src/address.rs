//! Gives each process its own address in 127.0.0.0/8, so concurrent tests can all use the default
//! ports.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

/// The ports that processes of the mesh listen on: overlay, admin, telemetry of gateway and
/// sidecar.
const PORTS: [u16; 4] = [7443, 7444, 7445, 7446];
/// How many addresses one test process may take.
const MOST: u32 = 16 * 250;

static NEXT: AtomicU32 = AtomicU32::new(0);

/// A loopback address on which the mesh's ports are free, derived from the process ID and a
/// counter. Addresses in use, for example by another user's run, are skipped.
pub fn loopback() -> Ipv4Addr {
    loop {
        let count = NEXT.fetch_add(1, Ordering::Relaxed);
        assert!(count < MOST, "this process has used {MOST} loopback addresses");
        let address = candidate(std::process::id(), count);
        if is_unused(address, &PORTS) {
            return address;
        }
    }
}

/// An address from 127.32.0.1 to 127.223.255.250. Services commonly use lower ones, and the
/// overlay's virtual address is higher. Each process has 16 blocks of 250 addresses, spread over
/// the range.
fn candidate(pid: u32, count: u32) -> Ipv4Addr {
    const RANGE: u32 = 192 * 256;
    let block = (pid + count / 250 * (RANGE / 16)) % RANGE;
    let octet = |value: u32| u8::try_from(value).expect("less than 256");
    Ipv4Addr::new(127, octet(32 + block / 256), octet(block % 256), octet(1 + count % 250))
}

/// A free port on 127.0.0.1, below the ephemeral range. Consecutive calls return different ports.
pub(crate) fn free_port() -> u16 {
    const RANGE: u32 = 12_000;
    static NEXT: AtomicU32 = AtomicU32::new(0);
    loop {
        let count =
            std::process::id().wrapping_mul(37).wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
        let port = u16::try_from(20_000 + count % RANGE).expect("a port");
        if is_unused(Ipv4Addr::LOCALHOST, &[port]) {
            return port;
        }
    }
}

/// Whether the ports are free at the address, according to the kernel's socket tables. A trial bind
/// would not do: a process that another test forks could briefly inherit the socket.
fn is_unused(address: Ipv4Addr, ports: &[u16]) -> bool {
    ["tcp", "tcp6", "udp", "udp6"].into_iter().all(|table| {
        // A table may be missing, for example without IPv6.
        let table = std::fs::read_to_string(Path::new("/proc/thread-self/net").join(table))
            .unwrap_or_default();
        table.lines().skip(1).all(|line| !takes(line, address, ports))
    })
}

/// Whether a line of a socket table uses one of the ports, on the address or the wildcard address.
fn takes(line: &str, address: Ipv4Addr, ports: &[u16]) -> bool {
    let Some((ip, port)) = line.split_whitespace().nth(1).and_then(|local| local.split_once(':'))
    else {
        return false;
    };
    let is_here = ip.bytes().all(|digit| digit == b'0')
        || ip.ends_with(&format!("{:08X}", u32::from_ne_bytes(address.octets())));
    is_here && u16::from_str_radix(port, 16).is_ok_and(|port| ports.contains(&port))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::net::{TcpListener, UdpSocket};

    #[test]
    fn addresses_differ_and_stay_in_their_range() {
        for pid in [1, 4095, 49_151, 49_152, 70_000, 4_194_304] {
            let all: BTreeSet<Ipv4Addr> = (0..MOST).map(|count| candidate(pid, count)).collect();
            assert_eq!(all.len(), MOST as usize, "{pid}");
            assert!(
                all.iter().all(|ip| ip.octets()[0] == 127 && (32..224).contains(&ip.octets()[1]))
            );
            assert!(!all.contains(&candidate(pid + 1, 0)));
        }
        assert_ne!(loopback(), loopback());
    }

    #[test]
    fn ports_in_use_are_detected() {
        let one = loopback();
        let other = loopback();
        let tcp = TcpListener::bind((one, 7444)).unwrap();
        let udp = UdpSocket::bind((one, 7443)).unwrap();
        assert!(!is_unused(one, &[7444]) && !is_unused(one, &[7443]) && is_unused(one, &[7445]));
        assert!(is_unused(other, &[7443, 7444]));
        let everywhere = TcpListener::bind(("0.0.0.0", 0)).unwrap();
        assert!(!is_unused(other, &[everywhere.local_addr().unwrap().port()]));
        drop((tcp, udp));
    }
}
