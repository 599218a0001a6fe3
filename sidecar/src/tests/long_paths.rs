//! Transfers and requests over a path with delay and loss.

use super::mesh::{RemotePair, SOON, application, ask, echo, remote_pair, until};
use causeway_model::NodeId;
use causeway_transport::OverlayGateway;
use causeway_wan::{Impairment, Relay};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const SEED: u64 = 27;
const LENGTH: usize = 24 << 20;
const LAZY: &str = "preconnect = false";

/// Puts a relay between the client and the forwarder.
async fn impair(pair: &RemotePair, impairment: Impairment) -> Relay {
    println!("seed {SEED}");
    let relay = Relay::start(
        "127.0.0.1:0".parse().unwrap(),
        pair.forwarder.addr,
        impairment,
        impairment,
        SEED,
    )
    .unwrap();
    pair.client
        .overlay
        .set_gateways(vec![OverlayGateway { node: NodeId(1), addrs: vec![relay.local_addr()] }]);
    until("the relay works", || pair.client.overlay.gateways()[0].alive).await;
    relay
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tcp_and_http_downloads_outgrow_the_stream_window() {
    let http_head = format!("HTTP/1.1 200 OK\r\ncontent-length: {LENGTH}\r\n\r\n");
    let close = "GET / HTTP/1.1\r\nhost: pay\r\nconnection: close\r\n\r\n";
    let body: Vec<u8> = (0..=250).collect::<Vec<u8>>().repeat(LENGTH / 251 + 1)[..LENGTH].into();
    for (request, head) in [("\0 opaque", ""), (close, http_head.as_str())] {
        let (listener, addr) = application().await;
        let pair = remote_pair(addr, [LAZY, ""]).await;
        let _relay = impair(
            &pair,
            Impairment::CLEAR.with_delay(Duration::from_millis(100)).with_loss(0.001),
        )
        .await;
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
        let (sending, receiving) = (pair.server.bulk_window(), pair.client.bulk_window());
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
