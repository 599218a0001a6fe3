//! HTTP/1.1 with applications that read and write raw bytes.

use super::mesh::{Pair, SOON, application, ask};
use super::requests::http_pair;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

/// The application's behavior per connection: read until the first string arrives, then write the
/// second.
type Script = Arc<Mutex<(String, String)>>;

/// A pair whose application follows a script. Also returns the script and the last request read.
async fn scripted() -> (Pair, Script, Arc<Mutex<String>>) {
    let (listener, addr) = application().await;
    let script = Script::default();
    let heard = Arc::default();
    tokio::spawn(follow(listener, Arc::clone(&script), Arc::clone(&heard)));
    (http_pair(addr).await, script, heard)
}

async fn follow(listener: TcpListener, script: Script, heard: Arc<Mutex<String>>) {
    while let Ok((mut tcp, _)) = listener.accept().await {
        let (end, answer) = script.lock().unwrap().clone();
        let mut asked = String::new();
        let mut buffer = [0; 4096];
        while !asked.contains(&end) {
            let Ok(count @ 1..) = tcp.read(&mut buffer).await else { break };
            asked.push_str(&String::from_utf8_lossy(&buffer[..count]));
        }
        *heard.lock().unwrap() = asked;
        let _ = tcp.write_all(answer.as_bytes()).await;
    }
}

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nfine";

#[tokio::test]
async fn messages_arrive_unchanged() {
    let (pair, script, heard) = scripted().await;
    let many = |count: usize| (0..count).map(|n| format!("x-{n}: 1\r\n")).collect::<String>();
    let get = |fields: &str| format!("GET / HTTP/1.1\r\nhost: a\r\n{fields}\r\n");
    let post =
        |fields: &str, body: &str| format!("POST / HTTP/1.1\r\nhost: a\r\n{fields}\r\n{body}");
    let ok = |fields: &str, body: &str| format!("HTTP/1.1 200 OK\r\n{fields}\r\n{body}");
    let chunked = "transfer-encoding: chunked\r\n";
    let rows = [
        // Request sent, text the application must receive, response sent, text the client must
        // receive.
        (get(""), "GET / HTTP/1.1\r\n", OK.to_owned(), "\r\n\r\nfine"),
        (
            "GET /q?a>0 HTTP/1.1\r\nhost: a\r\n\r\n".to_owned(),
            "GET /q?a>0 HTTP/1.1\r\n",
            OK.to_owned(),
            "fine",
        ),
        ("GET / HTTP/1.0\r\n\r\n".to_owned(), "host: pay.shop\r\n", OK.to_owned(), "fine"),
        (
            get(&many(200)),
            "x-199: 1\r\n",
            ok(&format!("{}content-length: 0\r\n", many(200)), ""),
            "x-199: 1\r\n",
        ),
        (
            post(chunked, "2\r\nhi\r\n0\r\nx-up: 8\r\n\r\n"),
            "x-up: 8\r\n\r\n",
            ok(chunked, "2\r\nhi\r\n0\r\nx-sum: 7\r\n\r\n"),
            "0\r\nx-sum: 7\r\n\r\n",
        ),
        (
            post("transfer-encoding: gzip, chunked\r\n", "2\r\nhi\r\n0\r\n\r\n"),
            "transfer-encoding: gzip, chunked\r\n",
            ok("transfer-encoding: gzip\r\n", "hi"),
            "transfer-encoding: gzip, chunked\r\n",
        ),
        (
            get(""),
            "GET",
            ok(
                "x-kind : odd\r\nsomething else\r\nx-long: one\r\n two\r\ncontent-length: 0\r\n",
                "",
            ),
            "x-kind: odd\r\nx-long: one two\r\n",
        ),
        (get(""), "GET", OK.replace("OK", "It Is"), "HTTP/1.1 200 It Is\r\n"),
        (
            get("te: trailers\r\nconnection: te, x-hop\r\nx-hop: 1\r\n"),
            "\r\nconnection: te\r\n",
            OK.to_owned(),
            "fine",
        ),
    ];
    for (said, asked, answer, answered) in rows {
        let end = if said.starts_with("POST") { "0\r\n" } else { "\r\n\r\n" };
        *script.lock().unwrap() = (end.to_owned(), answer);
        let got = String::from_utf8(ask(pair.listen, said.as_bytes()).await.unwrap()).unwrap();
        let heard = heard.lock().unwrap().clone();
        assert!(heard.contains(asked), "{said} was heard as {heard}");
        assert!(got.contains(answered), "{said} was answered with {got}");
        assert!(!heard.contains("x-hop"), "{heard}");
    }
}

