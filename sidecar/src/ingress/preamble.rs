//! Inspects the first bytes of a client's connection.

use proxy_header::{ParseConfig, ProxyHeader};
use rustix::net::{RecvFlags, recv};
use rustls::server::Acceptor;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, Interest};
use tokio::net::TcpStream;

/// The longest PROXY protocol header or ClientHello.
const MAX_BYTES: usize = 16 << 10;

/// Consumes a PROXY protocol header of version 1 or 2. A load balancer's own connections have no
/// client address.
pub(crate) async fn read_proxy_header(tcp: &mut TcpStream) -> io::Result<Option<SocketAddr>> {
    let parse = |bytes: &[u8]| match ProxyHeader::parse(bytes, ParseConfig::default()) {
        Ok((header, length)) => {
            Ok(Some((header.proxied_address().map(|address| address.source), length)))
        }
        Err(proxy_header::Error::BufferTooShort) => Ok(None),
        Err(_) => {
            Err(invalid("its address is in proxy-protocol-from, but it sent no valid header"))
        }
    };
    let (source, length) = peek_until(tcp, parse).await?;
    tcp.read_exact(&mut vec![0; length]).await?;
    Ok(source)
}

/// The server name in the ClientHello, which stays unread. Empty if there is none.
pub(crate) async fn peek_server_name(tcp: &TcpStream) -> io::Result<String> {
    let mut acceptor = Acceptor::default();
    let mut parsed = 0;
    let parse = |bytes: &[u8]| {
        while parsed < bytes.len() {
            parsed += acceptor.read_tls(&mut &bytes[parsed..])?;
            if let Some(accepted) = acceptor.accept().map_err(|(error, _)| invalid(error))? {
                return Ok(Some(
                    accepted.client_hello().server_name().unwrap_or_default().to_owned(),
                ));
            }
        }
        Ok(None)
    };
    peek_until(tcp, parse).await
}

/// Whether a plaintext client starts with HTTP/2's preface (RFC 9113 section 3.4).
pub(crate) async fn has_http2_preface(tcp: &TcpStream) -> io::Result<bool> {
    peek_until(tcp, |bytes| Ok(bytes.first_chunk().map(|start| start == b"PRI "))).await
}

/// Passes the unread bytes to `parse` whenever more arrive, until it has a result.
async fn peek_until<T>(
    tcp: &TcpStream,
    mut parse: impl FnMut(&[u8]) -> io::Result<Option<T>>,
) -> io::Result<T> {
    loop {
        let is_closed = tcp.ready(Interest::READABLE).await?.is_read_closed();
        let peeked = tcp.try_io(Interest::READABLE, || {
            let mut buffer = [0; MAX_BYTES];
            let (count, _) = recv(tcp, &mut buffer, RecvFlags::PEEK)?;
            match parse(&buffer[..count])? {
                Some(result) => Ok(result),
                None if is_closed => Err(ErrorKind::UnexpectedEof.into()),
                None if count == MAX_BYTES => Err(invalid("its first message exceeds 16 KiB")),
                // clears the readiness until further bytes arrive
                None => Err(ErrorKind::WouldBlock.into()),
            }
        });
        if !peeked.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
            return peeked;
        }
    }
}

fn invalid(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, cause)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::io::Write;

    const V1: &[u8] = b"PROXY TCP4 192.0.2.1 192.0.2.2 258 80\r\n";
    const V2: &[u8] =
        b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x01\xc0\0\x02\x02\x01\x02\0\x50";

    #[tokio::test]
    async fn a_header_is_read_wherever_it_is_split() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (header, at) in
            [V1, V2].into_iter().flat_map(|header| (1..header.len()).map(move |at| (header, at)))
        {
            let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            client.set_nodelay(true).unwrap();
            client.write_all(&header[..at]).unwrap();
            let mut tcp = listener.accept().await.unwrap().0;
            tcp.readable().await.unwrap();
            let rest = async { client.write_all(&[&header[at..], b"PRI "].concat()).unwrap() };
            let (source, ()) = tokio::join!(biased; read_proxy_header(&mut tcp), rest);
            assert_eq!(source.unwrap(), "192.0.2.1:258".parse().ok(), "at {at}");
            assert!(has_http2_preface(&tcp).await.unwrap());
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5000))]

        #[test]
        fn a_damaged_header_never_panics(
            version in 0..2usize, at in 0..28usize, byte: u8, cut in 0..60usize
        ) {
            let mut header = [[V1, V2][version], &[byte; 20]].concat();
            header[at] = byte;
            header.truncate(cut);
            let parsed = ProxyHeader::parse(&header, ParseConfig::default());
            prop_assert!(parsed.ok().is_none_or(|(_, length)| length <= header.len()));
        }
    }
}
