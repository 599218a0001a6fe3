//! Racing connections to a peer with several addresses, over loopback.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on must fail")]

mod support;

use causeway_identity::{
    BundleStore, ClientAuth, ClusterCa, KeyPair, ServerRule, Svid, SvidSource, client_config,
    server_config,
};
use causeway_model::{NodeId, SpiffeId};
use causeway_transport::{
    BootstrapEndpoint, HandshakeAttemptError, TlsRefusal, TlsRefusalCause, TransportSettings,
    race_connect, tls_refusal,
};
use causeway_wire::alpn;
use quinn::crypto::rustls::QuicServerConfig;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use support::{Identities, NAME, cluster};
use tokio::time::timeout;

/// Longer than any test runs.
const LONG: Duration = Duration::from_secs(3600);

/// Starts a server that accepts connections.
fn answering(tls: Arc<rustls::ServerConfig>) -> SocketAddr {
    let tls = QuicServerConfig::try_from(tls).unwrap();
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
    let silent = silent.local_addr().unwrap();
    let answering = answering(identities.server("pay"));
    // An address of a family that the endpoint cannot reach fails immediately.
    let other: SocketAddr = "[::1]:1".parse().unwrap();
    let called = race_connect(vec![other, silent, answering], LONG, call);
    let connection = timeout(Duration::from_secs(10), called).await.unwrap().unwrap();
    assert_eq!(connection.remote_address(), answering);

    let causes = race_connect(vec![other, silent], Duration::from_secs(1), call).await.unwrap_err();
    let causes = causes.to_string();
    assert!(
        causes.contains("[::1]:1: ") && causes.contains(&format!("{silent}: no answer")),
        "{causes}"
    );
    let none = race_connect(Vec::new(), LONG, call).await.unwrap_err();
    assert_eq!(none.to_string(), "no address to connect to");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_handshake_names_the_side_and_the_cause() {
    let now = SystemTime::now();
    let hour = Duration::from_secs(3600);
    let create =
        |domain: &str| ClusterCa::create(&domain.parse().unwrap(), now - 9 * hour).unwrap();
    let id = |ca: &ClusterCa| SpiffeId::gateway(ca.trust_domain(), NodeId(1));
    let issue = |ca: &ClusterCa, at: SystemTime| {
        let key = KeyPair::generate().unwrap();
        let chain = ca.sign_svid(&key.csr().unwrap(), &id(ca), at, hour).unwrap();
        SvidSource::new(Svid::new(chain, key).unwrap())
    };
    let ca = create("iad.mesh");
    let bundles = BundleStore::new();
    bundles.set(ca.bundle()).unwrap();
    let endpoint =
        BootstrapEndpoint::bind(Ipv4Addr::LOCALHOST.into(), &TransportSettings::default()).unwrap();
    let refusal = async |client: &SvidSource, server: &SvidSource| {
        let server = server_config(server, &bundles, &[alpn::DATA], ClientAuth::Required, None);
        let rule = ServerRule::GatewayNode(id(&ca));
        let tls = client_config(rule, &bundles, Some(client), alpn::DATA).unwrap();
        let call = |addr| endpoint.connect(addr, cluster(), NodeId::ANY, tls.clone(), NAME);
        let limit = Duration::from_secs(10);
        match race_connect(vec![answering(server.unwrap())], limit, call).await {
            // The server checks the client after the client's handshake has completed.
            Ok(connection) => tls_refusal(&timeout(limit, connection.closed()).await.unwrap()),
            Err(error) => match &error.attempts[..] {
                [(_, HandshakeAttemptError::Closed(error))] => tls_refusal(error),
                _ => None,
            },
        }
    };
    let valid = issue(&ca, now);
    for (invalid, cause) in [
        (issue(&create("phx.mesh"), now), TlsRefusalCause::UnknownTrustDomain),
        (issue(&create("iad.mesh"), now), TlsRefusalCause::BadSignature),
        (issue(&ca, now - 3 * hour), TlsRefusalCause::CertificateTime),
        (issue(&ca, now + 3 * hour), TlsRefusalCause::CertificateTime),
    ] {
        assert_eq!(refusal(&valid, &invalid).await, Some(TlsRefusal::Local(cause)));
        assert_eq!(refusal(&invalid, &valid).await, Some(TlsRefusal::ByPeer(cause)));
    }
}
