//! HTTP/2 with applications that limit, refuse or reset streams, or send interim responses.

use super::mesh::{SOON, application};
use super::requests::http_pair;
use bytes::Bytes;
use h2::client::SendRequest;
use h2::server::{Builder, SendResponse};
use h2::{Reason, RecvStream};
use http::{Request, Response};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::timeout;

type Asked = (Request<RecvStream>, SendResponse<Bytes>);

/// An application that allows `streams` concurrent streams per connection and handles requests with
/// `answer`. Returns its address and a connection counter.
async fn serving<F: Future<Output = ()> + Send + 'static>(
    streams: u32,
    answer: impl Fn(usize, Asked) -> F + Clone + Send + 'static,
) -> (SocketAddr, Arc<AtomicUsize>) {
    let (listener, addr) = application().await;
    let count = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&count);
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            let connection = counted.fetch_add(1, Relaxed);
            let answer = answer.clone();
            tokio::spawn(async move {
                let mut served =
                    Builder::new().max_concurrent_streams(streams).handshake(tcp).await.unwrap();
                while let Some(Ok(asked)) = served.accept().await {
                    tokio::spawn(answer(connection, asked));
                }
            });
        }
    });
    (addr, count)
}

async fn client(addr: SocketAddr) -> SendRequest<Bytes> {
    let tcp = TcpStream::connect(addr).await.unwrap();
    let (sender, connection) = h2::client::handshake(tcp).await.unwrap();
    tokio::spawn(connection);
    sender
}

fn get(path: &str) -> Request<()> {
    Request::get(format!("http://pay.shop{path}")).body(()).unwrap()
}

async fn fetch(sender: &SendRequest<Bytes>, path: &str) -> Result<Response<RecvStream>, h2::Error> {
    let mut sender = sender.clone().ready().await?;
    let response = sender.send_request(get(path), true)?.0;
    timeout(SOON, response).await.unwrap()
}

async fn text(mut response: Response<RecvStream>) -> Result<String, h2::Error> {
    let mut text = Vec::new();
    while let Some(data) = timeout(SOON, response.body_mut().data()).await.unwrap() {
        text.extend(data?);
    }
    Ok(String::from_utf8(text).unwrap())
}

/// Responds with `body`, and closes the stream if `ends` is set.
fn answer(asked: &mut SendResponse<Bytes>, body: &str, ends: bool) -> h2::SendStream<Bytes> {
    let mut stream = asked.send_response(Response::new(()), false).unwrap();
    stream.send_data(body.to_owned().into(), ends).unwrap();
    stream
}

#[tokio::test]
async fn requests_go_on_further_connections_when_one_is_full() {
    let (addr, connections) = serving(2, |_, (request, mut asked)| async move {
        let stays = request.uri().path() == "/stays";
        let _stream = answer(&mut asked, "here", !stays);
        if stays {
            std::future::pending::<()>().await;
        }
    })
    .await;
    let pair = http_pair(addr).await;
    let first = client(pair.listen).await;
    let second = client(pair.listen).await;
    let mut open = Vec::new();
    for _ in 0..5 {
        open.push(fetch(&first, "/stays").await.unwrap());
        assert_eq!(text(fetch(&second, "/").await.unwrap()).await.unwrap(), "here");
    }
    assert_eq!(connections.load(Relaxed), 3);
}

#[tokio::test]
async fn an_unread_download_blocks_no_other() {
    let (addr, _) = serving(100, |_, (request, mut asked)| async move {
        let length = if request.uri().path() == "/long" { 64 << 20 } else { 10 };
        let _stream = answer(&mut asked, &"x".repeat(length), true);
    })
    .await;
    let pair = http_pair(addr).await;
    let slow = client(pair.listen).await;
    let mut unread = Vec::new();
    for _ in 0..12 {
        unread.push(fetch(&slow, "/long").await.unwrap());
    }
    let quick = client(pair.listen).await;
    for _ in 0..20 {
        assert_eq!(text(fetch(&quick, "/").await.unwrap()).await.unwrap().len(), 10);
    }
}

