//! Reads a TLS ClientHello.

use super::{Patience, peek};
use rustls::server::{Accepted, Acceptor};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, ErrorKind};
use tokio::net::TcpStream;

/// Parses each byte once, however many pieces the message arrives in.
#[derive(Default)]
pub(super) struct ClientHelloParser {
    acceptor: Acceptor,
    parsed: usize,
}

impl ClientHelloParser {
    /// The name in the connection's `bytes` so far, which may be empty; `None` if more are needed.
    pub(super) fn server_name(&mut self, bytes: &[u8]) -> io::Result<Option<String>> {
        let Some(accepted) = self.parse(bytes)? else { return Ok(None) };
        Ok(Some(accepted.client_hello().server_name().unwrap_or_default().to_owned()))
    }

    fn parse(&mut self, bytes: &[u8]) -> io::Result<Option<Accepted>> {
        while self.parsed < bytes.len() {
            self.parsed += self.acceptor.read_tls(&mut &bytes[self.parsed..])?;
            let invalid = |(error, _)| io::Error::new(ErrorKind::InvalidData, error);
            if let Some(accepted) = self.acceptor.accept().map_err(invalid)? {
                return Ok(Some(accepted));
            }
        }
        Ok(None)
    }
}

/// The server name of a client that must use TLS. Empty if it sends none. Not cancel safe.
pub(crate) async fn peek_server_name(tcp: &TcpStream) -> io::Result<String> {
    let mut parser = ClientHelloParser::default();
    peek(tcp, Patience::Unlimited, |bytes| parser.server_name(bytes).transpose()).await?
}

/// A hash of the ClientHello in `bytes`. It repeats whenever one program calls one server name.
pub(crate) fn tls_fingerprint(bytes: &[u8]) -> Option<u64> {
    let accepted = ClientHelloParser::default().parse(bytes).ok()??;
    let hello = accepted.client_hello();
    let protocols: Vec<_> = hello.alpn().into_iter().flatten().collect();
    // browsers add random values to these lists (RFC 8701)
    let counts = [hello.cipher_suites().len(), hello.signature_schemes().len()];
    let mut hasher = DefaultHasher::new();
    (hello.server_name(), protocols, counts).hash(&mut hasher);
    Some(hasher.finish())
}