#[tokio::test]
async fn an_invalid_response_is_reported() {
    let (pair, script, _) = scripted().await;
    let fields = "x: 1\r\n".repeat(300);
    for (answer, reason) in [
        ("HTTP/1.1 200 OK\r\ncontent-length: x\r\n\r\n".to_owned(), "is not valid HTTP"),
        (format!("HTTP/1.1 200 OK\r\n{fields}\r\n"), "exceeds 256 headers"),
        (String::new(), "closed the connection before responding"),
    ] {
        *script.lock().unwrap() = ("\r\n\r\n".to_owned(), answer);
        let got = ask(pair.listen, b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
        let got = String::from_utf8(got).unwrap();
        assert!(got.starts_with("HTTP/1.1 502") && got.contains(reason), "{got}");
    }
}

/// Reads up to and including the first empty line.
pub(super) async fn head(tcp: &mut (impl AsyncBufRead + Unpin)) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n")
        && timeout(SOON, tcp.read_line(&mut head)).await.unwrap().unwrap() > 0
    {}
    head
}

#[tokio::test]
async fn the_application_decides_on_100_continue() {
    let (listener, addr) = application().await;
    let pair = http_pair(addr).await;
    for wanted in [true, false] {
        let mut client = BufReader::new(TcpStream::connect(pair.listen).await.unwrap());
        let asked =
            "POST / HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: 4\r\n\r\n";
        client.write_all(asked.as_bytes()).await.unwrap();
        let mut server = BufReader::new(timeout(SOON, listener.accept()).await.unwrap().unwrap().0);
        assert!(head(&mut server).await.contains("expect: 100-continue\r\n"));
        if wanted {
            server.write_all(b"HTTP/1.1 100 Continue\r\n\r\n").await.unwrap();
            assert_eq!(head(&mut client).await, "HTTP/1.1 100 Continue\r\n\r\n");
            client.write_all(b"body").await.unwrap();
            let mut body = [0; 4];
            timeout(SOON, server.read_exact(&mut body)).await.unwrap().unwrap();
        }
        server.write_all(b"HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\n\r\n").await.unwrap();
        assert!(head(&mut client).await.starts_with("HTTP/1.1 401"));
    }
}

#[tokio::test]
async fn a_connection_may_upgrade_after_a_body() {
    let (pair, script, _) = scripted().await;
    let changes =
        "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\nhello";
    *script.lock().unwrap() = ("ping".to_owned(), changes.to_owned());
    // The application responds only after it has read the body, so head and body are sent together.
    let said = "POST / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: echo\r\n\
        content-length: 4\r\n\r\nping";
    let got = String::from_utf8(ask(pair.listen, said.as_bytes()).await.unwrap()).unwrap();
    assert!(got.starts_with("HTTP/1.1 101") && got.ends_with("hello"), "{got}");
}

/// The application closes its connection while the next request is in flight.
#[tokio::test]
async fn a_request_on_a_closed_connection_is_resent() {
    let (listener, addr) = application().await;
    let pair = http_pair(addr).await;
    let post =
        |body: &str| format!("POST /{body} HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\n{body}");
    let served = tokio::spawn(async move {
        let mut bodies = Vec::new();
        while bodies.len() < 200 {
            let mut tcp = BufReader::new(listener.accept().await.unwrap().0);
            if head(&mut tcp).await.is_empty() {
                continue;
            }
            bodies.push(tcp.read_u8().await.unwrap());
            tcp.write_all(OK.as_bytes()).await.unwrap();
            // Close without sending `connection: close`.
        }
        bodies.len()
    });
    let mut client = BufReader::new(TcpStream::connect(pair.listen).await.unwrap());
    for _ in 0..200 {
        client.write_all(post("x").as_bytes()).await.unwrap();
        let answer = head(&mut client).await;
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        client.read_exact(&mut [0; 4]).await.unwrap();
    }
    assert_eq!(timeout(SOON, served).await.unwrap().unwrap(), 200, "each is carried out once");
}

