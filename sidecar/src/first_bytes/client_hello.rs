//! Reads a TLS ClientHello.
//!
//! The server name is found without rustls, which refuses the versions that it cannot terminate.

use super::{Patience, peek};
use rustls::server::Acceptor;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, ErrorKind};
use tokio::net::TcpStream;

const HANDSHAKE_RECORD: u8 = 22;
const CLIENT_HELLO: u8 = 1;
/// The version and the random value.
const FIXED_FIELDS: usize = 34;

/// Reads each record once, however many pieces the message arrives in.
#[derive(Default)]
pub(super) struct ClientHelloParser {
    /// The contents of the complete records so far.
    message: Vec<u8>,
    parsed: usize,
}

impl ClientHelloParser {
    /// The name in the connection's `bytes` so far, which may be empty; `None` if more are needed.
    pub(super) fn server_name(&mut self, bytes: &[u8]) -> io::Result<Option<String>> {
        let invalid = || io::Error::new(ErrorKind::InvalidData, "it sent no valid TLS ClientHello");
        loop {
            let mut rest = match bytes.get(self.parsed..).unwrap_or_default() {
                // the format of SSL 2 has no extensions (RFC 5246 appendix E.2)
                [0x80..=0xff, _, CLIENT_HELLO, ..] if self.parsed == 0 => {
                    return Ok(Some(String::new()));
                }
                []
                | [HANDSHAKE_RECORD]
                | [HANDSHAKE_RECORD, 3]
                | [0x80..=0xff]
                | [0x80..=0xff, _] => {
                    return Ok(None);
                }
                [HANDSHAKE_RECORD, 3, _, rest @ ..] => rest,
                _ => return Err(invalid()),
            };
            let Some(fragment) = take_vector(&mut rest, 2) else { return Ok(None) };
            self.message.extend(fragment);
            self.parsed = bytes.len() - rest.len();
            let [CLIENT_HELLO, rest @ ..] = &self.message[..] else { return Err(invalid()) };
            if let Some(hello) = take_vector(&mut { rest }, 3) {
                return host_name(hello).map(Some).ok_or_else(invalid);
            }
        }
    }
}

/// Takes a field that starts with its length, which has `width` bytes (RFC 8446 section 3.4).
fn take_vector<'a>(bytes: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let digits = bytes.split_off(..width)?;
    bytes.split_off(..digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)))
}

/// The name in the body of a ClientHello (RFC 6066 section 3). `None` if that is malformed.
fn host_name(hello: &[u8]) -> Option<String> {
    let mut rest = hello.get(FIXED_FIELDS..)?;
    // the session, the cipher suites and the compression methods
    for width in [1, 2, 1] {
        take_vector(&mut rest, width)?;
    }
    let mut extensions = if rest.is_empty() { rest } else { take_vector(&mut rest, 2)? };
    while let Some(kind) = extensions.split_off(..2) {
        let mut content = take_vector(&mut extensions, 2)?;
        if kind == [0, 0] {
            let mut first = take_vector(&mut content, 2)?.strip_prefix(&[0])?;
            let name = str::from_utf8(take_vector(&mut first, 2)?).ok()?;
            let is_name = name.len() <= 255 && name.bytes().all(|byte| byte.is_ascii_graphic());
            return is_name.then(|| name.to_ascii_lowercase());
        }
    }
    Some(String::new())
}

/// The server name of a client that must use TLS. Empty if it sends none. Not cancel safe.
pub(crate) async fn peek_server_name(tcp: &TcpStream) -> io::Result<String> {
    let mut parser = ClientHelloParser::default();
    peek(tcp, Patience::Unlimited, |bytes| parser.server_name(bytes).transpose()).await?
}

/// A hash of the ClientHello in `bytes`. It repeats whenever one program calls one server name.
pub(crate) fn tls_fingerprint(mut bytes: &[u8]) -> Option<u64> {
    let mut acceptor = Acceptor::default();
    let accepted = loop {
        acceptor.read_tls(&mut bytes).ok().filter(|count| *count > 0)?;
        if let Some(accepted) = acceptor.accept().ok()? {
            break accepted;
        }
    };
    let hello = accepted.client_hello();
    let protocols: Vec<_> = hello.alpn().into_iter().flatten().collect();
    // browsers add random values to these lists (RFC 8701)
    let counts = [hello.cipher_suites().len(), hello.signature_schemes().len()];
    let mut hasher = DefaultHasher::new();
    (hello.server_name(), protocols, counts).hash(&mut hasher);
    Some(hasher.finish())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The handshake message of a real client.
    fn hello() -> Vec<u8> {
        let config = causeway_identity::external_client_config([]).unwrap();
        let name = "A.test".try_into().unwrap();
        let mut bytes = Vec::new();
        rustls::ClientConnection::new(config, name).unwrap().write_tls(&mut bytes).unwrap();
        bytes.split_off(5)
    }

    fn records(message: &[u8], size: usize) -> Vec<u8> {
        let record = |part: &[u8]| {
            [&[22, 3, 1][..], &u16::try_from(part.len()).unwrap().to_be_bytes(), part].concat()
        };
        message.chunks(size).flat_map(record).collect()
    }

    proptest! {
        #[test]
        fn the_name_is_found_in_any_split(size in 1..3000_usize, step in 1..99_usize) {
            let bytes = records(&hello(), size);
            let mut parser = ClientHelloParser::default();
            for end in (0..bytes.len()).step_by(step) {
                prop_assert_eq!(parser.server_name(&bytes[..end]).unwrap(), None);
            }
            prop_assert_eq!(parser.server_name(&bytes).unwrap().unwrap(), "a.test");
        }

        #[test]
        fn a_damaged_message_never_panics(at in 0..200_usize, byte: u8, cut in 1..3000_usize) {
            let mut bytes = records(&hello(), 3000);
            bytes[at] = byte;
            bytes.truncate(cut);
            let name = ClientHelloParser::default().server_name(&bytes).ok().flatten();
            prop_assert!(name.is_none_or(|name| name.len() <= 255));
        }
    }
}
