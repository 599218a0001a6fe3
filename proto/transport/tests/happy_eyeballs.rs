//! Racing connections to a peer with several addresses, over loopback.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on must fail")]

mod support;

use causeway_model::NodeId;
use causeway_transport::{BootstrapEndpoint, TransportSettings, race_connect};
use quinn::crypto::rustls::QuicServerConfig;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use support::{Identities, NAME, cluster};
use tokio::time::timeout;

/// Longer than any test runs.
const LONG: Duration = Duration::from_secs(3600);

/// Starts a server that accepts connections.
fn answering(identities: &Identities) -> SocketAddr {
    let tls = QuicServerConfig::try_from(identities.server("pay")).unwrap();
    let config = quinn::ServerConfig::with_crypto(Arc::new(tls));
    let endpoint = quinn::Endpoint::server(config, (Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let addr = endpoint.local_addr().unwrap();
    tokio::spawn(async move {
        while let Some(incoming) = endpoint.accept().await {
            tokio::spawn(async move {
                if let Ok(connection) = incoming.await {
                    connection.closed().await;
                }
            });
        }
    });
    addr
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unresponsive_address_does_not_delay_the_next() {
    let identities = Identities::new();
    let endpoint =
        BootstrapEndpoint::bind(Ipv4Addr::LOCALHOST.into(), &TransportSettings::default()).unwrap();
    let tls = identities.client("web", "pay");
    let call = |addr| endpoint.connect(addr, cluster(), NodeId::ANY, tls.clone(), NAME);
    let silent = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let (silent, answering) = (silent.local_addr().unwrap(), answering(&identities));
    // An address of a family that the endpoint cannot reach fails immediately.
    let other: SocketAddr = "[::1]:1".parse().unwrap();
    let called = race_connect(vec![other, silent, answering], LONG, call);
    let connection = timeout(Duration::from_secs(10), called).await.unwrap().unwrap();
    assert_eq!(connection.remote_address(), answering);

    let causes = race_connect(vec![other, silent], Duration::from_secs(1), call).await.unwrap_err();
    assert!(
        causes.contains("[::1]:1: ") && causes.contains(&format!("{silent}: no answer")),
        "{causes}"
    );
    assert_eq!(race_connect(Vec::new(), LONG, call).await.unwrap_err(), "no address to connect to");
}
