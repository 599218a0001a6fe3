use super::*;
use crate::fixture::{Fixture, cluster_facts as facts};
use futures_util::FutureExt;

fn peer() -> LinkedGateway {
    LinkedGateway {
        federated: false,
        cluster: facts("phx", 2),
        established: Revision(5),
        node: NodeId(7),
        dialled: true,
    }
}

fn hello() -> LinkHello {
    LinkHello {
        version: link_version(),
        cluster: facts("phx", 2),
        node: NodeId(7),
        unix_time: 1000,
        have: None,
    }
}

#[test]
fn the_expected_hello_passes_despite_clock_skew() {
    assert!(check_hello(&peer(), hello(), 1000).is_ok());
    assert!(check_hello(&peer(), hello(), 5000).is_ok());
    let mut moved = hello();
    moved.cluster.locality.zone = "b".into();
    assert!(check_hello(&peer(), moved, 1000).is_ok());
}

#[test]
fn a_hello_with_the_wrong_identity_closes_the_connection() {
    let mut cases = vec![hello(), hello(), hello(), hello()];
    cases[0].node = NodeId(8);
    cases[1].cluster.id = 3.try_into().unwrap();
    cases[2].cluster.name = "lhr".parse().unwrap();
    cases[3].cluster.trust_domain = "lhr.mesh".parse().unwrap();
    for case in cases {
        let end = check_hello(&peer(), case, 1000).unwrap_err();
        assert_eq!(end.reason().as_str(), "wrong-identity");
        assert!(end.to_string().contains("gateway 0000000000000007 of cluster phx"), "{end}");
    }
    let mut long = hello();
    long.version.release = "x".repeat(65);
    assert_eq!(
        check_hello(&peer(), long, 1000).unwrap_err().reason().as_str(),
        "protocol-violation"
    );
}

#[tokio::test]
async fn a_failed_write_leaves_time_to_read_the_peers_last_messages() {
    let gateway = Fixture::start().await;
    let accept = async { gateway.state.endpoint.accept().await.unwrap().await.unwrap() };
    let (client, server) = tokio::join!(gateway.dial(causeway_wire::alpn::LINK, None), accept);
    let (send, _recv) = client.connection.open_bi().await.unwrap();
    drop(server);
    client.connection.closed().await;
    let (queue, frames) = mpsc::channel(1);
    queue.send(hello().into()).await.unwrap();
    let mut writing = pin!(write(FrameWriter::new(send), frames));
    assert!(writing.as_mut().now_or_never().is_none());
    assert!(matches!(writing.await, LinkCloseReason::Lost(_)));
    gateway.stop().await;
}
