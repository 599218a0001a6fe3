//! What a sender has written before a normal close arrives, however late the other end reads.

use super::http1::head;
use super::mesh::{POD, Pod, SOON, application, pair, until};
use super::requests::http_pair;
use crate::caller_exit::DELIVERY_TIMEOUT;
use crate::metrics::TrafficDirection::{Inbound, Outbound};
use crate::relay::flush_tcp;
use causeway_wire::data::REQUEST_ACCEPT_DELAY;
use serde_json::json;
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_download_outlives_the_sidecar_of_its_server() {
    let (listener, addr) = application().await;
    let pair = pair(addr).await;
    let mut client = TcpStream::connect(pair.listen).await.unwrap();
    client.write_all(b"\0").await.unwrap();
    let (mut server, _) = timeout(SOON, listener.accept()).await.unwrap().unwrap();
    server.read_u8().await.unwrap();
    server.write_all(&vec![7; SIZE]).await.unwrap();
    drop(server);
    wait_fin_queued(&client).await;
    pair.server.crash();
    pair.client.ended(Outbound, "going-away", 1).await;
    assert_eq!(count_to_end(&mut client).await, SIZE as u64);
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

#[tokio::test]
async fn pipelined_requests_arrive_although_nobody_reads_the_responses() {
    let (listener, addr) = application().await;
    let pair = http_pair(addr).await;
    for body in ["", "abc"] {
        let post = |number| {
            let length = body.len();
            format!("POST /{number} HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n{body}")
        };
        let mut client = TcpStream::connect(pair.listen).await.unwrap();
        client.write_all((0..10).map(post).collect::<String>().as_bytes()).await.unwrap();
        drop(client);
        for number in 0..10 {
            let accepted = timeout(SOON, listener.accept()).await;
            let mut server = BufReader::new(accepted.expect("another request").unwrap().0);
            assert!(head(&mut server).await.starts_with(&format!("POST /{number} ")));
            server.read_exact(&mut vec![0; body.len()]).await.unwrap();
            if number == 0 {
                // The client's sidecar then knows that this request has arrived.
                sleep(2 * REQUEST_ACCEPT_DELAY).await;
            }
            let response = b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n";
            server.write_all(response).await.unwrap();
        }
    }
}
