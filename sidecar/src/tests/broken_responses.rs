//! A client gets all that an application has sent before its response broke off, and then an error.

use super::mesh::{POD, Pod, SOON, application, pair};
use super::requests::{get, http_pair, one, two};
use crate::relay::flush_tcp;
use bytes::Bytes;
use futures_util::FutureExt;
use http::header::CONTENT_TYPE;
use http::{Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::json;
use std::net::SocketAddr;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::timeout;

/// Whether data is lost depends on how the sidecars' reads fall.
const ROUNDS: usize = 20;
const GRPC: &str = "application/grpc";
const UPGRADE: &str = "GET / HTTP/1.1\r\nhost: pay\r\nconnection: upgrade\r\nupgrade: x\r\n\r\n";
const UPGRADED: &str =
    "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: x\r\n\r\n";

async fn read_head(tcp: &mut TcpStream) -> String {
    let mut reader = BufReader::with_capacity(1, tcp);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(reader.read_line(&mut head).await.unwrap(), 0, "{head}");
    }
    head
}

/// Starts an application that answers each request with `response`, and then closes.
async fn closing_after(response: &'static str) -> SocketAddr {
    let (listener, addr) = application().await;
    tokio::spawn(async move {
        while let Ok((mut tcp, _)) = listener.accept().await {
            read_head(&mut tcp).await;
            tcp.write_all(response.as_bytes()).await.unwrap();
        }
    });
    addr
}

/// The status, and the body up to its error.
async fn until_error(response: Response<Incoming>) -> (StatusCode, Vec<u8>) {
    let status = response.status();
    let mut body = response.into_body();
    let mut read = Vec::new();
    while let Ok(frame) = timeout(SOON, body.frame()).await.unwrap().expect("it looks complete") {
        read.extend(frame.into_data().unwrap());
    }
    (status, read)
}

#[tokio::test]
async fn an_http1_response_keeps_its_status_and_data() {
    for (response, sent) in [
        ("HTTP/1.1 201 Created\r\ncontent-length: 9\r\n\r\n", ""),
        ("HTTP/1.1 201 Created\r\ncontent-length: 9\r\n\r\npart", "part"),
        ("HTTP/1.1 201 Created\r\ntransfer-encoding: chunked\r\n\r\n", ""),
        ("HTTP/1.1 201 Created\r\ntransfer-encoding: chunked\r\n\r\n4\r\npart\r\n", "part"),
    ] {
        let pair = http_pair(closing_after(response).await).await;
        for _ in 0..ROUNDS {
            let answer = one(pair.listen).await.send_request(get("/")).await.expect(response);
            assert_eq!(until_error(answer).await, (StatusCode::CREATED, sent.into()), "{response}");
        }
    }
}

#[tokio::test]
async fn an_http2_response_keeps_its_status_and_data() {
    for (sent, is_reset) in [("", true), ("part", true), ("", false), ("part", false)] {
        let (listener, addr) = application().await;
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                tokio::spawn(break_http2_responses(tcp, "text/plain", sent, is_reset));
            }
        });
        let pair = http_pair(addr).await;
        for _ in 0..ROUNDS {
            let mut sender = two(pair.listen).await;
            let mut request = get("/");
            *request.uri_mut() = "http://pay.shop.mesh/".parse().unwrap();
            let answer = sender.send_request(request).await.expect(sent);
            let expected = (StatusCode::CREATED, sent.into());
            assert_eq!(until_error(answer).await, expected, "reset: {is_reset}");
        }
    }
}

/// Makes a gRPC call to `addr`, and returns the response's body after its first message.
async fn begin_grpc_stream(addr: SocketAddr, timeout_ms: u32) -> Incoming {
    let mut request = get("/");
    *request.uri_mut() = "http://pay.shop.mesh/".parse().unwrap();
    request.headers_mut().insert(CONTENT_TYPE, GRPC.parse().unwrap());
    request.headers_mut().insert("grpc-timeout", format!("{timeout_ms}m").parse().unwrap());
    let mut body = two(addr).await.send_request(request).await.unwrap().into_body();
    assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "part");
    body
}

/// The status in the trailers that end `body`; `None` if it is reset.
async fn grpc_status(body: Incoming) -> Option<u16> {
    let rest = timeout(SOON, body.collect()).await.unwrap().ok()?;
    Some(rest.trailers().unwrap()["grpc-status"].to_str().unwrap().parse().unwrap())
}

#[tokio::test]
async fn a_grpc_stream_is_unavailable_once_its_application_is_gone() {
    for (is_reset, expected) in [(false, Some(14)), (true, None)] {
        let listener = TcpListener::bind(POD).await.unwrap();
        let addr = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                tokio::spawn(break_http2_responses(tcp, GRPC, "part", is_reset));
            }
        });
        let pair = http_pair(addr).await;
        let pod = Pod::start(addr, "plaintext = 'enforce'").await;
        let from = json!([{ "cidr": "127.0.0.0/8" }]);
        pod.rules(&json!([{ "action": "allow", "from": from, "to": [{ "methods": ["GET"] }] }]));
        for entry in [pair.listen, pod.plain] {
            assert_eq!(grpc_status(begin_grpc_stream(entry, 60_000).await).await, expected);
        }
    }
}

