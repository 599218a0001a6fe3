//! Tests a watch on real gateway state: at its start, after a reconnect, and when it falls behind.

use super::*;
use crate::fixture::{Fixture, SOON};
use causeway_api::ServiceQuery;
use causeway_catalog::{
    CommandBody, CreateToken, RemoveService, ServiceDeclaration, TokenId, TokenKind,
};
use causeway_model::PortSet;
use tokio::time::timeout;

fn name(text: &str) -> ServiceName {
    text.parse().unwrap()
}

async fn change(gateway: &Fixture, body: impl Into<CommandBody>) {
    let proposed = gateway.state.replica.propose("test", body).await.unwrap();
    gateway.state.replica.registry.wait_applied(proposed.revision, SOON).await.unwrap();
}

async fn declare(gateway: &Fixture, text: &str) {
    let identity =
        format!("spiffe://{}/ns/a/sa/b", gateway.state.replica.node.cluster().trust_domain)
            .parse()
            .unwrap();
    let services = vec![ServiceDeclaration { name: name(text), ports: PortSet::default() }];
    let token = CreateToken {
        id: TokenId(rand::random()),
        verifier: [1; 32].into(),
        kind: TokenKind::Workload { identity, services },
        uses: 1,
        expires_at: u64::MAX,
    };
    change(gateway, token).await;
}

async fn remove(gateway: &Fixture, text: &str) {
    change(gateway, RemoveService { name: name(text) }).await;
}

fn watch(gateway: &Fixture, pattern: Option<&str>, resume: Option<&str>) -> ServiceWatcher {
    let query = ServiceQuery { name: pattern.map(str::to_owned), ..ServiceQuery::default() };
    ServiceWatcher::new(
        gateway.state.clone(),
        ServiceFilter::from_query(&query).unwrap(),
        resume.map(|cursor| cursor.parse().unwrap()),
    )
}

/// Returns a summary of the events up to the next cursor, and that cursor.
async fn burst(watcher: &mut ServiceWatcher) -> (Vec<String>, String) {
    let mut events = Vec::new();
    loop {
        let lines = timeout(SOON, watcher.next()).await.unwrap().unwrap();
        for line in lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            events.push(match serde_json::from_slice(line).unwrap() {
                ServiceEvent::Snapshot { .. } => "snapshot".to_owned(),
                ServiceEvent::Resumed { .. } => "resumed".to_owned(),
                ServiceEvent::Set { service } => format!("+{}", service.name),
                ServiceEvent::Removed { name } => format!("-{name}"),
                ServiceEvent::Synced { .. } => "synced".to_owned(),
                ServiceEvent::Cursor { cursor, .. } => return (events, cursor),
            });
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_resumes_from_its_cursor() {
    let gateway = Fixture::start().await;
    declare(&gateway, "a.shop").await;
    declare(&gateway, "b.shop").await;
    let mut first = watch(&gateway, None, None);
    let (events, cursor) = burst(&mut first).await;
    assert_eq!(events, ["snapshot", "+a.shop", "+b.shop", "synced"]);
    drop(first);

    declare(&gateway, "c.shop").await;
    remove(&gateway, "a.shop").await;
    let mut second = watch(&gateway, None, Some(&cursor));
    let (events, later) = burst(&mut second).await;
    assert_eq!(
        events,
        ["resumed", "-a.shop", "+c.shop", "synced"],
        "b.shop was sent and did not change"
    );
    declare(&gateway, "d.shop").await;
    gateway.state.changes.notify_services([name("b.shop")]);
    let (events, _) = burst(&mut second).await;
    assert!(events.contains(&"+d.shop".to_owned()), "{events:?}");

    let (events, _) = burst(&mut watch(&gateway, None, Some(&later))).await;
    assert!(events[0] == "resumed" && events.contains(&"+d.shop".to_owned()), "{events:?}");
    let (events, _) = burst(&mut watch(&gateway, Some("a*.shop"), Some(&cursor))).await;
    assert_eq!(events, ["resumed", "-a.shop", "synced"], "the filter still holds");
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registry_change_is_sent_once_regardless_of_other_watchers() {
    let gateway = Fixture::start().await;
    let mut changes = gateway.state.changes.subscribe();
    let mut position = gateway.state.changes.index.watch_cursor();
    declare(&gateway, "a.shop").await;
    // By now the gateway's background task has processed the change.
    while timeout(SOON, changes.recv()).await.unwrap().unwrap()
        != StateChange::Service(name("a.shop"))
    {}
    assert_eq!(
        gateway.state.changes.index.changes_since(&mut position),
        ChangedServices::Only(vec![name("a.shop")])
    );
    assert_eq!(
        gateway.state.changes.index.changes_since(&mut position),
        ChangedServices::Only(Vec::new())
    );
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_cursor_gets_a_full_snapshot() {
    let gateway = Fixture::start().await;
    declare(&gateway, "a.shop").await;
    let (_, cursor) = burst(&mut watch(&gateway, None, None)).await;
    let parts: Vec<&str> = cursor.split('.').collect();
    for other in [
        format!("{}.{}.{}.{}", parts[0], "ff", parts[2], parts[3]),
        format!("{}.{}.{}.{}", parts[0], parts[1], "1", parts[3]),
        format!("{}.{}.{}.{}", parts[0], parts[1], parts[2], "ffffffff"),
    ] {
        let (events, _) = burst(&mut watch(&gateway, None, Some(&other))).await;
        assert_eq!(events, ["snapshot", "+a.shop", "synced"], "{other}");
    }
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_watcher_has_a_bounded_backlog_without_duplicates() {
    let gateway = Fixture::start().await;
    declare(&gateway, "a.shop").await;
    let mut watcher = watch(&gateway, None, None);
    burst(&mut watcher).await;
    for _ in 0..100 {
        gateway.state.changes.notify_services([name("a.shop")]);
    }
    watcher.collect_changes();
    assert_eq!(watcher.dirty.len(), 1);
    gateway
        .state
        .changes
        .notify_services((0..=MAX_DIRTY).map(|index| name(&format!("s{index}.shop"))));
    watcher.collect_changes();
    assert!(watcher.dirty.is_empty(), "{}", watcher.dirty.len());
    assert_eq!(burst(&mut watcher).await.0, ["snapshot", "+a.shop", "synced"]);
    let more_than_the_log_keeps = (0..40_000).map(|index| name(&format!("s{index}.shop")));
    gateway.state.changes.notify_services(more_than_the_log_keeps);
    assert_eq!(
        burst(&mut watcher).await.0,
        ["snapshot", "+a.shop", "synced"],
        "so many nobody remembers"
    );
    gateway.stop().await;
}
