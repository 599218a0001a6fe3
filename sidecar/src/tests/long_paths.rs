//! Transfers over a path with delay, and redundancy.

use super::mesh::{SOON, application, ask, echo, remote_pair, until};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const LENGTH: usize = 24 << 20;
const LAZY: &str = "preconnect = false";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tcp_and_http_downloads_outgrow_the_stream_window() {
    let http_head = format!("HTTP/1.1 200 OK\r\ncontent-length: {LENGTH}\r\n\r\n");
    let close = "GET / HTTP/1.1\r\nhost: pay\r\nconnection: close\r\n\r\n";
    let body: Vec<u8> = (0..=250).collect::<Vec<u8>>().repeat(LENGTH / 251 + 1)[..LENGTH].into();
    for (request, head) in [("\0 opaque", ""), (close, http_head.as_str())] {
        let (listener, addr) = application().await;
        let pair = remote_pair(addr, [LAZY, ""]).await;
        pair.forwarder.delay(Duration::from_millis(100));
        let mut client = TcpStream::connect(pair.listen).await.unwrap();
        client.write_all(request.as_bytes()).await.unwrap();
        let serve = async {
            let (mut server, _) = listener.accept().await.unwrap();
            assert!(server.read(&mut [0; 4096]).await.unwrap() > 0);
            server.write_all(&[head.as_bytes(), &body].concat()).await.unwrap();
            server.shutdown().await.unwrap();
            server
        };
        let mut received = Vec::new();
        let sending = pair.server.bulk_window();
        let receiving = pair.client.bulk_window();
        let grown = until("both windows grow", || sending.sending().min(receiving.receiving()) > 0);
        let all = async { tokio::join!(serve, client.read_to_end(&mut received), grown) };
        timeout(SOON * 4, all).await.unwrap().1.unwrap();
        assert!(received.ends_with(&body), "{} bytes, or changed", received.len());
        until("the windows shrink", || sending.sending() + receiving.receiving() == 0).await;
    }
}

#[tokio::test]
async fn redundancy_is_off_unless_the_service_requests_it() {
    for (settings, is_on) in
        [("", false), ("redundancy = [\"new.shop\"]", false), ("redundancy = [\"pay.shop\"]", true)]
    {
        let pair = remote_pair(echo(b"").await, [LAZY, settings]).await;
        for _ in 0..5 {
            assert_eq!(ask(pair.listen, b"\0 ping").await.unwrap(), b"\0 ping");
        }
        let copies = [&pair.client, &pair.server]
            .map(|node| node.overlay.metrics().redundant_datagrams.get() > 0);
        assert_eq!(copies, [is_on; 2], "{settings}");
    }
}
