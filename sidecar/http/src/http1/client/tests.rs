//! Requests to applications that close their connections.

use super::*;
use http_body_util::{Empty, Full};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

async fn connected() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let tcp = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    (tcp, listener.accept().await.unwrap().0)
}

#[tokio::test]
async fn only_an_undelivered_request_may_be_resent() {
    let (mut tcp, mut application) = connected().await;
    tcp.write_all(b"begins").await.unwrap();
    application.read_exact(&mut [0; 6]).await.unwrap();
    let began = Instant::now();
    while unacknowledged_bytes(&tcp) > 0 {
        assert!(began.elapsed() < Duration::from_secs(10));
        tokio::task::yield_now().await;
    }
    drop(application);
    tcp.write_all(b"ends").await.unwrap();
    assert!(closed_before_request(&tcp, 4), "a request that began with the last four bytes");
    assert!(!closed_before_request(&tcp, 10), "the application has read some of this one");
}

#[tokio::test]
async fn a_post_sent_after_the_close_is_returned_as_unprocessed() {
    let (tcp, mut application) = connected().await;
    let mut connection = Http1Connection::new(tcp, ());
    let early = InterimResponses::default();
    let answering = async {
        assert!(application.read(&mut [0; 4096]).await.unwrap() > 0);
        application.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
    };
    let request = Request::get("/").body(Empty::<Bytes>::new()).unwrap();
    let (answered, ()) = tokio::join!(connection.send(request, &early), answering);
    drop(answered.unwrap());
    assert!(connection.wait_until_reusable().await);
    drop(application);
    let request = Request::post("/").body(Full::new(Bytes::from("pay"))).unwrap();
    let unanswered = connection.send(request, &early).await.unwrap_err();
    assert_eq!(unanswered.delivery, Delivery::Unprocessed, "{}", unanswered.error);
}

#[tokio::test]
async fn a_post_without_a_body_has_content_length_zero() {
    let (tcp, mut application) = connected().await;
    let mut connection = Http1Connection::new(tcp, ());
    let answering = tokio::spawn(async move {
        let mut asked = vec![0; 4096];
        let count = application.read(&mut asked).await.unwrap();
        application.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
        String::from_utf8(asked[..count].to_vec()).unwrap()
    });
    let request = Request::post("/").body(Empty::<Bytes>::new()).unwrap();
    let response = connection.send(request, &InterimResponses::default()).await.unwrap();
    assert_eq!(response.status(), StatusCode::NO_CONTENT);
    assert_eq!(answering.await.unwrap(), "POST / HTTP/1.1\r\ncontent-length: 0\r\n\r\n");
}

#[tokio::test]
async fn a_half_closed_connection_is_not_reused() {
    for closes in [false, true] {
        let (tcp, mut application) = connected().await;
        let mut connection = Http1Connection::new(tcp, ());
        let answering = tokio::spawn(async move {
            assert!(application.read(&mut [0; 4096]).await.unwrap() > 0);
            application.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
            application
        });
        let half = connection.half_close();
        let request = Request::get("/").body(Empty::<Bytes>::new()).unwrap();
        connection.send(request, &InterimResponses::default()).await.unwrap();
        if closes {
            half.after_request().await;
        }
        assert_eq!(connection.wait_until_reusable().await, !closes);
        drop(answering.await.unwrap());
    }
}
