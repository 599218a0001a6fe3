//! What revocations do to sessions.

use super::*;

/// The trust bundles that a sidecar receives, up to the next list of trusted domains.
async fn told_trust(sidecar: &mut Sidecar) -> (Vec<String>, Vec<String>) {
    let mut bundles = Vec::new();
    loop {
        let told = sidecar
            .receive(|message| match message {
                ToSidecar::Bundle(_) | ToSidecar::Bundles(_) => Some(message),
                _ => None,
            })
            .await;
        match told {
            ToSidecar::Bundle(told) => bundles.push(told.bundle.trust_domain.to_string()),
            ToSidecar::Bundles(told) => {
                return (bundles, told.domains.iter().map(ToString::to_string).collect());
            }
            _ => {}
        }
    }
}

/// Each trust bundle fits in one message, but all of them together do not.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_revocation_lists_on_many_links_do_not_disconnect_sidecars() {
    let gateway = start_gateway().await;
    let own = gateway.state.replica.node.cluster().trust_domain.to_string();
    let mut expected = vec![own.clone()];
    for n in 2..8u32 {
        let cluster = format!("c{n}");
        let peer = causeway_model::ClusterFacts {
            name: cluster.parse().unwrap(),
            id: causeway_model::ClusterId::new(n).unwrap(),
            trust_domain: format!("{cluster}.mesh").parse().unwrap(),
            locality: gateway.state.replica.node.locality().clone(),
        };
        let ca =
            causeway_identity::ClusterCa::create(&peer.trust_domain, std::time::SystemTime::now())
                .unwrap();
        let roots = vec![ca.root_der().to_vec()];
        let gateways = gateway.state.replica.gateways();
        let name = |m: usize| {
            format!(
                "spiffe://{cluster}.mesh/ns/shop/sa/{m:04}/{}",
                vec!["a".repeat(60); 3].join("/")
            )
        };
        let one =
            |m| causeway_model::Revocation { subject: name(m).parse().unwrap(), issued_before: 1 };
        let revoked: Vec<_> = (0..1000).map(one).collect();
        assert!(causeway_model::trust_bundle_len(&roots, &revoked) > 200_000);
        let link = causeway_catalog::EstablishLink {
            invite: None,
            peer,
            roots: roots.clone(),
            gateways: gateways.clone(),
            key: causeway_catalog::LinkKey([3; 32]),
            merge_namespaces: causeway_catalog::MergeRule::All,
        };
        gateway.state.replica.propose("test", link).await.unwrap();
        let update = causeway_catalog::UpdateLinkPeer {
            cluster: cluster.parse().unwrap(),
            gateways,
            roots,
            peer_revision: causeway_model::Revision(1),
            revoked,
            paused: false,
        };
        gateway.state.replica.propose("test", update).await.unwrap();
        expected.push(format!("{cluster}.mesh"));
    }
    expected.sort();
    let mut sidecar = Sidecar::start(&gateway, Some(workload(&gateway))).await;
    let (mut bundles, mut domains) = told_trust(&mut sidecar).await;
    // The gateway may process the last link slightly later.
    while domains != expected {
        let (more, now) = told_trust(&mut sidecar).await;
        bundles.extend(more);
        domains = now;
    }
    bundles.sort();
    bundles.dedup();
    assert_eq!(bundles, expected);
    // Removing a link sends only the list of domains, no bundles.
    gateway
        .state
        .replica
        .propose("test", causeway_catalog::RemoveLink { cluster: "c3".parse().unwrap() })
        .await
        .unwrap();
    expected.retain(|domain| domain != "c3.mesh");
    loop {
        let (bundles, domains) = told_trust(&mut sidecar).await;
        assert_eq!(bundles, [""; 0]);
        if domains == expected {
            break;
        }
    }
    // a change in a linked cluster does not resend this cluster's bundle
    let catalog = gateway.state.replica.catalog();
    let link = catalog.link(&"c2".parse().unwrap()).unwrap();
    let update = causeway_catalog::UpdateLinkPeer {
        cluster: link.peer.name.clone(),
        gateways: link.gateways.values().cloned().collect(),
        roots: link.roots.clone(),
        peer_revision: causeway_model::Revision(2),
        revoked: Vec::new(),
        paused: false,
    };
    gateway.state.replica.propose("test", update).await.unwrap();
    assert_eq!(told_trust(&mut sidecar).await, (vec!["c2.mesh".to_owned()], expected));
    let revoke = causeway_catalog::Revoke {
        subjects: [RevokedSubject::Key([1; 32])].into(),
        ends_at: u64::MAX,
    };
    gateway.state.replica.propose("test", revoke).await.unwrap();
    assert_eq!(told_trust(&mut sidecar).await.0, [own]);
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewed_workload_is_evicted_as_soon_as_all_its_keys_are_revoked() {
    let gateway = start_gateway().await;
    let workload = workload(&gateway);
    let mut sidecar = Sidecar::start(&gateway, Some(workload)).await;
    sidecar.send(register(1)).await;
    assert_eq!(sidecar.registered().await, 1);
    let keys = || gateway.state.workloads.read().presence.svid_keys(workload);
    let first = keys();
    assert_eq!(first.len(), 1);
    let new = KeyPair::generate().unwrap();
    sidecar.send(Renew { request: 2, csr: new.csr().unwrap() }).await;
    let issued = sidecar
        .receive(|message| match message {
            ToSidecar::Issued(issued) => Some(issued),
            _ => None,
        })
        .await;
    let svid = causeway_identity::Svid::new(issued.chain, new).unwrap();
    let renewed = keys();
    assert!(renewed.len() == 2 && renewed.is_superset(&first) && renewed.contains(svid.key_hash()));
    // Registering again on the same connection keeps both keys.
    sidecar.send(register(3)).await;
    assert_eq!(sidecar.registered().await, 3);
    assert_eq!(keys(), renewed);
    assert_eq!(
        gateway.state.workloads.read().presence.get(workload).unwrap().row.svid_key,
        *svid.key_hash()
    );

    let revoke = |keys: &[[u8; 32]]| causeway_catalog::Revoke {
        subjects: keys.iter().map(|key| RevokedSubject::Key(*key)).collect(),
        ends_at: u64::MAX,
    };
    // If only the older key is revoked, the workload stays alive and reconnects with the newer one.
    gateway.state.replica.propose("test", revoke(&Vec::from_iter(first))).await.unwrap();
    let closed = timeout(SOON, sidecar.client.connection.closed()).await.unwrap();
    assert!(close_reason_text(&closed).contains("revoked"), "{closed}");
    assert!(gateway.state.workloads.is_alive(workload));
    let source = causeway_identity::SvidSource::new(svid);
    let client = gateway.dial(alpn::CTL, Some(&source)).await;
    let (send, receive) = client.connection.open_bi().await.unwrap();
    let mut again =
        Sidecar { client, writer: FrameWriter::new(send), reader: FrameReader::new(receive) };
    again.send(Hello { version: VersionInfo::current(), workload: Some(workload) }).await;
    again.send(register(4)).await;
    assert_eq!(again.registered().await, 4);
    assert_eq!(keys(), renewed, "peers may still have connections of the older one");

    let mut changes = gateway.state.changes.subscribe();
    let expired = || gateway.state.workloads.read().presence.counters().expired_leases;
    let before = expired();
    gateway.state.replica.propose("test", revoke(&Vec::from_iter(renewed))).await.unwrap();
    let gone = async {
        while changes.recv().await.unwrap()
            != causeway_gateway_state::StateChange::WorkloadGone(workload)
        {}
    };
    timeout(SOON, gone).await.unwrap();
    assert_eq!(expired(), before, "it waited for its lease");
    assert!(
        !gateway.state.workloads.is_alive(workload)
            && gateway.state.workloads.read().lost.recent(Instant::now()).next().is_none()
    );
    gateway.stop().await;
}
