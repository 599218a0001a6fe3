//! Reuse and closing of HTTP connections.

use super::mesh::{SOON, Setup, WINDOW, application, ask, pair, pair_limited, until};
use super::protocol_detection::declare;
use super::requests::{all, get, http_pair, one, web};
use crate::metrics::TrafficDirection;
use http::StatusCode;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

const LAST: &[u8] = b"GET /last HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";

async fn rest(tcp: &mut TcpStream) -> String {
    let mut answer = String::new();
    timeout(SOON, tcp.read_to_string(&mut answer)).await.unwrap().unwrap();
    answer
}

#[tokio::test]
async fn a_first_request_is_answered_although_the_drain_has_begun() {
    let (addr, connections) = web("a").await;
    let pair = pair(addr).await;
    let mut silent = Vec::new();
    for count in 1..=30 {
        silent.push(TcpStream::connect(pair.listen).await.unwrap());
        until("the application has it", || connections.load(Relaxed) == count).await;
    }
    pair.client.trigger.begin();
    for mut tcp in silent {
        tcp.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
        let answer = rest(&mut tcp).await;
        assert!(answer.starts_with("HTTP/1.1 200 OK"), "{answer}");
    }
}

#[tokio::test]
async fn a_drain_does_not_wait_for_requests_that_have_not_come() {
    let pair = http_pair(web("a").await.0).await;
    let mut silent = TcpStream::connect(pair.listen).await.unwrap();
    let open = "causeway_sidecar_connections_open{direction=\"outbound\"}";
    until("it is open", || pair.client.value(open) == 1).await;
    pair.client.trigger.begin();
    assert_eq!(rest(&mut silent).await, "");
}

#[tokio::test]
async fn a_connection_is_not_idle_during_a_response() {
    let pair = pair_limited(web("a").await.0, false, WINDOW, "idle-timeout = \"1s\"").await;
    let mut tcp = TcpStream::connect(pair.listen).await.unwrap();
    tcp.write_all(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\na").await.unwrap();
    timeout(SOON, tcp.read_u8()).await.unwrap().unwrap();
    sleep(Duration::from_millis(1500)).await;
    tcp.write_all(&[b"b", LAST].concat()).await.unwrap();
    let answer = rest(&mut tcp).await;
    assert!(answer.contains("GET /last"), "{answer}");
}

#[tokio::test]
async fn an_authenticated_connection_is_not_pooled() {
    let (addr, connections) = web("a").await;
    let pair = http_pair(addr).await;
    // The application echoes request headers in its response.
    let fields = [("authorization", "NTLM TlRM"), ("www-authenticate", "Basic, Negotiate")];
    for (count, (name, value)) in fields.into_iter().cycle().take(6).enumerate() {
        let mut sender = one(pair.listen).await;
        let mut request = get("/");
        request.headers_mut().insert(name, value.parse().unwrap());
        sender.ready().await.unwrap();
        let response = timeout(SOON, sender.send_request(request)).await.unwrap().unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        all(response).await;
        assert_eq!(connections.load(Relaxed), count + 1, "{name}: {value}");
    }
}

#[tokio::test]
async fn a_login_is_released_when_its_client_moves_to_another_endpoint() {
    let (listener, addr) = application().await;
    let pair = http_pair(addr).await;
    let other = Setup {
        forwarder: &pair.forwarder,
        cluster: &pair.cluster,
        instance: 3,
        account: "pay",
        trusts: &[&pair.cluster],
        upstream: Some(web("b").await.0),
        direct: false,
        window: WINDOW,
    };
    let _other = other.start().await;
    let mut sender = one(pair.listen).await;
    let mut send = async |request| {
        sender.ready().await.unwrap();
        let response = timeout(SOON, sender.send_request(request)).await.unwrap().unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        all(response).await;
    };
    let respond = async |mut tcp: TcpStream| {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(tcp.read_u8().await.unwrap());
        }
        tcp.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
        tcp
    };
    let mut login = get("/");
    login.headers_mut().insert("authorization", "NTLM TlRM".parse().unwrap());
    let accept = async { respond(listener.accept().await.unwrap().0).await };
    let ((), pinned) = tokio::join!(send(login), accept);
    let ((), mut pinned) = tokio::join!(send(get("/")), respond(pinned));

    declare(&pair, "80/http", &[3]);
    send(get("/")).await;
    assert_eq!(rest(&mut pinned).await, "", "it closes while the client is still connected");
}

#[tokio::test]
async fn an_unparsable_request_is_logged() {
    let pair = pair(web("a").await.0).await;
    let bad = b"GET /a b HTTP/1.1\r\nhost: a\r\n\r\n";
    let mut tcp = TcpStream::connect(pair.listen).await.unwrap();
    tcp.write_all(&[b"GET / HTTP/1.1\r\nhost: a\r\n\r\n", &bad[..]].concat()).await.unwrap();
    let answer = rest(&mut tcp).await;
    assert!(
        answer.contains("HTTP/1.1 200 OK") && answer.contains("HTTP/1.1 400 Bad Request"),
        "{answer}"
    );
    pair.client.ended(TrafficDirection::Outbound, "bad-request", 1).await;

    declare(&pair, "80/http", &[2]);
    let answer = ask(pair.listen, bad).await.unwrap();
    assert!(answer.starts_with(b"HTTP/1.1 400 Bad Request"), "{}", answer.escape_ascii());
    pair.client.ended(TrafficDirection::Outbound, "bad-request", 2).await;
}
