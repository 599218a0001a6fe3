//! Uploads over a path with a delay, in virtual time.

use crate::{Http2Limits, serve_http2};
use bytes::Bytes;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use http::{Request, Response};
use http_body_util::BodyExt;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::time::{Instant, sleep, sleep_until, timeout};

const RTT: Duration = Duration::from_millis(80);

fn delay(mut from: ReadHalf<DuplexStream>, mut to: WriteHalf<DuplexStream>) {
    let (sender, mut in_flight) = tokio::sync::mpsc::channel(1 << 16);
    tokio::spawn(async move {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            sender.send((Instant::now() + RTT / 2, buffer[..length].to_vec())).await.unwrap();
        }
    });
    tokio::spawn(async move {
        while let Some((arrival, data)) = in_flight.recv().await {
            sleep_until(arrival).await;
            let _ = to.write_all(&data).await;
        }
    });
}

/// Connects to a server that responds when it has read the body, and ignores a PUT.
async fn connect() -> SendRequest<Bytes> {
    let (client, near) = duplex(1 << 16);
    let (far, server) = duplex(1 << 16);
    let (from_client, to_client) = split(near);
    let (from_server, to_server) = split(far);
    delay(from_client, to_server);
    delay(from_server, to_client);
    let limits = Http2Limits::outside(Duration::from_secs(30));
    tokio::spawn(serve_http2(
        server,
        |_| 0,
        limits,
        std::future::pending(),
        |request, _| async {
            if request.method() == "PUT" {
                std::future::pending::<()>().await;
            }
            let mut body = request.into_body();
            while body.frame().await.is_some() {}
            Response::new(body)
        },
    ));
    let (sender, connection) = h2::client::handshake(client).await.unwrap();
    tokio::spawn(connection);
    sender
}

async fn post(sender: &SendRequest<Bytes>) -> (ResponseFuture, SendStream<Bytes>) {
    let request = Request::post("http://app/").body(()).unwrap();
    sender.clone().ready().await.unwrap().send_request(request, false).unwrap()
}

/// Returns how long it takes.
async fn upload(sender: &SendRequest<Bytes>, bytes: usize) -> Duration {
    let began = Instant::now();
    let (response, mut body) = post(sender).await;
    body.send_data(vec![0; bytes].into(), true).unwrap();
    response.await.unwrap();
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_distant_upload_is_not_limited_by_the_initial_window() {
    // that window would need 256 round trips
    let time = upload(&connect().await, 64 << 20).await;
    assert!(time < RTT * 20, "{time:?}");
}

#[tokio::test(start_paused = true)]
async fn a_paused_upload_continues_after_its_window_has_shrunk() {
    let sender = connect().await;
    upload(&sender, 32 << 20).await;
    let (response, mut body) = post(&sender).await;
    body.send_data(vec![0; 2 << 20].into(), false).unwrap();
    sleep(RTT * 10).await;
    let mut others = Vec::new();
    for _ in 0..90 {
        others.push(post(&sender).await);
    }
    sleep(RTT * 10).await;
    body.send_data(vec![0; 2 << 20].into(), true).unwrap();
    timeout(RTT * 100, response).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn stalled_uploads_do_not_block_their_connection() {
    let sender = connect().await;
    upload(&sender, 4 << 20).await;
    let data = Bytes::from(vec![0; 64 << 20]);
    let mut stalled = Vec::new();
    for _ in 0..99 {
        let request = Request::put("http://app/").body(()).unwrap();
        let mut stream =
            sender.clone().ready().await.unwrap().send_request(request, false).unwrap();
        stream.1.send_data(data.clone(), true).unwrap();
        stalled.push(stream);
        timeout(RTT * 4, upload(&sender, 100)).await.unwrap();
    }
}
