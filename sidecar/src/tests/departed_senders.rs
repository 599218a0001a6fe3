//! What a sender has written before a normal close arrives, however late the other end reads.

use super::http1::head;
use super::mesh::{POD, Pod, SOON, application, pair, until};
use super::requests::http_pair;
use super::routes::rules;
use crate::caller_exit::{DELIVERY_TIMEOUT, SHORT_DELIVERY};
use crate::metrics::TrafficDirection::{Inbound, Outbound};
use crate::relay::flush_tcp;
use causeway_wire::data::REQUEST_ACCEPT_DELAY;
use serde_json::json;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

/// More than the reader's socket takes, and less than the sidecar's.
const SIZE: usize = 1 << 20;
/// More than all buffers between the applications take.
const LARGE_SIZE: usize = 24 << 20;

/// The number of bytes before a normal close.
async fn count_to_end(tcp: &mut (impl AsyncRead + Unpin)) -> u64 {
    timeout(SOON, tokio::io::copy(tcp, &mut tokio::io::sink())).await.unwrap().unwrap()
}

/// Waits until the sidecar of `reader` has written everything: its socket is in FIN-WAIT-1.
async fn wait_fin_queued(reader: &TcpStream) {
    let from = reader.peer_addr().unwrap().port();
    let to = reader.local_addr().unwrap().port();
    let socket = format!(":{from:04X} 0100007F:{to:04X} 04 ");
    let is_queued = || std::fs::read_to_string("/proc/net/tcp").unwrap().contains(&socket);
    until("the end of the data", is_queued).await;
}

/// Returns a client of `addr` that has read nothing, and its server, which has written [`SIZE`].
async fn begin_download(addr: SocketAddr, listener: &TcpListener) -> (TcpStream, TcpStream) {
    let mut client = TcpStream::connect(addr).await.unwrap();
    client.write_all(b"\0").await.unwrap();
    let (mut server, _) = timeout(SOON, listener.accept()).await.unwrap().unwrap();
    server.read_u8().await.unwrap();
    server.write_all(&vec![7; SIZE]).await.unwrap();
    (client, server)
}

/// Returns the client of a download that its sidecar has written completely.
async fn complete_download(addr: SocketAddr, listener: &TcpListener) -> TcpStream {
    let (client, _) = begin_download(addr, listener).await;
    wait_fin_queued(&client).await;
    client
}

