//! The proxy's URL, and the CONNECT request (RFC 9110 section 9.3.6).

use super::error::ProxyError;
use causeway_model::HostPort;
use data_encoding::BASE64;
use percent_encoding::percent_decode_str;
use std::net::SocketAddr;
use std::str::FromStr;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Maximum bytes of a response's head, including interim responses.
const MAX_RESPONSE_BYTES: usize = 16 << 10;

/// Not `Debug`, because it holds the password.
#[derive(Clone)]
pub(crate) struct ProxyClient {
    pub(crate) addr: HostPort,
    /// Encoded for Basic authentication (RFC 7617).
    credentials: Option<String>,
}

impl FromStr for ProxyClient {
    type Err = ProxyError;

    fn from_str(url: &str) -> Result<Self, ProxyError> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        if !scheme.eq_ignore_ascii_case("http") {
            return Err(ProxyError::UnsupportedScheme);
        }
        let (userinfo, host) = rest.rsplit_once('@').unwrap_or(("", rest));
        let host = host.trim_end_matches('/');
        let addr = host.parse::<HostPort>().or_else(|_| format!("{host}:80").parse());
        let credentials = (!userinfo.is_empty()).then(|| {
            let (user, password) = userinfo.split_once(':').unwrap_or((userinfo, ""));
            BASE64.encode(&percent_decode_str(&format!("{user}:{password}")).collect::<Vec<_>>())
        });
        Ok(Self { addr: addr.map_err(|_| ProxyError::InvalidUrl)?, credentials })
    }
}

impl ProxyClient {
    /// Asks the proxy at the other end of `stream` to connect it to `to`.
    pub(crate) async fn request(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        to: SocketAddr,
    ) -> Result<(), ProxyError> {
        let mut request = format!("CONNECT {to} HTTP/1.1\r\nHost: {to}\r\n");
        if let Some(credentials) = &self.credentials {
            request.extend(["Proxy-Authorization: Basic ", credentials, "\r\n"]);
        }
        request.push_str("\r\n");
        stream.write_all(request.as_bytes()).await.map_err(|_| closed())?;
        match read_status(stream).await? {
            200..300 => Ok(()),
            // Tinyproxy answers a wrong password with 401
            status @ (401 | 407) if self.credentials.is_some() => {
                Err(ProxyError::CredentialsRejected(status))
            }
            407 => Err(ProxyError::CredentialsMissing),
            status @ (500 | 502..=504) => Err(ProxyError::NotConnected(status.to_string())),
            status => Err(ProxyError::Refused(status)),
        }
    }
}

/// Reads the response's head byte by byte, because what follows belongs to the tunnel.
async fn read_status(stream: &mut (impl AsyncRead + Unpin)) -> Result<u16, ProxyError> {
    let mut line = Vec::new();
    let mut status = None;
    for _ in 0..MAX_RESPONSE_BYTES {
        let byte = stream.read_u8().await.map_err(|_| closed())?;
        if byte != b'\n' {
            line.push(byte);
            continue;
        }
        match (status, line.trim_ascii()) {
            (None, first) => status = Some(parse_status(first).ok_or(ProxyError::InvalidResponse)?),
            (Some(100..200), []) => status = None,
            (Some(status), []) => return Ok(status),
            _ => {}
        }
        line.clear();
    }
    Err(ProxyError::InvalidResponse)
}

fn parse_status(line: &[u8]) -> Option<u16> {
    let status = line.strip_prefix(b"HTTP/1.")?.split(|byte| *byte == b' ').nth(1)?;
    str::from_utf8(status).ok()?.parse().ok().filter(|status| (100..600).contains(status))
}

fn closed() -> ProxyError {
    ProxyError::NotConnected("it closed the connection".to_owned())
}
