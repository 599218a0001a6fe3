//! `GET` requests over a connection that the caller controls. A pooling client would reconnect and
//! hide the failures that the tour looks for.

use anyhow::{Context, Result, ensure};
use causeway_http_client::{
    HttpClient, HttpConnection, HttpDeadline, HttpProtocol, Incoming, read_response,
};
use hyper::body::Bytes;
use hyper::{Request, Response};
use std::net::SocketAddr;
use std::time::Duration;

/// Timeout for connecting, and for a whole small request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a fully buffered body.
const MAX_BODY_BYTES: usize = 1024 * 1024;

/// A complete response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DemoResponse {
    pub(super) status: u16,
    pub(super) body: Vec<u8>,
}

/// A keep-alive connection for sequential requests.
#[derive(Debug)]
pub(super) struct DemoConnection {
    connection: HttpConnection,
    host: SocketAddr,
}

impl DemoConnection {
    pub(super) async fn open(to: SocketAddr) -> Result<Self> {
        let client = HttpClient::new(HttpProtocol::Http1);
        let connected = HttpDeadline::after(REQUEST_TIMEOUT).run(client.connect_directly(to)).await;
        let connection = connected.with_context(|| format!("cannot reach {to}"))?;
        Ok(Self { connection, host: to })
    }

    /// Sends a `GET` and returns the response as soon as its head has arrived.
    pub(super) async fn start_get(&mut self, path: &str) -> Result<Response<Incoming>> {
        let request = Request::get(path).header("host", self.host.to_string()).body(Bytes::new())?;
        Ok(self.connection.send(request).await?)
    }

    /// Sends a `GET` and reads the whole response.
    pub(super) async fn get(&mut self, path: &str) -> Result<DemoResponse> {
        let fetch = async {
            let response = read_response(self.start_get(path).await?, MAX_BODY_BYTES).await?;
            let status = response.status().as_u16();
            anyhow::Ok(DemoResponse { status, body: response.into_body().into() })
        };
        let result = HttpDeadline::after(REQUEST_TIMEOUT).run(fetch).await;
        result.with_context(|| format!("GET {path} from {} failed", self.host))
    }
}

/// Sends one request on a new connection.
pub(super) async fn get(to: SocketAddr, path: &str) -> Result<DemoResponse> {
    DemoConnection::open(to).await?.get(path).await
}

/// Sends one request and returns the body as text. Fails unless the status is 200.
pub(super) async fn text(to: SocketAddr, path: &str) -> Result<String> {
    let DemoResponse { status, body } = get(to, path).await?;
    let text = String::from_utf8_lossy(&body).trim().to_owned();
    ensure!(status == 200, "http://{to}{path}: HTTP {status}: {text}");
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn malformed_heads_are_errors() {
        let addr = served(&["HTTP/1.0 503 \r\n\r\n"]).await;
        assert_eq!(get(addr, "/").await.unwrap(), DemoResponse { status: 503, body: Vec::new() });
        for wrong in [
            &["SSH-2.0-x\r\n\r\n"],
            &["HTTP/1.1 abc\r\n\r\n"],
            &["HTTP/1.1 200 OK\r\ncontent-length: -1\r\n\r\n"],
            &["HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n"],
            &["\r\n\r\n"],
        ] {
            assert!(get(served(wrong).await, "/").await.is_err(), "{wrong:?}");
        }
    }

    async fn served(responses: &'static [&'static str]) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            for response in responses {
                let mut request = [0; 1024];
                assert!(stream.read(&mut request).await.unwrap() > 0);
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
        addr
    }

    #[tokio::test]
    async fn a_connection_is_reused() {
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
    async fn a_truncated_response_is_an_error() {
        for response in [&["HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nshort"], &["HTTP/1.1 20"]]
        {
            let addr = served(response).await;
            assert!(get(addr, "/").await.is_err(), "{response:?}");
        }
        let addr = served(&["HTTP/1.1 503 Not ready\r\ncontent-length: 4\r\n\r\nwait"]).await;
        assert!(text(addr, "/ready").await.unwrap_err().to_string().ends_with("HTTP 503: wait"));
    }
}
