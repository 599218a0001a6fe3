//! Connections that move between workers while they carry traffic.

use super::mesh::{Node, Pair, SOON, echo, pair_configured, until};
use super::requests::{all, get, http_pair, one, web};
use super::routes::{outcome, rules, scripted};
use crate::metrics::TrafficDirection;
use causeway_model::WorkloadId;
use futures_util::future::join_all;
use serde_json::json;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const WORKERS: usize = 3;

/// Lets all connections of one worker move to the next, on both sides.
fn shift(pair: &Pair, round: usize) {
    for node in [&pair.client, &pair.server] {
        node.workers().set_active(WORKERS).unwrap();
        node.workers().shift_load(round % WORKERS, (round + 1) % WORKERS, 200);
    }
}

fn moves(node: &Node) -> u64 {
    node.value("causeway_worker_moves_total")
}

#[tokio::test]
async fn open_tcp_connections_lose_nothing_when_their_peer_moves() {
    let pair = pair_configured(echo(b"").await, "").await;
    let began = Instant::now();
    shift(&pair, 0);
    let connect = async |_| TcpStream::connect(pair.listen).await.unwrap();
    let mut connections = join_all((0..2 * WORKERS).map(connect)).await;
    for round in (0..).take_while(|_| moves(&pair.server) < 30) {
        assert!(began.elapsed() < SOON * 2, "{} moves", moves(&pair.server));
        let message = format!("\0{round}").repeat(5000).into_bytes();
        for tcp in &mut connections {
            tcp.write_all(&message).await.unwrap();
        }
        shift(&pair, round);
        for tcp in &mut connections {
            let mut echoed = vec![1; message.len()];
            timeout(SOON, tcp.read_exact(&mut echoed)).await.unwrap().unwrap();
            assert!(echoed == message, "changed in round {round}");
        }
    }
    assert_eq!((pair.client.pool.peers().len(), moves(&pair.client)), (WORKERS, 0));
    until("a direct path", || pair.client.overlay.is_direct(WorkloadId(2))).await;
    drop(connections);
    pair.server.ended(TrafficDirection::Inbound, "done", 2 * WORKERS).await;
}

#[tokio::test]
async fn an_http_connection_moves_and_each_request_is_counted_once() {
    let pair = http_pair(web("a").await.0).await;
    let began = Instant::now();
    let mut sender = one(pair.listen).await;
    let mut count = 0;
    while moves(&pair.client).min(moves(&pair.server)) < 30 {
        assert!(began.elapsed() < SOON * 2, "{}", pair.client.text());
        for _ in 0..2 {
            sender.ready().await.unwrap();
            let response = timeout(SOON, sender.send_request(get("/"))).await.unwrap().unwrap();
            assert_eq!(response.status(), 200);
            all(response).await;
        }
        count += 2;
        shift(&pair, count);
    }
    let streams = |worker| pair.server.metric(&format!("streams_total{{worker=\"{worker}\"}}"));
    assert_eq!((0..WORKERS).map(streams).sum::<u64>(), count as u64);
    assert!((0..WORKERS).all(|worker| streams(worker) > 0));
    let done = format!("destination=\"pay.shop\",reason=\"done\"}} {count}\n");
    for node in [&pair.client, &pair.server] {
        until(&done, || node.text().contains(&done)).await;
    }
}

#[tokio::test]
async fn workers_share_a_circuit_breaker() {
    let (addr, asked) = scripted(|_, _| (Duration::ZERO, 500)).await;
    let pair = http_pair(addr).await;
    pair.client.workers().set_active(WORKERS).unwrap();
    rules(&pair, &json!([{ "circuitBreaker": { "consecutiveErrors": WORKERS, "openFor": "5m" } }]));
    let mut statuses = Vec::new();
    for _ in 0..2 * WORKERS {
        statuses.push(outcome(&mut one(pair.listen).await, get("/")).await.0);
    }
    assert_eq!(statuses, [[500; WORKERS], [503; WORKERS]].concat());
    assert_eq!((asked.load(Relaxed), pair.client.pool.peers().len()), (WORKERS, WORKERS));
}

#[tokio::test]
async fn workers_share_a_rate_limit() {
    let pair = http_pair(web("a").await.0).await;
    let began = Instant::now();
    pair.client.workers().set_active(WORKERS).unwrap();
    rules(&pair, &json!([{ "rateLimit": { "requestsPerSecond": 1, "burst": 30 } }]));
    let passes = async |_| outcome(&mut one(pair.listen).await, get("/")).await.0 == 200;
    let passed: u64 =
        join_all((0..30 * WORKERS).map(passes)).await.into_iter().map(u64::from).sum();
    assert!((30..=31 + began.elapsed().as_secs()).contains(&passed), "{passed}");
}
