//! Minimal HTTP client for the demo: `GET` over a persistent TCP connection, with access to body
//! chunks as they arrive.
//!
//! It is only used with the demo's services and readiness endpoints, so a body either has a length
//! or ends with the connection.

use anyhow::{Context, Result, anyhow, bail};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Timeout for connecting, and for a whole small request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a response head.
const MAX_HEAD_BYTES: u64 = 16 * 1024;
/// Maximum size of a fully buffered body.
const MAX_BODY_BYTES: u64 = 1024 * 1024;
/// Default size of the read buffer.
const DEFAULT_BUFFER_BYTES: usize = 4 * 1024;

/// A parsed response head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DemoResponseHead {
    pub(super) status: u16,
    /// Body length in bytes, or `None` if the body ends with the connection.
    length: Option<u64>,
}

/// A complete response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DemoResponse {
    pub(super) status: u16,
    pub(super) body: Vec<u8>,
}

/// A keep-alive connection for sequential requests.
#[derive(Debug)]
pub(super) struct DemoConnection {
    stream: BufReader<TcpStream>,
    host: SocketAddr,
}

impl DemoConnection {
    pub(super) async fn open(to: SocketAddr) -> Result<Self> {
        Self::open_with_buffer(to, DEFAULT_BUFFER_BYTES).await
    }

    /// Connects with a read buffer of `buffer` bytes.
    pub(super) async fn open_with_buffer(to: SocketAddr, buffer: usize) -> Result<Self> {
        let stream = timeout(REQUEST_TIMEOUT, TcpStream::connect(to))
            .await
            .map_err(|_| anyhow!("connecting to {to} timed out after {REQUEST_TIMEOUT:?}"))?;
        let stream = stream.with_context(|| format!("cannot connect to {to}"))?;
        stream.set_nodelay(true)?;
        Ok(Self { stream: BufReader::with_capacity(buffer, stream), host: to })
    }

    /// Sends a `GET` and reads the response head.
    pub(super) async fn start_get(&mut self, path: &str) -> Result<DemoResponseHead> {
        let request = format!("GET {path} HTTP/1.1\r\nhost: {}\r\n\r\n", self.host);
        self.stream.write_all(request.as_bytes()).await.context("cannot send the request")?;
        let mut head = Vec::new();
        let mut limited = (&mut self.stream).take(MAX_HEAD_BYTES);
        while !head.ends_with(b"\r\n\r\n") {
            let read =
                limited.read_until(b'\n', &mut head).await.context("cannot read the response")?;
            if read == 0 {
                bail!("the connection closed after {} bytes of the response head", head.len());
            }
        }
        parse_head(&head)
    }

    /// Returns the next chunk of the body, or an empty slice once the connection has closed.
    pub(super) async fn chunk(&mut self, remaining: u64) -> Result<&[u8]> {
        // The caller consumes each chunk before requesting the next.
        let chunk = self.stream.fill_buf().await.context("cannot read the body")?;
        let len = chunk.len().min(usize::try_from(remaining).unwrap_or(usize::MAX));
        Ok(&chunk[..len])
    }

    /// Marks `len` bytes of the current chunk as read.
    pub(super) fn consume(&mut self, len: usize) {
        self.stream.consume(len);
    }

    /// Sends a `GET` and reads the whole response.
    pub(super) async fn get(&mut self, path: &str) -> Result<DemoResponse> {
        let result = timeout(REQUEST_TIMEOUT, self.fetch(path)).await;
        result.map_err(|_| {
            anyhow!("GET {path} from {}: no response within {REQUEST_TIMEOUT:?}", self.host)
        })?
    }

    async fn fetch(&mut self, path: &str) -> Result<DemoResponse> {
        let head = self.start_get(path).await?;
        let length = head.length.unwrap_or(MAX_BODY_BYTES);
        if length > MAX_BODY_BYTES {
            bail!("GET {path}: a body of {length} bytes is too large to buffer");
        }
        let mut body = Vec::new();
        (&mut self.stream)
            .take(length)
            .read_to_end(&mut body)
            .await
            .context("cannot read the body")?;
        if head.length.is_some_and(|length| length != body.len() as u64) {
            bail!("the body ended after {} of {length} bytes", body.len());
        }
        Ok(DemoResponse { status: head.status, body })
    }
}

