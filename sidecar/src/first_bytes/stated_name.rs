//! Finds the TLS server name or HTTP/1 host that a client states.

use super::client_hello::ClientHelloParser;
use super::{Patience, peek};
use http::uri::Authority;
use std::task::Poll;
use std::time::Duration;
use tokio::net::TcpStream;

/// Waits for the first bytes, and up to `patience` for each further part of their message.
pub(crate) async fn peek_stated_name(tcp: &TcpStream, patience: Duration) -> Option<String> {
    let mut tls = None;
    let parse = |bytes: &[u8]| match parse(&mut tls, bytes) {
        Poll::Ready(name) => Some(name),
        Poll::Pending => None,
    };
    let name = peek(tcp, Patience::Pause(patience), parse)
        .await
        .inspect_err(|error| tracing::debug!(%error, "the client has stated no name"))
        .ok()?;
    Some(name?.trim_end_matches('.').to_ascii_lowercase())
}

fn parse(tls: &mut Option<Box<ClientHelloParser>>, bytes: &[u8]) -> Poll<Option<String>> {
    if !bytes.starts_with(&[0x16, 3]) {
        return http_host(&String::from_utf8_lossy(bytes));
    }
    match tls.get_or_insert_default().server_name(bytes) {
        Ok(Some(name)) => Poll::Ready((!name.is_empty()).then_some(name)),
        Ok(None) => Poll::Pending,
        Err(error) => {
            tracing::debug!(%error, "cannot parse the ClientHello");
            Poll::Ready(None)
        }
    }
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
                parse(&mut None, bytes.as_bytes()),
                name.map(|name| name.map(String::from)),
                "{bytes:?}"
            );
        }
    }
}
