//! Answers from virtual addresses: the application takes them for those of whom it asked.

use crate::error::CaptureSocketError;
use crate::socket::{bind_virtual, open};
use socket2::{Domain, Protocol, Socket, Type};
use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;

/// The protocol number of UDP, and how long its header is.
const UDP: u8 = 17;
const UDP_HEADER: usize = 8;
/// The longest headers: of IPv6 and UDP.
const MAX_HEADERS_LEN: usize = 40 + UDP_HEADER;
const TTL: u8 = 64;

/// Sends from the address that datagrams were for. Nobody reads from it: what is sent to that address comes to
/// [`TransparentUdp`](crate::TransparentUdp).
///
/// It writes the headers itself, which takes CAP_NET_RAW. A socket that is bound to the address would keep the application from listening on
/// the same port of all addresses, and could not be bound where it does already. Only with CAP_NET_ADMIN alone there is no other way.
#[derive(Debug)]
pub struct ReplySocket {
    socket: Socket,
    /// Where it sends from; `None` if the socket is bound there.
    from: Option<SocketAddr>,
}

impl ReplySocket {
    /// A non-blocking socket that sends from `original`.
    ///
    /// # Errors
    /// The system refuses a socket; or, without CAP_NET_RAW, there is no local route to the address, the port is taken or needs a privilege.
    pub fn new(original: SocketAddr) -> Result<Self, CaptureSocketError> {
        let failed = |source| CaptureSocketError::System { what: "open", addr: original, source };
        // such a socket receives nothing
        let raw = Protocol::from(libc::IPPROTO_RAW);
        match Socket::new(Domain::for_address(original), Type::RAW, Some(raw)) {
            Ok(socket) => {
                socket.set_nonblocking(true).map_err(failed)?;
                Ok(Self { socket, from: Some(original) })
            }
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                let socket = open(original, Type::DGRAM)?;
                // the least that the kernel allows
                let _ = socket.set_recv_buffer_size(0);
                bind_virtual(&socket, original)?;
                Ok(Self { socket, from: None })
            }
            Err(error) => Err(failed(error)),
        }
    }

    /// Sends `payload` to `to`, an address of this host.
    ///
    /// # Errors
    /// What the system says; [`ErrorKind::WouldBlock`] if there is no room.
    pub fn send_to(&self, payload: &[u8], to: SocketAddr) -> io::Result<()> {
        let Some(from) = self.from else { return self.socket.send_to(payload, &to.into()).map(drop) };
        let mut buffer = [0; MAX_HEADERS_LEN];
        let headers = headers(&mut buffer, from, to, payload).ok_or(ErrorKind::InvalidInput)?;
        // a port would be taken for a protocol
        let to = SocketAddr::new(to.ip(), 0);
        self.socket.send_to_vectored(&[IoSlice::new(headers), IoSlice::new(payload)], &to.into()).map(drop)
    }
}

/// Writes the headers of IP and UDP (RFC 791, RFC 8200, RFC 768) into `room`; `None` if the addresses are not of one family, or the payload is
/// too long. The kernel adds the checksum of an IPv4 header.
fn headers<'a>(
    buffer: &'a mut [u8; MAX_HEADERS_LEN],
    from: SocketAddr,
    to: SocketAddr,
    payload: &[u8],
) -> Option<&'a [u8]> {
    let length = u16::try_from(UDP_HEADER + payload.len()).ok()?;
    let mut udp = [0; UDP_HEADER];
    udp[..2].copy_from_slice(&from.port().to_be_bytes());
    udp[2..4].copy_from_slice(&to.port().to_be_bytes());
    udp[4..6].copy_from_slice(&length.to_be_bytes());
    let (ip, addresses) = match (from, to) {
        (SocketAddr::V4(from), SocketAddr::V4(to)) => {
            let total = length.checked_add(20)?;
            buffer[0] = 0x45;
            buffer[2..4].copy_from_slice(&total.to_be_bytes());
            (buffer[8], buffer[9]) = (TTL, UDP);
            buffer[12..16].copy_from_slice(&from.ip().octets());
            buffer[16..20].copy_from_slice(&to.ip().octets());
            (20, 12..20)
        }
        (SocketAddr::V6(from), SocketAddr::V6(to)) => {
            buffer[0] = 0x60;
            buffer[4..6].copy_from_slice(&length.to_be_bytes());
            (buffer[6], buffer[7]) = (UDP, TTL);
            buffer[8..24].copy_from_slice(&from.ip().octets());
            buffer[24..40].copy_from_slice(&to.ip().octets());
            (40, 8..40)
        }
        _ => return None,
    };
    let sum = u64::from(UDP) + u64::from(length) + sum(&buffer[addresses]) + sum(&udp) + sum(payload);
    udp[6..].copy_from_slice(&checksum(sum).to_be_bytes());
    buffer[ip..ip + UDP_HEADER].copy_from_slice(&udp);
    Some(&buffer[..ip + UDP_HEADER])
}

/// The sum of 16-bit words, the last of which may be half a one.
fn sum(bytes: &[u8]) -> u64 {
    let words = bytes.chunks(2).map(|word| match *word {
        [high, low] => u64::from(u16::from_be_bytes([high, low])),
        [high] => u64::from(high) << 8,
        _ => 0,
    });
    words.sum()
}

/// The Internet checksum (RFC 1071); 0 would mean that there is none.
fn checksum(mut sum: u64) -> u16 {
    while let rest @ 1.. = sum >> 16 {
        sum = (sum & 0xffff) + rest;
    }
    match u16::try_from(sum) {
        Ok(sum) if sum != u16::MAX => !sum,
        _ => u16::MAX,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As a receiver checks it: the sum with the checksum in it is all ones.
    fn is_good(headers: &[u8], payload: &[u8]) -> bool {
        let (ip, addresses) = if headers[0] == 0x45 { (20, 12..20) } else { (40, 8..40) };
        let length = u64::from(u16::from_be_bytes([headers[ip + 4], headers[ip + 5]]));
        let mut all = 17 + length + sum(&headers[addresses]) + sum(&headers[ip..]) + sum(payload);
        while all > 0xffff {
            all = (all & 0xffff) + (all >> 16);
        }
        all == 0xffff
    }

    #[test]
    fn headers_are_those_of_the_standards() {
        for (from, to) in [("240.0.0.9:9001", "127.0.0.1:9001"), ("[fd9c::9]:53", "[::1]:40000")] {
            let (from, to) = (from.parse().unwrap(), to.parse().unwrap());
            for payload in [&b""[..], b"a", b"ab", &[0xff; 1401]] {
                let mut buffer = [0; MAX_HEADERS_LEN];
                let headers = headers(&mut buffer, from, to, payload).unwrap();
                assert!(is_good(headers, payload), "{from} {payload:?}");
            }
            assert!(headers(&mut [0; MAX_HEADERS_LEN], from, to, &[0; 65_535]).is_none());
        }
        let mixed = ("240.0.0.9:1".parse().unwrap(), "[::1]:1".parse().unwrap());
        assert!(headers(&mut [0; MAX_HEADERS_LEN], mixed.0, mixed.1, b"").is_none());
    }
}