async fn assert_reset(tcp: &mut TcpStream) {
    let read = timeout(SOON, tokio::io::copy(tcp, &mut tokio::io::sink())).await.unwrap();
    assert_eq!(read.unwrap_err().kind(), ErrorKind::ConnectionReset);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_download_outlives_the_sidecar_of_its_server() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let mut client = complete_download(pair.listen, &listener).await;
    pair.server.crash();
    pair.client.ended(Outbound, "going-away", 1).await;
    assert_eq!(count_to_end(&mut client).await, SIZE as u64);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_complete_download_outlives_the_sidecar_of_its_client() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let (mut incomplete, _server) = begin_download(pair.listen, &listener).await;
    let mut complete = complete_download(pair.listen, &listener).await;
    pair.client.force_close();
    pair.client.ended(Outbound, "cut-short", 2).await;
    assert_eq!(count_to_end(&mut complete).await, SIZE as u64);
    assert_reset(&mut incomplete).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_download_of_a_caller_without_a_sidecar_outlives_that_of_its_server() {
    let listener = TcpListener::bind(POD).await.unwrap();
    let pod = Pod::start(listener.local_addr().unwrap(), "").await;
    let mut client = complete_download(pod.plain, &listener).await;
    pod.server.force_close();
    pod.server.ended(Inbound, "cut-short", 1).await;
    assert_eq!(count_to_end(&mut client).await, SIZE as u64);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_complete_download_is_reset_once_it_is_denied() {
    let listener = TcpListener::bind(POD).await.unwrap();
    let pod = Pod::start(listener.local_addr().unwrap(), "plaintext = 'enforce'").await;
    let rule = |action| json!([{ "action": action, "from": [{ "cidr": "127.0.0.0/8" }] }]);
    pod.rules(&rule("allow"));
    let mut client = complete_download(pod.plain, &listener).await;
    pod.rules(&rule("deny"));
    pod.server.ended(Inbound, "denied", 1).await;
    assert_reset(&mut client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_outlives_the_sidecar_of_its_client() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let mut client = TcpStream::connect(pair.listen).await.unwrap();
    client.write_all(&vec![7; SIZE]).await.unwrap();
    drop(client);
    let (mut server, _) = timeout(SOON, listener.accept()).await.unwrap().unwrap();
    wait_fin_queued(&server).await;
    pair.client.crash();
    pair.server.ended(Inbound, "going-away", 1).await;
    assert_eq!(count_to_end(&mut server).await, SIZE as u64);
}

fn post_head(length: usize) -> String {
    format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n")
}

/// Posts `size` bytes to `addr`, and closes without waiting for the response. The server on
/// `listener` reads only as much as that takes, and the rest after a long pause.
async fn assert_upload_survives_a_pause(addr: SocketAddr, listener: &TcpListener, size: usize) {
    let mut client = TcpStream::connect(addr).await.unwrap();
    client.write_all(post_head(size).as_bytes()).await.unwrap();
    let mut server = BufReader::new(timeout(SOON, listener.accept()).await.unwrap().unwrap().0);
    head(&mut server).await;
    let sent = async move {
        client.write_all(&vec![7; size]).await.unwrap();
        flush_tcp(&client).await;
    };
    let mut received = 0;
    let read_slowly = async {
        let mut part = vec![0; 16 << 10];
        loop {
            sleep(Duration::from_millis(2)).await;
            received += server.read(&mut part).await.unwrap() as u64;
        }
    };
    tokio::select! {
        () = sent => {}
        () = read_slowly => {}
    }
    sleep(2 * DELIVERY_TIMEOUT).await;
    assert_eq!(received + count_to_end(&mut server).await, size as u64);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_body_waits_for_a_paused_server() {
    let (listener, addr) = application().await;
    let pair = http_pair(addr).await;
    assert_upload_survives_a_pause(pair.listen, &listener, LARGE_SIZE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_body_from_a_caller_without_a_sidecar_waits_too() {
    let listener = TcpListener::bind(POD).await.unwrap();
    let pod = Pod::start(listener.local_addr().unwrap(), "plaintext = 'enforce'").await;
    let from = json!([{ "cidr": "127.0.0.0/8" }]);
    pod.rules(&json!([{ "action": "allow", "from": from, "to": [{ "methods": ["POST"] }] }]));
    assert_upload_survives_a_pause(pod.plain, &listener, 4 * SIZE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_body_that_a_hung_server_has_received_is_released() {
    let (listener, addr) = application().await;
    let pair = http_pair(addr).await;
    let mut client = TcpStream::connect(pair.listen).await.unwrap();
    client.write_all(&[post_head(SIZE).into_bytes(), vec![7; SIZE]].concat()).await.unwrap();
    drop(client);
    let mut server = BufReader::new(timeout(SOON, listener.accept()).await.unwrap().unwrap().0);
    head(&mut server).await;
    assert_eq!(count_to_end(&mut server).await, SIZE as u64);
    until("both sidecars release it", || {
        pair.client.metric("causeway_sidecar_requests_open{direction=\"outbound\"}") == 0
            && pair.server.metric("causeway_sidecar_requests_open{direction=\"inbound\"}") == 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_upload_delivers_the_part_that_was_sent() {
    let (listener, addr) = application().await;
    let pair = http_pair(addr).await;
    for has_route in [false, true] {
        if has_route {
            rules(&pair, &json!([{ "retry": { "attempts": 2 } }]));
        }
        for size in [1, 1000, SIZE] {
            for is_chunked in [false, true] {
                let start = match is_chunked {
                    true => post(0, "transfer-encoding: chunked", &format!("{:x}\r\n", 2 * size)),
                    false => post_head(2 * size),
                };
                let mut client = TcpStream::connect(pair.listen).await.unwrap();
                client.write_all(&[start.into_bytes(), vec![7; size]].concat()).await.unwrap();
                client.shutdown().await.unwrap();
                let (mut server, _) = timeout(SOON, listener.accept()).await.unwrap().unwrap();
                let mut received = Vec::new();
                timeout(SOON, server.read_to_end(&mut received)).await.unwrap().unwrap();
                let count = received.iter().filter(|byte| **byte == 7).count();
                assert_eq!(count, size, "route: {has_route}, chunked: {is_chunked}");
                assert!(!received.ends_with(b"0\r\n\r\n"), "it looks complete");
                assert!(head(&mut BufReader::new(client)).await.starts_with("HTTP/1.1 400"));
            }
        }
    }
}

/// Accepts a connection for [`respond_on`].
async fn respond_late(listener: &TcpListener, number: usize, end: &str, delay: Duration) {
    let accepted = timeout(SOON, listener.accept()).await;
    respond_on(accepted.expect("another request").unwrap().0, number, end, delay).await;
}

/// Reads the request to `/number` and its body up to `end`, and responds after `delay`.
async fn respond_on(server: TcpStream, number: usize, end: &str, delay: Duration) {
    let mut server = BufReader::new(server);
    assert!(head(&mut server).await.starts_with(&format!("POST /{number} ")));
    let mut body = Vec::new();
    while !body.ends_with(end.as_bytes()) {
        body.push(server.read_u8().await.unwrap());
    }
    sleep(delay).await;
    server.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await.unwrap();
}

fn post(number: usize, framing: &str, body: &str) -> String {
    format!("POST /{number} HTTP/1.1\r\nhost: a\r\n{framing}\r\n\r\n{body}")
}

#[tokio::test]
async fn pipelined_requests_arrive_although_nobody_reads_the_responses() {
    let (listener, addr) = application().await;
    let pair = http_pair(addr).await;
    // the client's sidecar then knows that the request has arrived
    let accepted = 2 * REQUEST_ACCEPT_DELAY;
    let released = (SHORT_DELIVERY + DELIVERY_TIMEOUT) / 2;
    for (framing, body, end, first_delay, delay) in [
        ("content-length: 0", "", "", accepted, Duration::ZERO),
        ("content-length: 3", "abc", "abc", accepted, DELIVERY_TIMEOUT / 6),
        ("transfer-encoding: chunked", "1\r\na\r\n0\r\n\r\n", "\r\n\r\n", released, Duration::ZERO),
    ] {
        let mut client = TcpStream::connect(pair.listen).await.unwrap();
        let requests: String = (0..10).map(|number| post(number, framing, body)).collect();
        client.write_all(requests.as_bytes()).await.unwrap();
        drop(client);
        for number in 0..10 {
            let delay = if number == 0 { first_delay } else { delay };
            respond_late(&listener, number, end, delay).await;
        }
    }
}

#[tokio::test]
async fn a_request_that_is_pipelined_in_a_later_write_arrives_too() {
    let (listener, addr) = application().await;
    let pair = http_pair(addr).await;
    let mut client = TcpStream::connect(pair.listen).await.unwrap();
    client.write_all(post(0, "content-length: 0", "").as_bytes()).await.unwrap();
    let (mut server, _) = timeout(SOON, listener.accept()).await.unwrap().unwrap();
    client.write_all(post(1, "content-length: 0", "").as_bytes()).await.unwrap();
    drop(client);
    head(&mut BufReader::new(&mut server)).await;
    sleep(2 * REQUEST_ACCEPT_DELAY).await;
    server.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await.unwrap();
    respond_late(&listener, 1, "", Duration::ZERO).await;
}

#[tokio::test]
async fn a_request_that_is_pipelined_with_the_end_of_a_body_arrives_too() {
    let (listener, addr) = application().await;
    let pair = http_pair(addr).await;
    let released = (SHORT_DELIVERY + DELIVERY_TIMEOUT) / 2;
    for (framing, start, rest, end) in [
        ("content-length: 3", "a", "bc", "abc"),
        ("transfer-encoding: chunked", "1\r\na\r\n", "0\r\n\r\n", "\r\n\r\n"),
        ("transfer-encoding: chunked", "1\r\na\r\n", "0\r\nsum: 1\r\n\r\n", "\r\n\r\n"),
    ] {
        let mut client = TcpStream::connect(pair.listen).await.unwrap();
        client.write_all(post(0, framing, start).as_bytes()).await.unwrap();
        let (server, _) = timeout(SOON, listener.accept()).await.unwrap().unwrap();
        let rest = rest.to_owned() + &post(1, "content-length: 0", "");
        client.write_all(rest.as_bytes()).await.unwrap();
        drop(client);
        respond_on(server, 0, end, released).await;
        respond_late(&listener, 1, "", Duration::ZERO).await;
    }
}
