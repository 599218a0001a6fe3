//! Clients that are slow or send less than they announced.

use super::*;
use bytes::Bytes;
use http_body_util::BodyExt;
use std::future::pending;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::sleep;

/// Connects to a server that responds with the request path. For `/read`, it first sends 100
/// Continue and reads the body.
async fn client() -> TcpStream {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (tcp, _) = listener.accept().await.unwrap();
    tokio::spawn(serve(
        Arc::new(tcp).into(),
        pending(),
        |request, client: Http1Requester| async move {
            let path = request.uri().path().to_owned();
            if path == "/read" {
                let status = StatusCode::CONTINUE;
                let fields = http::HeaderMap::new();
                client.interim.send(ResponseHead::new(status, fields, false));
                request.into_body().collect().await.unwrap();
            }
            Response::new(Full::new(Bytes::from(path)))
        },
    ));
    client
}

/// Reads until the text ends with `end` or the stream closes.
async fn read(tcp: &mut TcpStream, end: &str) -> String {
    let mut text = Vec::new();
    while !text.ends_with(end.as_bytes()) || end.is_empty() {
        let Ok(byte) = tcp.read_u8().await else { break };
        text.push(byte);
    }
    String::from_utf8(text).unwrap()
}

#[tokio::test(start_paused = true)]
async fn the_header_timeout_starts_at_the_first_byte() {
    let mut tcp = client().await;
    for path in ["/a", "/b"] {
        sleep(10 * HEADER_TIMEOUT).await;
        tcp.write_all(b"GET ").await.unwrap();
        sleep(HEADER_TIMEOUT / 2).await;
        tcp.write_all(format!("{path} HTTP/1.1\r\n\r\n").as_bytes()).await.unwrap();
        assert!(read(&mut tcp, path).await.starts_with("HTTP/1.1 200 "));
    }
    tcp.write_all(b"GET /c HTTP/1.1\r\n").await.unwrap();
    let refused = read(&mut tcp, "").await;
    assert!(
        refused.starts_with("HTTP/1.1 408 ") && refused.contains("header-timeout"),
        "{refused}"
    );
}

#[tokio::test]
async fn a_connection_is_kept_unless_a_body_may_be_missing() {
    let post = |path: &str| {
        format!("POST {path} HTTP/1.1\r\nexpect: 100-continue\r\ncontent-length: 4\r\n\r\n")
            .into_bytes()
    };
    let mut tcp = client().await;
    tcp.write_all(&post("/read")).await.unwrap();
    assert_eq!(read(&mut tcp, "\r\n\r\n").await, "HTTP/1.1 100 Continue\r\n\r\n");
    tcp.write_all(b"body").await.unwrap();
    assert!(!read(&mut tcp, "/read").await.contains("connection: close"));
    tcp.write_all(&post("/refused")).await.unwrap();
    // This request would be mistaken for the missing body.
    tcp.write_all(b"GET /next HTTP/1.1\r\n\r\n").await.unwrap();
    let refused = read(&mut tcp, "").await;
    assert!(refused.contains("connection: close") && refused.ends_with("/refused"), "{refused}");
}

#[tokio::test]
async fn a_body_that_follows_an_early_response_is_discarded() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let accepted = Arc::new(listener.accept().await.unwrap().0);
    // not spawned, so that a panic fails the test
    let server = serve(accepted.into(), pending(), |_, _| async {
        Response::new(Full::new(Bytes::from("early")))
    });
    let client = async move {
        let head = b"PUT / HTTP/1.1\r\nexpect: 100-continue\r\ncontent-length: 4\r\n\r\n";
        tcp.write_all(head).await.unwrap();
        assert!(read(&mut tcp, "early").await.contains("connection: close"));
        tcp.write_all(b"body").await.unwrap();
        assert_eq!(tcp.read(&mut [0]).await.unwrap(), 0);
    };
    assert!(tokio::join!(server, client).0.is_none());
}

#[tokio::test]
async fn a_request_that_has_arrived_is_read_after_the_stop() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    std::io::Write::write_all(&mut client, b"GET /late HTTP/1.1\r\nHost: app\r\n\r\n").unwrap();
    let (accepted, _) = listener.accept().unwrap();
    accepted.peek(&mut [0]).unwrap();
    accepted.set_nonblocking(true).unwrap();
    // the first read of a new socket is pending, like one that is paced
    let tcp = TcpStream::from_std(accepted).unwrap();
    let mut reader = Http1Reader::new(std::sync::Arc::new(tcp));
    let mut stop = StopSignal { done: false, future: pin!(async {}) };
    let head = read_head(&mut reader, &mut stop).await.unwrap().unwrap();
    assert_eq!(head.message.uri(), "/late");
}
