//! Sends UDP replies from the virtual address that the application sent to.

use crate::error::CaptureSocketError;
use crate::socket::{bind_virtual, open};
use socket2::{Domain, Protocol, Socket, Type};
use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;

/// The IP protocol number and header length of UDP.
const UDP: u8 = 17;
const UDP_HEADER: usize = 8;
/// Length of the IPv6 and UDP headers, the longest case.
const MAX_HEADERS_LEN: usize = 40 + UDP_HEADER;
const TTL: u8 = 64;

/// Sends datagrams from their original destination address. It is never read: traffic to that
/// address arrives at [`TransparentUdp`](crate::TransparentUdp).
///
/// With CAP_NET_RAW it uses a raw socket and writes the headers itself, because a bound socket
/// conflicts with an application that listens on the same port of the wildcard address. With only
/// CAP_NET_ADMIN it has to bind.
#[derive(Debug)]
pub struct ReplySocket {
    socket: Socket,
    /// The source address for a raw socket; `None` for a bound socket.
    from: Option<SocketAddr>,
}

impl ReplySocket {
    /// Opens a non-blocking socket that sends from `original`.
    ///
    /// # Errors
    /// The socket cannot be created. Without CAP_NET_RAW, also if the local route is missing or the
    /// port is in use or privileged.
    pub fn new(original: SocketAddr) -> Result<Self, CaptureSocketError> {
        let failed = |source| CaptureSocketError::System { what: "open", addr: original, source };
        // An IPPROTO_RAW socket is send-only.
        let raw = Protocol::from(libc::IPPROTO_RAW);
        match Socket::new(Domain::for_address(original), Type::RAW, Some(raw)) {
            Ok(socket) => {
                socket.set_nonblocking(true).map_err(failed)?;
                Ok(Self { socket, from: Some(original) })
            }
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                let socket = open(original, Type::DGRAM)?;
                // The kernel rounds this up to its minimum.
                let _ = socket.set_recv_buffer_size(0);
                bind_virtual(&socket, original)?;
                Ok(Self { socket, from: None })
            }
            Err(error) => Err(failed(error)),
        }
    }

    /// Sends `payload` to the local address `to`.
    ///
    /// # Errors
    /// The OS error; [`ErrorKind::WouldBlock`] if the send buffer is full.
    pub fn send_to(&self, payload: &[u8], to: SocketAddr) -> io::Result<()> {
        let Some(from) = self.from else {
            return self.socket.send_to(payload, &to.into()).map(drop);
        };
        let mut buffer = [0; MAX_HEADERS_LEN];
        let headers = headers(&mut buffer, from, to, payload).ok_or(ErrorKind::InvalidInput)?;
        // A raw socket would interpret the port as a protocol number.
        let to = SocketAddr::new(to.ip(), 0);
        self.socket
            .send_to_vectored(&[IoSlice::new(headers), IoSlice::new(payload)], &to.into())
            .map(drop)
    }
}

/// Writes the IP and UDP headers (RFC 791, RFC 8200, RFC 768) into `buffer`. Returns `None` if the
/// address families differ or the payload is too long. The kernel fills in the IPv4 header
/// checksum.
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
    let sum =
        u64::from(UDP) + u64::from(length) + sum(&buffer[addresses]) + sum(&udp) + sum(payload);
    udp[6..].copy_from_slice(&checksum(sum).to_be_bytes());
    buffer[ip..ip + UDP_HEADER].copy_from_slice(&udp);
    Some(&buffer[..ip + UDP_HEADER])
}

/// Sums 16-bit words, padding an odd last byte with zero.
fn sum(bytes: &[u8]) -> u64 {
    let words = bytes.chunks(2).map(|word| match *word {
        [high, low] => u64::from(u16::from_be_bytes([high, low])),
        [high] => u64::from(high) << 8,
        _ => 0,
    });
    words.sum()
}

/// The Internet checksum (RFC 1071). Never 0, which means "no checksum".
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

    /// Verifies the checksum as a receiver does: the sum including the checksum is all ones.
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
    fn headers_have_a_valid_udp_checksum() {
        for (from, to) in [("240.0.0.9:9001", "127.0.0.1:9001"), ("[fd9c::9]:53", "[::1]:40000")] {
            let from = from.parse().unwrap();
            let to = to.parse().unwrap();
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
