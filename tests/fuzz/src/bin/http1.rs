//! Arbitrary bytes as HTTP/1 requests and as a response. hyper must read each forwarded request as
//! at most one request with the same body, which rules out request smuggling.
#![no_main]

use bytes::Bytes;
use causeway_fuzz::block_on;
use causeway_http::{AppConnectionPool, AppSender, InterimResponses, RequestHead, serve_http1};
use http_body_util::{BodyExt, Collected, Empty};
use hyper::body::Incoming;
use hyper::{Request, Response, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use libfuzzer_sys::fuzz_target;
use std::cell::RefCell;
use std::io::Write;
use std::os::fd::OwnedFd;
use tokio::io::{AsyncReadExt, join, sink};
use tokio::net::TcpStream;

fuzz_target!(|input: &[u8]| block_on(async {
    forward(Request::default(), input).await;
    for (request, body) in read_requests(input).await {
        let forwarded = forward(request, b"HTTP/1.1 204 No Content\r\n\r\n").await;
        let bodies = bodies_read_by_hyper(&forwarded).await;
        assert!(bodies.is_empty() || bodies == [body], "{}", forwarded.escape_ascii());
    }
}));

/// Runs `side` on a connection whose peer sends `input`, and returns what the peer receives. It is
/// a Unix socket, because TCP would run out of ports.
async fn exchange(input: &[u8], side: impl AsyncFnOnce(TcpStream)) -> Vec<u8> {
    let (own, mut peer) = std::os::unix::net::UnixStream::pair().unwrap();
    peer.write_all(input).unwrap();
    peer.shutdown(std::net::Shutdown::Write).unwrap();
    let [own, mut peer] = [own, peer].map(|socket| {
        socket.set_nonblocking(true).unwrap();
        TcpStream::from_std(OwnedFd::from(socket).into()).unwrap()
    });
    let mut received = Vec::new();
    // the read ends with an error if `side` leaves input unread
    let _ = tokio::join!(side(own), peer.read_to_end(&mut received));
    received
}

/// The complete requests in `input` as a sidecar passes them on, each with a copy of its body.
async fn read_requests(input: &[u8]) -> Vec<(Request<Collected<Bytes>>, Vec<u8>)> {
    let requests = &RefCell::new(Vec::new());
    let handler = |mut request: Request<causeway_http::AppBody>, _| async move {
        let head = RequestHead::of(&mut request);
        let mut copy = Vec::<u8>::new();
        let body = request.into_body().map_frame(|frame| {
            copy.extend(frame.data_ref().into_iter().flatten());
            frame
        });
        if let (Ok(head), Ok(body)) = (head, body.collect().await)
            && let Ok(request) = head.request(body)
        {
            requests.borrow_mut().push((request, copy));
        }
        Response::new(Empty::<Bytes>::new())
    };
    let serve = async |tcp: TcpStream| {
        serve_http1(std::sync::Arc::new(tcp).into(), std::future::pending(), handler).await;
    };
    exchange(input, serve).await;
    requests.take()
}

/// Sends `request` to an application that answers with `response`, and returns what it receives.
async fn forward(request: Request<Collected<Bytes>>, response: &[u8]) -> Vec<u8> {
    let send = async |tcp: TcpStream| {
        let sender = AppConnectionPool::<()>::default().add_http1(tcp.into(), ());
        let AppSender::Http1(mut connection) = sender else { unreachable!() };
        if let Ok(response) = connection.send(request, &InterimResponses::default()).await {
            let _ = response.into_body().collect().await;
        }
    };
    exchange(response, send).await
}

async fn bodies_read_by_hyper(requests: &[u8]) -> Vec<Bytes> {
    let bodies = &RefCell::new(Vec::new());
    let service = service_fn(|request: Request<Incoming>| async move {
        let body = request.into_body().collect().await?;
        bodies.borrow_mut().push(body.to_bytes());
        hyper::Result::Ok(Response::new(Empty::<Bytes>::new()))
    });
    let connection = TokioIo::new(join(requests, sink()));
    let _ = http1::Builder::new().half_close(true).serve_connection(connection, service).await;
    bodies.take()
}
