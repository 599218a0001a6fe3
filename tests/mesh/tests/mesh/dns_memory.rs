//! The memory of a sidecar under a flood of DNS queries.

use crate::upstream_resolver::Upstream;
use causeway_test_mesh::{Mesh, SOON, loopback, uninterrupted};
use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RecordType};
use std::net::{SocketAddr, UdpSocket};

/// Enough to replace the cache several times.
const QUERIES: usize = 30_000;
/// Queries in flight. The sockets' buffers hold all of them.
const WINDOW: usize = 50;
const CACHE_BYTES: u64 = 4 << 20;

#[test]
fn a_flood_of_new_names_costs_less_than_twice_the_cache() {
    let mesh = Mesh::new("dns-flood");
    let iad = mesh.cluster("iad").start();
    let server = SocketAddr::from((loopback(), 5300));
    let upstream = Upstream::start();
    let sidecar = mesh.sidecar(&iad, "web").names(server, upstream.addr()).start();
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.connect(server).unwrap();
    socket.set_read_timeout(Some(SOON)).unwrap();
    let name = |n: usize| format!("a.n{n}.example.");
    let ask_from = |first: usize| {
        for n in first..first + WINDOW {
            let mut query = Message::new(1, MessageType::Query, OpCode::Query);
            query.add_query(Query::query(Name::from_ascii(name(n)).unwrap(), RecordType::A));
            socket.send(&query.to_vec().unwrap()).unwrap();
        }
        for _ in 0..WINDOW {
            let mut packet = [0; 512];
            let length = uninterrupted(|| socket.recv(&mut packet)).unwrap();
            assert_eq!(Message::from_vec(&packet[..length]).unwrap().answers.len(), 1);
        }
    };
    let before = sidecar.process.anonymous_pss();
    (0..QUERIES).step_by(WINDOW).for_each(ask_from);
    let growth = sidecar.process.anonymous_pss().saturating_sub(before);
    println!("{QUERIES} names added {} KiB to {} KiB", growth >> 10, before >> 10);
    assert!(growth < 2 * CACHE_BYTES);

    let recent = QUERIES - 5_000;
    let forwarded = upstream.asked(&name(recent));
    ask_from(recent);
    assert_eq!(upstream.asked(&name(recent)), forwarded, "recent answers are cached");
}