#[tokio::test]
async fn a_grpc_stream_that_the_mesh_ends_has_the_status_of_the_cause() {
    let (listener, addr) = application().await;
    tokio::spawn(async move {
        let mut connection =
            h2::server::handshake(listener.accept().await.unwrap().0).await.unwrap();
        let mut open = Vec::new();
        while let Some(Ok((_, mut responder))) = connection.accept().await {
            let head = Response::builder().header(CONTENT_TYPE, GRPC).body(()).unwrap();
            let mut stream = responder.send_response(head, false).unwrap();
            stream.send_data("part".into(), false).unwrap();
            open.push(stream);
        }
    });
    let pair = http_pair(addr).await;
    let without_server = begin_grpc_stream(pair.listen, 60_000).await;
    assert_eq!(grpc_status(begin_grpc_stream(pair.listen, 2000).await).await, Some(4));
    pair.server.crash();
    assert_eq!(grpc_status(without_server).await, Some(14));
}

/// Answers with `sent`, and then resets the stream or closes the connection.
async fn break_http2_responses(tcp: TcpStream, kind: &str, sent: &'static str, is_reset: bool) {
    tcp.set_nodelay(true).unwrap();
    let mut connection = h2::server::handshake(tcp).await.unwrap();
    while let Some(Ok((_, mut responder))) = connection.accept().await {
        let head = Response::builder().status(StatusCode::CREATED).header(CONTENT_TYPE, kind);
        let mut stream = responder.send_response(head.body(()).unwrap(), false).unwrap();
        stream.send_data(Bytes::from(sent), false).unwrap();
        // This poll writes the queued frames.
        assert!(connection.accept().now_or_never().is_none());
        if !is_reset {
            return;
        }
        stream.send_reset(h2::Reason::CANCEL);
    }
}

#[tokio::test]
async fn the_last_bytes_of_a_tunnel_arrive_before_its_reset() {
    let (listener, addr) = application().await;
    tokio::spawn(async move {
        while let Ok((mut tcp, _)) = listener.accept().await {
            read_head(&mut tcp).await;
            tcp.set_nodelay(true).unwrap();
            tcp.write_all(UPGRADED.as_bytes()).await.unwrap();
            tcp.read_u8().await.unwrap();
            tcp.write_all(b"goodbye").await.unwrap();
            tcp.set_zero_linger().unwrap();
        }
    });
    let pair = http_pair(addr).await;
    for round in 0..ROUNDS {
        let mut tcp = TcpStream::connect(pair.listen).await.unwrap();
        tcp.write_all(UPGRADE.as_bytes()).await.unwrap();
        assert!(read_head(&mut tcp).await.starts_with("HTTP/1.1 101"));
        let (mut read, mut write) = tcp.into_split();
        // In every second round, the client is still sending.
        let sent = vec![0; if round % 2 == 0 { 1 } else { 4 << 20 }];
        let sending = tokio::spawn(async move { (write.write_all(&sent).await, write) });
        let mut last = [0; 7];
        timeout(SOON, read.read_exact(&mut last)).await.unwrap().unwrap();
        assert_eq!(&last, b"goodbye");
        let read_end = timeout(SOON, read.read(&mut last)).await.unwrap();
        // Only one operation reports a reset, and that can be a write.
        assert!(read_end.is_err() || round % 2 == 1, "round {round}");
        assert_eq!(read_end.unwrap_or(0), 0);
        drop(timeout(SOON, sending).await.unwrap());
    }
}

#[tokio::test]
async fn a_slow_reader_that_still_sends_gets_all_that_was_sent() {
    const SIZE: usize = 1 << 20;
    for (is_tunnel, is_reset) in [(true, true), (true, false), (false, true), (false, false)] {
        let (listener, addr) = application().await;
        let pair = if is_tunnel { http_pair(addr).await } else { pair(addr).await };
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(4096).unwrap();
        let mut client = socket.connect(pair.listen).await.unwrap();
        client.set_nodelay(true).unwrap();
        let first = if is_tunnel { UPGRADE } else { "\0\r\n\r\n" };
        client.write_all(first.as_bytes()).await.unwrap();

        let (mut server, _) = listener.accept().await.unwrap();
        read_head(&mut server).await;
        server.write_all(UPGRADED.as_bytes()).await.unwrap();
        read_head(&mut client).await;
        server.write_all(&vec![0; SIZE]).await.unwrap();
        flush_tcp(&server).await;
        if is_reset {
            server.set_zero_linger().unwrap();
        }
        drop(server);

        let mut received = 0;
        let mut buffer = [0; 1024];
        while let Ok(count @ 1..) = timeout(SOON, client.read(&mut buffer)).await.unwrap() {
            received += count;
            // fails once the sidecar has closed
            let _ = client.write_all(b"?").await;
        }
        assert_eq!(received, SIZE, "tunnel: {is_tunnel}, reset: {is_reset}");
    }
}
