//! Finds the TLS server name or HTTP/1 host in a client's first bytes, without consuming them.

use http::uri::Authority;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustls::server::Acceptor;
use std::io;
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::io::Interest;
use tokio::net::TcpStream;

const MAX_BYTES: usize = 16 << 10;
/// A socket with unread bytes is always readable, so the rest of a message is polled for.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Waits for the first bytes, and up to `patience` for the rest of their message.
pub(crate) async fn peek_stated_name(tcp: &TcpStream, patience: Duration) -> Option<String> {
    // A peek without data would consume a reset, which the relay must see.
    tcp.async_io(Interest::READABLE, || check_readable(tcp)).await.ok()?;
    let began = Instant::now();
    loop {
        let unread = rustix::io::ioctl_fionread(tcp).ok().filter(|unread| *unread > 0)?;
        let mut buffer = vec![0; MAX_BYTES.min(unread.try_into().ok()?)];
        let count = tcp.peek(&mut buffer).await.ok()?;
        match parse(&buffer[..count]) {
            Poll::Ready(name) => return Some(name?.trim_end_matches('.').to_ascii_lowercase()),
            Poll::Pending if count == MAX_BYTES || began.elapsed() >= patience => return None,
            Poll::Pending => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// The runtime assumes that an accepted socket is readable, until a read says otherwise.
fn check_readable(tcp: &TcpStream) -> io::Result<()> {
    match poll(&mut [PollFd::new(tcp, PollFlags::IN)], Some(&Timespec::default()))? {
        0 => Err(io::ErrorKind::WouldBlock.into()),
        _ => Ok(()),
    }
}

fn parse(mut bytes: &[u8]) -> Poll<Option<String>> {
    if !bytes.starts_with(&[0x16, 3]) {
        return http_host(&String::from_utf8_lossy(bytes));
    }
    let mut acceptor = Acceptor::default();
    while acceptor.read_tls(&mut bytes).is_ok_and(|count| count > 0) {
        if let Some(accepted) = acceptor.accept().transpose() {
            return Poll::Ready(
                accepted
                    .ok()
                    .and_then(|accepted| Some(accepted.client_hello().server_name()?.to_owned())),
            );
        }
    }
    Poll::Pending
}

/// The host of a request to a forward proxy is not the name of the connection's destination.
fn http_host(text: &str) -> Poll<Option<String>> {
    let mut lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
    let start: Vec<_> = lines.next().unwrap_or_default().split_whitespace().take(4).collect();
    if !matches!(start[..], [_, target, "HTTP/1.1" | "HTTP/1.0"] if target.starts_with('/')) {
        return Poll::Ready(None);
    }
    for line in lines {
        let Some((name, value)) = line.split_once(':') else { return Poll::Ready(None) };
        if name.eq_ignore_ascii_case("host") {
            let host = |authority: Authority| {
                format!("{:.255}", authority.host().trim_matches(['[', ']']))
            };
            return Poll::Ready(value.trim().parse().ok().map(host));
        }
    }
    Poll::Pending
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_incomplete_http_and_tls_are_waited_for() {
        for (bytes, name) in [
            ("GET / HTTP/1.1\r\nA: b\r\nHOST: a.test:80\r\n", Poll::Ready(Some("a.test"))),
            ("GET / HTTP/1.1\r\nHost: [::1]\r\n", Poll::Ready(Some("::1"))),
            ("GET / HTTP/1.1\r\nHost: a.te", Poll::Pending),
            ("GET / HTTP/1.0\r\n\r\nHost: a.test\r\n", Poll::Ready(None)),
            ("CONNECT a.test:443 HTTP/1.1\r\nHost: a.test\r\n", Poll::Ready(None)),
            ("GET key\r\n", Poll::Ready(None)),
            ("\x16\x03\x01\x02\x00\x01", Poll::Pending),
        ] {
            assert_eq!(
                parse(bytes.as_bytes()),
                name.map(|name| name.map(String::from)),
                "{bytes:?}"
            );
        }
    }
}
