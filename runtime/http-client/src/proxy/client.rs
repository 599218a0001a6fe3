//! The proxy's URL, and the CONNECT request (RFC 9110 section 9.3.6).

use super::error::ProxyError;
use crate::happy_eyeballs::connect_tcp;
use causeway_model::HostPort;
use data_encoding::BASE64;
use percent_encoding::percent_decode_str;
use std::str::FromStr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Maximum bytes of a response's head, including interim responses.
const MAX_RESPONSE_BYTES: usize = 16 << 10;
/// Timeout for reaching the proxy, and again for its response.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);

/// Opens connections through a proxy. Not `Debug`, because it holds the password.
#[derive(Clone)]
pub struct ProxyClient {
    pub(super) addr: HostPort,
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
    /// Returns a connection that the proxy relays to `to`. The proxy resolves the name.
    ///
    /// # Errors
    /// The proxy is unreachable, refuses, or cannot reach `to`.
    pub async fn connect(&self, to: &HostPort) -> Result<TcpStream, ProxyError> {
        let late = || format!("no response within {} s", STEP_TIMEOUT.as_secs());
        let mut tcp = timeout(STEP_TIMEOUT, connect_tcp((self.addr.host(), self.addr.port())))
            .await
            .map_err(|_| ProxyError::Unreachable(late()))?
            .map_err(|error| ProxyError::Unreachable(error.to_string()))?;
        let response = timeout(STEP_TIMEOUT, self.request(&mut tcp, to)).await;
        response.map_err(|_| ProxyError::NotConnected(late()))??;
        Ok(tcp)
    }

    /// Asks the proxy at the other end of `stream` to connect it to `to`.
    pub(super) async fn request(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        to: &HostPort,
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