#[tokio::test]
async fn a_reset_keeps_its_code() {
    let heard = Arc::new(Notify::new());
    let waits = Arc::clone(&heard);
    let (addr, _) = serving(100, move |_, (request, mut asked)| {
        let heard = Arc::clone(&waits);
        async move {
            let code: u32 = request.uri().query().unwrap().parse().unwrap();
            if request.uri().path() == "/late" {
                let mut stream = answer(&mut asked, "some", false);
                heard.notified().await;
                stream.send_reset(code.into());
            } else {
                asked.send_reset(code.into());
            }
        }
    })
    .await;
    let pair = http_pair(addr).await;
    let sender = client(pair.listen).await;
    for code in
        [Reason::INTERNAL_ERROR, Reason::REFUSED_STREAM, Reason::CANCEL, Reason::ENHANCE_YOUR_CALM]
    {
        let query = u32::from(code);
        let error = fetch(&sender, &format!("/?{query}")).await.unwrap_err();
        assert_eq!(error.reason(), Some(code));
        let mut response = fetch(&sender, &format!("/late?{query}")).await.unwrap();
        assert_eq!(
            timeout(SOON, response.body_mut().data()).await.unwrap().unwrap().unwrap(),
            "some"
        );
        heard.notify_one();
        let error = text(response).await.unwrap_err();
        assert_eq!(error.reason(), Some(code));
    }
}

#[tokio::test]
async fn a_refused_stream_is_resent() {
    let (addr, connections) = serving(100, |connection, (mut request, mut asked)| async move {
        // Refuse after reading part of the request.
        let data = request.body_mut().data().await;
        if connection == 0 {
            return asked.send_reset(Reason::REFUSED_STREAM);
        }
        answer(&mut asked, std::str::from_utf8(&data.unwrap().unwrap()).unwrap(), true);
    })
    .await;
    let pair = http_pair(addr).await;
    let mut sender = client(pair.listen).await;
    let request = Request::post("http://pay.shop/").body(()).unwrap();
    let (response, mut stream) = sender.send_request(request, false).unwrap();
    stream.send_data("pay".into(), true).unwrap();
    let response = timeout(SOON, response).await.unwrap().unwrap();
    assert_eq!(text(response).await.unwrap(), "pay");
    assert_eq!(connections.load(Relaxed), 2);
}

/// Reads a frame and returns its type and stream ID (RFC 9113 section 4.1).
async fn frame(tcp: &mut TcpStream) -> (u8, u32) {
    let mut head = [0; 9];
    tcp.read_exact(&mut head).await.unwrap();
    let [a, b, c, kind, _flags, stream @ ..] = head;
    let length = u32::from_be_bytes([0, a, b, c]);
    tcp.read_exact(&mut vec![0; length.try_into().unwrap()]).await.unwrap();
    (kind, u32::from_be_bytes(stream))
}

/// An application that receives two requests, responds to the first and closes the connection.
async fn answers_one_of_two(mut tcp: TcpStream) {
    const HEADERS: u8 = 1;
    const GOAWAY: u8 = 7;
    const END_STREAM_AND_HEADERS: u8 = 5;
    let mut preface = [0; 24];
    tcp.read_exact(&mut preface).await.unwrap();
    let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    tcp.write_all(&settings).await.unwrap();
    let mut asked = Vec::new();
    while asked.len() < 2 {
        let (kind, stream) = frame(&mut tcp).await;
        if kind == HEADERS {
            asked.push(stream);
        }
    }
    let first = &asked[0].to_be_bytes()[..];
    let no_error = [0; 4];
    let goaway = [&[0, 0, 8, GOAWAY, 0, 0, 0, 0, 0], first, &no_error].concat();
    tcp.write_all(&goaway).await.unwrap();
    // `:status: 200`, index 8 in the static table of RFC 7541.
    let answer = [&[0, 0, 1, HEADERS, END_STREAM_AND_HEADERS], first, &[0x88]].concat();
    tcp.write_all(&answer).await.unwrap();
    tcp.shutdown().await.unwrap();
    // Closing with unread data would cause a reset.
    let _ = tokio::io::copy(&mut tcp, &mut tokio::io::sink()).await;
}

#[tokio::test]
async fn requests_after_goaway_are_resent() {
    let (listener, addr) = application().await;
    tokio::spawn(async move {
        tokio::spawn(answers_one_of_two(listener.accept().await.unwrap().0));
        let mut served = h2::server::handshake(listener.accept().await.unwrap().0).await.unwrap();
        while let Some(Ok((mut request, mut asked))) = served.accept().await {
            tokio::spawn(async move {
                let data = request.body_mut().data().await.unwrap().unwrap();
                answer(&mut asked, std::str::from_utf8(&data).unwrap(), true);
            });
        }
    });
    let pair = http_pair(addr).await;
    let sender = client(pair.listen).await;
    let post = async || {
        let request = Request::post("http://pay.shop/").body(()).unwrap();
        let mut sender = sender.clone().ready().await.unwrap();
        let (response, mut stream) = sender.send_request(request, false).unwrap();
        stream.send_data("pay".into(), true).unwrap();
        let response = timeout(SOON, response).await.unwrap().unwrap();
        assert_eq!(response.status(), 200);
        text(response).await.unwrap()
    };
    let (one, other) = tokio::join!(post(), post());
    let mut answers = [one, other];
    answers.sort();
    assert_eq!(answers, ["", "pay"], "one of each connection");
}

