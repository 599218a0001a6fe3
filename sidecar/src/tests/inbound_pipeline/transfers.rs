//! Long messages and half-closes, for every kind of caller.

use super::model::{Call, Via, Wire};
use super::recorder::Recorder;
use super::world::World;
use crate::tests::mesh::{POD, SOON, ask};
use crate::tests::requests::{all, text};
use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::timeout;

#[tokio::test]
async fn messages_longer_than_a_window_arrive_whole() {
    let world = World::start(Recorder::start().await.1).await;
    let data: Bytes = (0..251).cycle().take(1 << 20).collect();
    for via in Via::ALL {
        for wire in [Wire::Http1, Wire::Grpc] {
            let call = Call { wire, ..Call::new(via, "admin") };
            let response = world.send(call, text(data.clone())).await.unwrap();
            assert!(all(response).await == data, "{call:?}");
        }
        let sent = [&world.ingress.client_hello()[..], &data].concat();
        assert!(ask(world.addr(via, Wire::Raw), &sent).await.unwrap() == sent, "{via:?}");
    }
}

#[tokio::test]
async fn a_half_close_reaches_the_application() {
    let listener = TcpListener::bind(POD).await.unwrap();
    let world = World::start(listener.local_addr().unwrap()).await;
    tokio::spawn(async move {
        while let Ok((mut tcp, _)) = listener.accept().await {
            if let Ok(Ok(1..)) = timeout(SOON, tcp.read_to_end(&mut Vec::new())).await {
                tcp.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
            }
        }
    });
    for via in Via::ALL {
        let response =
            ask(world.addr(via, Wire::Http1), b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await;
        assert!(response.unwrap().starts_with(b"HTTP/1.1 204"), "{via:?}");
    }
}
