//! What a server keeps of the messages that follow a client's hello.

use super::mesh::{echo, pair, until};
use crate::peer::hello::{self, HelloDetails};
use causeway_wire::Message;
use causeway_wire::data::{DataMessage, WorkloadDescription};

/// Sends a hello, and `description` in a later packet.
async fn received(description: Option<WorkloadDescription>) -> HelloDetails {
    let mut pair = pair(echo(b"").await).await;
    let endpoint = pair.server.endpoint.clone();
    let inbound = pair.server.stop_accepting().await;
    let accepted = async { endpoint.accept().await.unwrap().accept().unwrap().await.unwrap() };
    let (client, server) =
        tokio::join!(pair.client.connect_without_hello(&pair.cluster, 2), accepted);
    let member = &inbound.membership;
    let (mut send, _reply) = client.open_bi().await.unwrap();
    let frame = |message: DataMessage| message.to_frame().unwrap();
    let write = async {
        send.write_chunk(frame(member.hello(member.cluster).into())).await.unwrap();
        until("the hello arrives", || server.stats().frame_rx.stream > 0).await;
        if let Some(description) = description {
            send.write_chunk(frame(description.into())).await.unwrap();
        }
        send.finish().unwrap();
    };
    let respond = hello::respond(&server, &member.trust_domain, member, &inbound.transport);
    tokio::join!(write, respond).1.unwrap().1
}

fn description(owner: &str, version: &str, host: &str) -> WorkloadDescription {
    WorkloadDescription { owner: owner.into(), version: version.into(), host: host.into() }
}

#[tokio::test]
async fn the_longest_description_arrives() {
    let name = "a".repeat(253);
    let longest = description(&name, &name, &name);
    assert_eq!(received(Some(longest.clone())).await.description.as_deref(), Some(&longest));
}

#[tokio::test]
async fn values_that_are_too_long_or_not_names_are_dropped() {
    let kept = received(Some(description(&"a".repeat(254), "v2", "web\u{202e}\n"))).await;
    assert_eq!(kept.description.as_deref(), Some(&description("", "v2", "")));
}

#[tokio::test]
async fn a_peer_without_a_readable_description_is_accepted() {
    for sent in [None, Some(description(&"a".repeat(2000), "", ""))] {
        assert_eq!(received(sent).await.description, None);
    }
}
