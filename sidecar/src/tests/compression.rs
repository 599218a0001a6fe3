//! Compression between clusters. The overlay's byte counts show whether it happens.

use super::mesh::{Node, SOON, application, echo, pair_configured, remote_pair};
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const ON: &str = "compression = [\"pay.shop\"]";
const LAZY: &str = "preconnect = false";

fn records(count: u64) -> Vec<u8> {
    let record = |id| format!("{{\"id\":{id},\"state\":\"shipped\",\"total\":{}}}\n", id % 997);
    (0..count).map(record).collect::<String>().into_bytes()
}

fn sent(node: &Node) -> u64 {
    node.overlay.metrics().sent_bytes.get()
}

async fn assert_echoed(addr: SocketAddr, data: &[u8]) {
    let (mut read, mut write) = TcpStream::connect(addr).await.unwrap().into_split();
    let mut echoed = Vec::new();
    let send = async move { write.write_all(data).await };
    let both = async { tokio::try_join!(send, read.read_to_end(&mut echoed)) };
    timeout(SOON * 2, both).await.unwrap().unwrap();
    assert!(echoed == data, "{} of {} bytes, or changed", echoed.len(), data.len());
}

#[tokio::test]
async fn only_listed_services_are_compressed_from_their_first_stream_in_both_directions() {
    let data = records(30_000);
    let length = data.len() as u64;
    for (settings, is_on) in [("", false), ("compression = [\"new.shop\"]", false), (ON, true)] {
        let pair = remote_pair(echo(b"").await, [LAZY, settings]).await;
        assert_echoed(pair.listen, &data).await;
        for node in [&pair.client, &pair.server] {
            let saved = node.value("causeway_compression_saved_bytes_total{service=\"pay.shop\"}");
            assert_eq!([sent(node) < length / 2, saved > length / 2], [is_on; 2], "{settings}");
            assert!(sent(node) + saved > length);
        }
    }
}

#[tokio::test]
async fn traffic_within_a_cluster_is_not_compressed() {
    let pair = pair_configured(echo(b"").await, ON).await;
    let data = records(30_000);
    assert_echoed(pair.listen, &data).await;
    assert!(sent(&pair.client).min(sent(&pair.server)) > data.len() as u64);
}

#[tokio::test]
async fn no_message_waits_for_the_next_and_mixed_data_beyond_the_window_is_unchanged() {
    let pair = remote_pair(echo(b"").await, [LAZY, ON]).await;
    let mut tcp = TcpStream::connect(pair.listen).await.unwrap();
    for message in [records(1), vec![0], records(3), records(1000)] {
        let mut echoed = vec![1; message.len()];
        tcp.write_all(&message).await.unwrap();
        timeout(SOON, tcp.read_exact(&mut echoed)).await.unwrap().unwrap();
        assert_eq!(echoed, message);
    }
    let noise: Vec<_> = (0..400_000).map(|at| causeway_wire::cid::mix(at).to_le_bytes()).collect();
    assert_echoed(pair.listen, &[records(20_000), noise.concat()].concat().repeat(3)).await;
}

#[tokio::test]
async fn an_http_response_is_compressed() {
    let (listener, addr) = application().await;
    let body = records(30_000);
    let pair = remote_pair(addr, [LAZY, ON]).await;
    let mut client = TcpStream::connect(pair.listen).await.unwrap();
    client.write_all(b"GET / HTTP/1.1\r\nhost: pay\r\nconnection: close\r\n\r\n").await.unwrap();
    let serve = async {
        let (mut server, _) = listener.accept().await?;
        assert!(server.read(&mut [0; 4096]).await? > 0);
        let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len());
        server.write_all(&[head.as_bytes(), &body].concat()).await.map(|()| server)
    };
    let mut received = Vec::new();
    let both = async { tokio::try_join!(serve, client.read_to_end(&mut received)) };
    timeout(SOON, both).await.unwrap().unwrap();
    assert!(received.ends_with(&body) && sent(&pair.server) < body.len() as u64 / 2);
    assert_eq!(pair.server.metric("sidecar_requests_total{direction=\"inbound\"}"), 1);
}