#[tokio::test]
async fn a_request_after_goaway_that_is_too_large_to_resend_is_refused() {
    let (listener, addr) = application().await;
    tokio::spawn(async move {
        let (mut tcp, _) = listener.accept().await.unwrap();
        tcp.read_exact(&mut [0; 24]).await.unwrap();
        let large_stream_window = [0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 4, 1, 0, 0, 0];
        let large_connection_window = [0, 0, 4, 8, 0, 0, 0, 0, 0, 1, 0, 0, 0];
        tcp.write_all(&large_stream_window).await.unwrap();
        tcp.write_all(&large_connection_window).await.unwrap();
        tcp.read_exact(&mut vec![0; 100_000]).await.unwrap();
        let goaway = [&[0, 0, 8, 7][..], &[0; 13]].concat();
        tcp.write_all(&goaway).await.unwrap();
        tokio::io::copy(&mut tcp, &mut tokio::io::sink()).await
    });
    let pair = http_pair(addr).await;
    let mut sender = client(pair.listen).await;
    let request = Request::post("http://pay.shop/").body(()).unwrap();
    let (response, mut stream) = sender.send_request(request, false).unwrap();
    stream.send_data(vec![0; 100_000].into(), true).unwrap();
    let error = timeout(SOON, response).await.unwrap().unwrap_err();
    assert_eq!(error.reason(), Some(Reason::REFUSED_STREAM));
}

/// gRPC servers do this when they end a call while the client is still sending.
#[tokio::test]
async fn a_response_may_complete_before_its_request() {
    let (addr, _) = serving(100, |_, (request, mut asked)| async move {
        let mut stream = answer(&mut asked, "no", false);
        stream
            .send_trailers(
                [("grpc-status", "3")]
                    .map(|(name, value)| {
                        (http::HeaderName::from_static(name), http::HeaderValue::from_static(value))
                    })
                    .into_iter()
                    .collect(),
            )
            .unwrap();
        // This signals to the client that the rest will not be read.
        drop(request);
    })
    .await;
    let pair = http_pair(addr).await;
    let mut sender = client(pair.listen).await;
    for _ in 0..20 {
        let request = Request::post("http://pay.shop/").body(()).unwrap();
        let (response, mut stream) = sender.send_request(request, false).unwrap();
        stream.send_data("some".into(), false).unwrap();
        let mut response = timeout(SOON, response).await.unwrap().unwrap();
        assert_eq!(
            timeout(SOON, response.body_mut().data()).await.unwrap().unwrap().unwrap(),
            "no"
        );
        assert!(timeout(SOON, response.body_mut().data()).await.unwrap().is_none());
        let trailers =
            timeout(SOON, response.body_mut().trailers()).await.unwrap().unwrap().unwrap();
        assert_eq!(trailers["grpc-status"], "3");
    }
}

#[tokio::test]
async fn interim_responses_precede_the_final_one() {
    let (addr, _) = serving(100, |_, (_, mut asked)| async move {
        for status in [103, 102] {
            let interim =
                Response::builder().status(status).header("link", "</a.css>").body(()).unwrap();
            asked.send_informational(interim).unwrap();
        }
        answer(&mut asked, "fine", true);
    })
    .await;
    let pair = http_pair(addr).await;
    let mut sender = client(pair.listen).await;
    let (mut response, _) = sender.send_request(get("/"), true).unwrap();
    let mut seen = Vec::new();
    while let Some(interim) =
        timeout(SOON, poll_fn(|cx| response.poll_informational(cx))).await.unwrap()
    {
        let interim = interim.unwrap();
        assert_eq!(interim.headers()["link"], "</a.css>");
        seen.push(interim.status().as_u16());
    }
    assert_eq!((seen, response.await.unwrap().status().as_u16()), (vec![103, 102], 200));
}

#[tokio::test]
async fn an_http1_only_application_gets_http1() {
    let (listener, addr) = application().await;
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            tokio::spawn(super::http1::one_version(tcp));
        }
    });
    let pair = http_pair(addr).await;
    let mut sender = client(pair.listen).await;
    let mut request = get("/");
    for cookie in ["a=1", "b=2"] {
        request.headers_mut().append("cookie", cookie.parse().unwrap());
    }
    let response = sender.send_request(request, true).unwrap().0;
    let answer = text(timeout(SOON, response).await.unwrap().unwrap()).await.unwrap();
    assert!(
        answer.starts_with("GET / HTTP/1.1") && answer.contains("cookie: a=1; b=2\r\n"),
        "{answer}"
    );
}