/// Servers do this when a body is too large. The kernel resets the connection because most of the
/// body is unread.
#[tokio::test]
async fn a_response_arrives_although_the_application_closes_early() {
    let (listener, addr) = application().await;
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            let mut tcp = BufReader::new(tcp);
            head(&mut tcp).await;
            let answer = "HTTP/1.1 413 Content Too Large\r\nconnection: close\r\ncontent-length: \
                4\r\n\r\nlong";
            tcp.write_all(answer.as_bytes()).await.unwrap();
        }
    });
    let pair = http_pair(addr).await;
    let asked = "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 3000000\r\n\r\n";
    let asked = [asked.as_bytes(), &vec![b'x'; 3_000_000]].concat();
    for turn in 0..20 {
        let mut client = TcpStream::connect(pair.listen).await.unwrap();
        let (read, mut write) = client.split();
        let answered = async {
            let mut read = BufReader::new(read);
            let answer = head(&mut read).await;
            assert!(answer.starts_with("HTTP/1.1 413"), "{turn}: {answer}");
            let mut body = [0; 4];
            timeout(SOON, read.read_exact(&mut body)).await.unwrap().unwrap();
            assert_eq!(&body, b"long", "{turn}");
        };
        let upload = async {
            let _ = write.write_all(&asked).await;
            std::future::pending::<()>().await;
        };
        tokio::select! { () = answered => {}, () = upload => {} }
    }
}

/// Nagle's algorithm delays the application's body until the head is acknowledged.
#[tokio::test]
async fn head_and_body_may_be_written_separately() {
    let (listener, addr) = application().await;
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            assert!(!tcp.nodelay().unwrap());
            tokio::spawn(async move {
                let mut tcp = BufReader::new(tcp);
                while !head(&mut tcp).await.is_empty() {
                    for part in ["HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\n", "fine"] {
                        tcp.write_all(part.as_bytes()).await.unwrap();
                    }
                }
            });
        }
    });
    let pair = http_pair(addr).await;
    let mut client = BufReader::new(TcpStream::connect(pair.listen).await.unwrap());
    let mut times = Vec::new();
    let start = Instant::now();
    // After a connection's first segments, a delayed ACK would add 40 ms to every request.
    while !times.iter().skip(25).any(|time| *time < Duration::from_millis(35)) {
        assert!(start.elapsed() < SOON, "{times:?}");
        let began = Instant::now();
        client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
        assert!(head(&mut client).await.starts_with("HTTP/1.1 200"));
        timeout(SOON, client.read_exact(&mut [0; 4])).await.unwrap().unwrap();
        times.push(began.elapsed());
    }
}

/// Scripts do this when they send requests and never read the responses.
#[tokio::test]
async fn a_request_arrives_although_its_client_has_reset_the_connection() {
    let (listener, addr) = application().await;
    let pair = http_pair(addr).await;
    let post =
        |path: &str| format!("POST /{path} HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\nx");
    for _ in 0..20 {
        let mut client = TcpStream::connect(pair.listen).await.unwrap();
        client.write_all(post("first").as_bytes()).await.unwrap();
        let mut server = BufReader::new(timeout(SOON, listener.accept()).await.unwrap().unwrap().0);
        assert!(head(&mut server).await.starts_with("POST /first"));
        server.read_u8().await.unwrap();
        server.write_all(OK.as_bytes()).await.unwrap();
        timeout(SOON, client.readable()).await.unwrap().unwrap();
        client.write_all(post("second").as_bytes()).await.unwrap();
        // Closing with unread data causes a reset.
        drop(client);
        assert!(head(&mut server).await.starts_with("POST /second"));
        assert_eq!(timeout(SOON, server.read_u8()).await.unwrap().unwrap(), b'x');
    }
}

/// An application that supports only HTTP/1.1 and responds with the request head.
pub(super) async fn one_version(tcp: TcpStream) {
    let mut tcp = BufReader::new(tcp);
    let asked = head(&mut tcp).await;
    let answer = if asked.contains(" HTTP/1.1\r\n") {
        format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{asked}", asked.len())
    } else {
        "HTTP/1.1 505 HTTP Version Not Supported\r\ncontent-length: 0\r\n\r\n".to_owned()
    };
    let _ = tcp.write_all(answer.as_bytes()).await;
}
