//! Which role may use which protocol: every identity on every ALPN, against a real gateway.

use causeway_test_mesh::{Mesh, ProtocolClient, StoredIdentity};
use causeway_transport::{Connection, FrameReader, FrameWriter, close_reason, close_reason_text};
use causeway_wire::alpn;
use causeway_wire::peer::{Call, PeerMessage, RegistryMethod};
use std::time::Duration;
use tokio::time::timeout;

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

#[test]
fn a_wrong_role_is_refused_on_every_protocol() {
    let mesh = Mesh::new("roles");
    let (mut iad, mut phx) = mesh.pair(1);
    let [forwarder, linked_forwarder] = [&mut iad, &mut phx]
        .map(|cluster| StoredIdentity::from_gateway(&cluster.add_forwarder().data_dir));
    let fra = mesh.cluster("fra").start();
    let [ours, theirs] = [&iad, &phx].map(|cluster| {
        let sidecar = mesh.sidecar(cluster, "client").listen("a.b:80").start();
        StoredIdentity::from_sidecar(&sidecar.state_dir)
    });
    let [own, linked, unlinked] = [&iad, &phx, &fra]
        .map(|cluster| StoredIdentity::from_gateway(&cluster.gateways[0].data_dir));
    let addr = iad.gateways[0].overlay();

    // The combinations not listed here are the allowed ones.
    let cases = [
        (alpn::RAFT, "our workload", &ours, "wrong-role"),
        (alpn::RAFT, "a linked gateway", &linked, "wrong-role"),
        (alpn::RAFT, "a linked workload", &theirs, "wrong-role"),
        (alpn::RAFT, "a linked forwarder", &linked_forwarder, "wrong-role"),
        (alpn::LINK, "our gateway", &own, "wrong-role"),
        (alpn::LINK, "our forwarder", &forwarder, "wrong-role"),
        (alpn::LINK, "a linked forwarder", &linked_forwarder, "wrong-role"),
        (alpn::LINK, "our workload", &ours, "wrong-role"),
        (alpn::LINK, "a linked workload", &theirs, "wrong-role"),
        (alpn::CTL, "our gateway", &own, "wrong-role"),
        (alpn::CTL, "our forwarder", &forwarder, "wrong-role"),
        (alpn::CTL, "a linked forwarder", &linked_forwarder, "wrong-role"),
        (alpn::CTL, "a linked gateway", &linked, "wrong-role"),
        (alpn::CTL, "a linked workload", &theirs, "wrong-role"),
        // These certificates are not trusted, so the handshake fails.
        (alpn::RAFT, "an unlinked gateway", &unlinked, "tls-failed"),
        (alpn::LINK, "an unlinked gateway", &unlinked, "tls-failed"),
        (alpn::CTL, "an unlinked gateway", &unlinked, "tls-failed"),
        // Only sidecars accept this protocol.
        (alpn::DATA, "our workload", &ours, "tls-failed"),
    ];
    runtime().block_on(async {
        let intruder = ProtocolClient::new();
        for (protocol, who, stolen, expected) in cases {
            let protocol_name = String::from_utf8_lossy(protocol);
            let end = intruder.verdict(addr, &own, Some(&stolen.svid), protocol).await;
            assert_eq!(close_reason(&end).as_str(), expected, "{who} on {protocol_name}: {end:?}");
            if expected == "wrong-role" {
                let said = close_reason_text(&end);
                let id = stolen.svid.current().id().to_string();
                assert!(said.contains(&id), "{who} on {protocol_name}: {id} is not in {said}");
            }
        }
    });
    let log = iad.gateways[0].process.log();
    assert!(
        log.contains("wrong-role") && !log.contains("panicked"),
        "{}",
        iad.gateways[0].process.tail()
    );
}

/// Makes a registry call and returns the gateway's reply or its refusal reason.
async fn call(connection: &Connection, method: RegistryMethod) -> Result<PeerMessage, String> {
    let (send, recv) = connection.open_bi().await.unwrap();
    let mut writer = FrameWriter::new(send);
    // No valid argument starts with this byte, so a call that passes the role check fails on its
    // argument.
    writer.send(&PeerMessage::from(Call { method, body: vec![0xff] })).await.unwrap();
    let mut reader = FrameReader::new(recv);
    let answer = timeout(Duration::from_secs(10), reader.next::<PeerMessage>())
        .await
        .expect("an answer in time");
    match answer.unwrap().expect("an answer") {
        PeerMessage::Refused(refusal) => Err(refusal.reason.to_string()),
        other => Ok(other),
    }
}

#[test]
fn forwarder_cannot_change_the_registry_or_serve_sidecars() {
    let mesh = Mesh::new("forwarder-role");
    let mut iad = mesh.cluster("iad").start();
    let place = iad.add_forwarder().overlay();
    let [gateway, forwarder] =
        [0, 1].map(|index: usize| StoredIdentity::from_gateway(&iad.gateways[index].data_dir));
    let id = forwarder.svid.current().id().to_string();
    assert!(id.starts_with("spiffe://") && id.contains("/causeway/forwarder/"), "{id}");
    runtime().block_on(async {
        let intruder = ProtocolClient::new();
        let addr = iad.gateways[0].overlay();
        let connection =
            intruder.dial(addr, &gateway, Some(&forwarder.svid), alpn::RAFT).await.unwrap();
        for method in [
            RegistryMethod::Append,
            RegistryMethod::Vote,
            RegistryMethod::Snapshot,
            RegistryMethod::Propose,
            RegistryMethod::AddLearner,
        ] {
            assert_eq!(call(&connection, method).await.unwrap_err(), "wrong-role", "{method:?}");
        }
        // With a gateway identity, the same calls fail only on their argument.
        let connection =
            intruder.dial(addr, &gateway, Some(&gateway.svid), alpn::RAFT).await.unwrap();
        for method in [
            RegistryMethod::Append,
            RegistryMethod::Vote,
            RegistryMethod::Snapshot,
            RegistryMethod::Propose,
            RegistryMethod::AddLearner,
        ] {
            assert_ne!(call(&connection, method).await.unwrap_err(), "wrong-role", "{method:?}");
        }
        // A client that expects a gateway rejects a forwarder.
        for protocol in [alpn::CTL, alpn::LINK, alpn::RAFT] {
            let refused = intruder.dial(place, &gateway, None, protocol).await.unwrap_err();
            let said = close_reason_text(&refused);
            assert!(said.contains(&id) && said.contains("a full gateway"), "{said}");
        }
    });
}