/// Sends one request on a new connection.
pub(super) async fn get(to: SocketAddr, path: &str) -> Result<DemoResponse> {
    DemoConnection::open(to).await?.get(path).await
}

/// Sends one request and returns the body as text. Fails unless the status is 200.
pub(super) async fn text(to: SocketAddr, path: &str) -> Result<String> {
    let response = get(to, path).await?;
    let text = String::from_utf8_lossy(&response.body).trim().to_owned();
    if response.status == 200 {
        Ok(text)
    } else {
        Err(anyhow!("http://{to}{path}: HTTP {}: {text}", response.status))
    }
}

fn parse_head(bytes: &[u8]) -> Result<DemoResponseHead> {
    let text = std::str::from_utf8(bytes).context("the response head is not valid UTF-8")?;
    let mut lines = text.split("\r\n");
    let first = lines.next().unwrap_or_default();
    let status =
        first.strip_prefix("HTTP/1.").and_then(|rest| rest.split(' ').nth(1)?.parse().ok());
    let status = status.ok_or_else(|| anyhow!("not an HTTP response: {first:?}"))?;
    let mut length = None;
    for (name, value) in lines.filter_map(|line| line.split_once(':')) {
        if name.eq_ignore_ascii_case("content-length") {
            length =
                Some(value.trim().parse().with_context(|| format!("content-length {value:?}"))?);
        }
        if name.eq_ignore_ascii_case("transfer-encoding") {
            bail!("unexpected transfer-encoding {value} in the response");
        }
    }
    Ok(DemoResponseHead { status, length })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[test]
    fn heads_are_read() {
        let head =
            parse_head(b"HTTP/1.1 200 OK\r\nServer: x\r\nContent-Length: 12\r\n\r\n").unwrap();
        assert_eq!(head, DemoResponseHead { status: 200, length: Some(12) });
        assert_eq!(
            parse_head(b"HTTP/1.0 503 \r\n\r\n").unwrap(),
            DemoResponseHead { status: 503, length: None }
        );
        for wrong in [
            "SSH-2.0-x\r\n\r\n",
            "HTTP/1.1 abc\r\n\r\n",
            "HTTP/1.1 200 OK\r\ncontent-length: -1\r\n\r\n",
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n",
            "\r\n\r\n",
        ] {
            assert!(parse_head(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }

    async fn served(answers: &'static [&'static str]) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            for response in answers {
                let mut request = [0; 1024];
                assert!(stream.read(&mut request).await.unwrap() > 0);
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        addr
    }

    #[tokio::test]
    async fn a_connection_takes_one_request_after_another() {
        let addr = served(&[
            "HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\none",
            "HTTP/1.1 404 Not Found\r\ncontent-length: 3\r\n\r\ntwo",
        ])
        .await;
        let mut connection = DemoConnection::open(addr).await.unwrap();
        assert_eq!(
            connection.get("/").await.unwrap(),
            DemoResponse { status: 200, body: b"one".to_vec() }
        );
        assert_eq!(
            connection.get("/").await.unwrap(),
            DemoResponse { status: 404, body: b"two".to_vec() }
        );
        assert!(connection.get("/").await.is_err());
    }

    #[tokio::test]
    async fn what_breaks_off_is_an_error() {
        for response in [&["HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nshort"], &["HTTP/1.1 20"]]
        {
            let addr = served(response).await;
            assert!(get(addr, "/").await.is_err(), "{response:?}");
        }
        let addr = served(&["HTTP/1.1 503 Not ready\r\ncontent-length: 4\r\n\r\nwait"]).await;
        assert!(text(addr, "/ready").await.unwrap_err().to_string().ends_with("HTTP 503: wait"));
    }
}
