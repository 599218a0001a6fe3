//! Reads the PROXY protocol header, in which a load balancer names its client.

use crate::first_bytes::{Patience, peek};
use causeway_model::IpNetwork;
use causeway_runtime::PreambleReader;
use proxy_header::{ParseConfig, ProxyHeader};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// Consumes a header of version 1 or 2. A load balancer's own connections have no client address.
pub(crate) async fn read_proxy_header(tcp: &mut TcpStream) -> io::Result<Option<SocketAddr>> {
    let parse = |bytes: &[u8]| match ProxyHeader::parse(bytes, ParseConfig::default()) {
        Ok((header, length)) => {
            Some(Ok((header.proxied_address().map(|address| address.source), length)))
        }
        Err(proxy_header::Error::BufferTooShort) => None,
        Err(error) => {
            tracing::debug!(%error, "cannot parse the PROXY protocol header");
            let text = "its address is in proxy-protocol-from, but it sent no valid header";
            Some(Err(io::Error::new(ErrorKind::InvalidData, text)))
        }
    };
    let (source, length) = peek(tcp, Patience::Unlimited, parse).await??;
    tcp.read_exact(&mut vec![0; length]).await?;
    tracing::debug!(client = ?source, "read the PROXY protocol header");
    Ok(source)
}

/// For the telemetry port. The health checks of `balancers` may have a header, but those of the
/// platform, from the same networks, do not.
pub(crate) fn optional_proxy_header(balancers: Vec<IpNetwork>) -> PreambleReader {
    PreambleReader(Arc::new(move |tcp| {
        let from = tcp.peer_addr().map(|addr| addr.ip());
        let is_balancer = from.is_ok_and(|ip| balancers.iter().any(|network| network.contains(ip)));
        Box::pin(async move {
            if is_balancer && peek(tcp, Patience::Unlimited, has_signature).await? {
                read_proxy_header(tcp).await?;
            }
            Ok(())
        })
    }))
}

/// `None` if more bytes are needed.
fn has_signature(bytes: &[u8]) -> Option<bool> {
    let signatures: [&[u8]; 2] = [b"PROXY ", b"\r\n\r\n\0"];
    let is_start = signatures.iter().any(|one| one.len() > bytes.len() && one.starts_with(bytes));
    (!is_start).then(|| signatures.iter().any(|one| bytes.starts_with(one)))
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
            assert!(crate::first_bytes::is_http2(&tcp).await);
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
