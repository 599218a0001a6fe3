//! Interim responses, such as 103 (Early Hints), for HTTP/1.1 clients.

use super::mesh::{SOON, application};
use super::requests::http_pair;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;

const HINT: &str = "HTTP/1.1 103 Early Hints\r\nlink: </style.css>; rel=preload\r\n\r\n";

/// A connection whose messages are read one by one.
type StreamingCall = BufReader<TcpStream>;

async fn talk(addr: SocketAddr) -> StreamingCall {
    BufReader::new(TcpStream::connect(addr).await.unwrap())
}

/// Reads the next head. Empty at end of stream.
async fn head(tcp: &mut StreamingCall) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n")
        && timeout(SOON, tcp.read_line(&mut head)).await.unwrap().unwrap() > 0
    {}
    head
}

/// Reads the body of the message with `head`.
async fn body(tcp: &mut StreamingCall, head: &str) -> Vec<u8> {
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    timeout(SOON, tcp.read_exact(&mut body)).await.unwrap().unwrap();
    body
}

/// An application that sends `early` immediately, then a response of `length` bytes once it gets a
/// permit from `goes`.
async fn hinting(early: String, length: usize, goes: &Arc<Semaphore>) -> SocketAddr {
    let (listener, addr) = application().await;
    let goes = Arc::clone(goes);
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            let early = early.clone();
            let goes = Arc::clone(&goes);
            tokio::spawn(async move {
                let mut tcp = BufReader::new(tcp);
                loop {
                    let asked = head(&mut tcp).await;
                    let Some(path) = asked.split(' ').nth(1) else { return };
                    tcp.write_all(early.as_bytes()).await.unwrap();
                    body(&mut tcp, &asked).await;
                    goes.acquire().await.unwrap().forget();
                    let answer = format!(
                        "HTTP/1.1 200 OK\r\nx-path: {path}\r\ncontent-length: {length}\r\n\r\n"
                    );
                    tcp.write_all(answer.as_bytes()).await.unwrap();
                    tcp.write_all(&vec![b'x'; length]).await.unwrap();
                }
            });
        }
    });
    addr
}

fn permits(count: usize) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(count))
}

#[tokio::test]
async fn early_hints_arrive_before_the_response() {
    let goes = permits(0);
    // Mesh headers are stripped from interim responses too.
    let early = HINT.replace("\r\n\r\n", "\r\ncauseway-reason: denied\r\n\r\n");
    let pair = http_pair(hinting(early.repeat(2), 5, &goes).await).await;
    let mut tcp = talk(pair.listen).await;
    for turn in 0..20 {
        tcp.write_all(format!("GET /{turn} HTTP/1.1\r\nhost: a\r\n\r\n").as_bytes()).await.unwrap();
        assert_eq!([head(&mut tcp).await, head(&mut tcp).await], [HINT; 2], "{turn}");
        goes.add_permits(1);
        let answer = head(&mut tcp).await;
        assert!(
            answer.starts_with("HTTP/1.1 200") && answer.contains(&format!("/{turn}\r\n")),
            "{answer}"
        );
        assert_eq!(body(&mut tcp, &answer).await, b"xxxxx");
    }
}

#[tokio::test]
async fn early_hints_never_interrupt_another_response() {
    // More than the socket buffers hold.
    let length = 8 << 20;
    let pair = http_pair(hinting(HINT.repeat(2), length, &permits(4)).await).await;
    let mut tcp = talk(pair.listen).await;
    let asked: String =
        (0..4).map(|turn| format!("GET /{turn} HTTP/1.1\r\nhost: a\r\n\r\n")).collect();
    tcp.write_all(asked.as_bytes()).await.unwrap();
    for turn in 0..4 {
        assert_eq!([head(&mut tcp).await, head(&mut tcp).await], [HINT; 2], "{turn}");
        let answer = head(&mut tcp).await;
        assert!(
            answer.starts_with("HTTP/1.1 200") && answer.contains(&format!("/{turn}\r\n")),
            "{answer}"
        );
        assert!(body(&mut tcp, &answer).await.iter().all(|byte| *byte == b'x'), "{turn}");
    }
}

#[tokio::test]
async fn a_client_of_an_older_http_version_gets_no_interim_responses() {
    let pair = http_pair(hinting(HINT.to_owned(), 5, &permits(1)).await).await;
    let mut tcp = talk(pair.listen).await;
    tcp.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
    let answer = head(&mut tcp).await;
    assert!(answer.starts_with("HTTP/1.0 200"), "{answer}");
    assert_eq!(body(&mut tcp, &answer).await, b"xxxxx");
}

#[tokio::test]
async fn continue_is_sent_once() {
    let early = format!("HTTP/1.1 100 Continue\r\n\r\n{HINT}HTTP/1.1 102 Processing\r\n\r\n");
    let pair = http_pair(hinting(early, 5, &permits(1)).await).await;
    let mut tcp = talk(pair.listen).await;
    tcp.write_all(
        b"POST / HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: 3\r\n\r\n",
    )
    .await
    .unwrap();
    assert_eq!(head(&mut tcp).await, "HTTP/1.1 100 Continue\r\n\r\n");
    tcp.write_all(b"abc").await.unwrap();
    assert_eq!(head(&mut tcp).await, HINT);
    assert_eq!(head(&mut tcp).await, "HTTP/1.1 102 Processing\r\n\r\n");
    assert!(head(&mut tcp).await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn a_response_arrives_despite_too_many_hints() {
    let pair = http_pair(hinting(HINT.repeat(1000), 5, &permits(1)).await).await;
    let mut tcp = talk(pair.listen).await;
    tcp.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    let mut hints = 0;
    let answer = loop {
        let answer = head(&mut tcp).await;
        if answer != HINT {
            break answer;
        }
        hints += 1;
    };
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    assert_eq!(hints, causeway_http::MAX_INTERIM);
}
