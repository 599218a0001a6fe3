use super::*;
use crate::fixture::cluster_facts as facts;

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
        assert_eq!(end.reason(), "wrong-identity");
        assert!(end.to_string().contains("gateway 0000000000000007 of cluster phx"), "{end}");
    }
    let mut long = hello();
    long.version.release = "x".repeat(65);
    assert_eq!(check_hello(&peer(), long, 1000).unwrap_err().reason(), "protocol-violation");
}
