//! Decisions about addresses for which the sidecar has seen no DNS answer.

use super::*;
use causeway_model::Revision;
use causeway_policy::SearchList;
use futures_util::FutureExt;
use serde_json::{Value, json};
use std::future::{pending, ready};
use std::net::{IpAddr, Ipv4Addr};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

/// Only decided about, never connected to.
const ADDR: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 80);

fn control(policy: Value) -> EgressControl {
    let control = EgressControl::new(OutsidePolicy::Pass, Default::default());
    let policies = vec![("a.b".parse().unwrap(), serde_json::from_value(policy).unwrap())];
    let known = EgressPolicies { revision: Revision(1), policies };
    control.policies.send_replace(Some(known.into()));
    control
}

fn with_exit(host: &str) -> EgressControl {
    let allow = json!([{ "cidrs": ["0.0.0.0/0"] }, { "hosts": [host], "via": "db.exits" }]);
    let control = control(json!({ "allow": allow }));
    control.hosts.mock("db.a.test", ready(ADDR.ip()));
    control
}

/// The sidecar's end of a connection with a request for `host`.
async fn request(host: &str) -> TcpStream {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    client.write_all(format!("GET / HTTP/1.1\r\nhost: {host}\r\n\r\n").as_bytes()).await.unwrap();
    let (tcp, _) = listener.accept().await.unwrap();
    tcp.readable().await.unwrap();
    tcp
}

async fn admit(control: &EgressControl, host: &str) -> Result<Option<ServiceName>, OutboundError> {
    OutsideCall::new(control, ADDR).admit(&request(host).await, Duration::ZERO).await
}

#[tokio::test]
async fn a_wider_rule_does_not_bypass_an_exit() {
    for (listed, stated) in [("db.a.test", "192.0.2.1"), ("*.a.test", "db.a.test")] {
        assert_eq!(admit(&with_exit(listed), stated).await.unwrap(), "db.exits".parse().ok());
    }
    assert_eq!(admit(&with_exit("*.a.test"), "other.test").await.unwrap(), None);
}

#[tokio::test]
async fn a_direct_connection_that_needs_an_exit_is_refused() {
    let control = with_exit("*.a.test");
    let tcp = request("db.a.test").await;
    let mut call = OutsideCall::new(&control, ADDR);
    let refusal = call.inspect(&tcp, &tcp).await.unwrap_err();
    assert!(refusal.to_string().contains("only via db.exits"), "{refusal}");
    assert!(call.revoked().now_or_never().is_some());
}

#[tokio::test]
async fn a_short_name_is_looked_up_with_the_search_list() {
    let mut control = control(json!({ "allow": [{ "hosts": ["*.corp.test"] }] }));
    control.hosts.search = SearchList::from_resolv_conf("search corp.test");
    control.hosts.mock("forged.corp.test", ready([192, 0, 2, 2].into()));
    assert!(admit(&control, "forged").await.is_err());
    for host in ["legacy", "api.prod"] {
        control.hosts.mock(&format!("{host}.corp.test"), ready(ADDR.ip()));
        assert_eq!(admit(&control, host).await.unwrap(), None);
    }
}

#[tokio::test]
async fn first_bytes_do_not_wait_for_the_lookups_of_a_dry_run() {
    let control = control(json!({ "mode": "dry-run", "allow": [{ "hosts": ["*.test"] }] }));
    control.hosts.mock("slow.test", pending());
    control.hosts.mock("fast.test", ready(ADDR.ip()));
    let slow = request("slow.test").await;
    let fast = request("fast.test").await;
    let mut call = OutsideCall::new(&control, ADDR);
    call.inspect(&slow, &slow).now_or_never().expect("it waits").unwrap();
    call.inspect(&fast, &fast).await.unwrap();
    assert!(call.would_refuse());
    call.find_dry_run_names().await;
    assert!(!call.would_refuse());
}
