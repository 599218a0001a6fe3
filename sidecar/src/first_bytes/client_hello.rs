//! Finds the server name in a TLS ClientHello.

use super::{Patience, peek};
use rustls::server::Acceptor;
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
        while self.parsed < bytes.len() {
            self.parsed += self.acceptor.read_tls(&mut &bytes[self.parsed..])?;
            let invalid = |(error, _)| io::Error::new(ErrorKind::InvalidData, error);
            if let Some(accepted) = self.acceptor.accept().map_err(invalid)? {
                let hello = accepted.client_hello();
                return Ok(Some(hello.server_name().unwrap_or_default().to_owned()));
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
