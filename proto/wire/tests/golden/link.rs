//! `causeway-link/1`.

use crate::messages::Examples;
use crate::values::*;
use causeway_model::{Epoch, NodeId, Revision, ServiceHandle, WorkloadId};
use causeway_wire::evacuation::{PeerEvacuations, PeerLimits, ServiceLimits};
use causeway_wire::federation::*;
use causeway_wire::link::*;
use causeway_wire::view::{MemberView, OfferDnsListing, PolicyDigest};

pub(crate) fn messages() -> Examples<LinkMessage> {
    let handle = ServiceHandle(0x1122_3344_5566_7788);
    let instances = vec![WorkloadId(9), WorkloadId(u64::MAX)];
    let statements = crate::statements::statements(gateways());
    let id = statements[0].id;
    let profile = statements[2].clone();
    let labels = parsed("site=a");
    let join = JoinFederation { token: [1; 8], proof: [2; 32], profile, labels, preview: true };
    let member_routes = MemberRoutes { wanted: vec![cluster_id(2)], offered: vec![cluster_id(3)] };
    Examples::of("link")
        .with("join-federation", join)
        .with("statements", StatementBatch { statements })
        .with("statement-digest", StatementDigest { federation: id, digest: [3; 32] })
        .with("have-statements", HaveStatements { ids: vec![id] })
        .with("want-statements", WantStatements { ids: vec![id] })
        .with("member-routes", member_routes)
        .with("pair", Pair { token: [1; 8], proof: [2; 32], introduction: introduction() })
        .with("paired", Paired { proof: [3; 32], introduction: introduction(), key: [4; 32] })
        .with("refused", refusal())
        .with("hello", hello(None))
        .with("hello-resuming", hello(Some((Epoch(7), Revision(300)))))
        .with(
            "facts",
            Facts {
                revision: Revision(9),
                bundle: bundle("iad.mesh"),
                gateways: gateways(),
                paused: true,
            },
        )
        .with("exports-delta", exports(None))
        .with("exports-snapshot", exports(Some(SnapshotPart { index: 1, last: true })))
        .with(
            "digest",
            ExportsDigest { epoch: Epoch(7), revision: Revision(300), count: 2, digest: u64::MAX },
        )
        .with("send-snapshot", SendSnapshot {})
        .with("have-exports", HaveExports { epoch: Epoch(3), revision: Revision(300) })
        .with("use-services", UseServices { handles: vec![handle] })
        .with(
            "endpoints",
            Endpoints {
                handle,
                endpoints: endpoints(),
                policy_digest: None,
                has_silent: false,
                listing: Default::default(),
            },
        )
        .with(
            "endpoints-with-policies",
            Endpoints {
                handle,
                endpoints: Vec::new(),
                policy_digest: Some(PolicyDigest([7; 8])),
                has_silent: true,
                listing: OfferDnsListing {
                    is_pending: false,
                    has_inventory: true,
                    silent_endpoints: vec![causeway_model::WorkloadId(9)],
                    is_unreachable: false,
                    is_denied: false,
                    silent_sidecars: Vec::new(),
                    addressing: causeway_model::ServiceAddressing::Headless,
                    named_ports: vec![("pg".parse().unwrap(), causeway_model::PortKey::tcp(5432))],
                    members: vec![MemberView {
                        host: "db-0".parse().unwrap(),
                        is_pod: true,
                        is_published: false,
                        closed_ports: vec![5432],
                        endpoint: None,
                    }],
                },
            },
        )
        .with("watch-instances", WatchPeerInstances { instances: instances.clone() })
        .with("instances-gone", PeerInstancesGone { instances })
        .with("unlink", Unlink {})
        .with(
            "pre-restore-denials",
            PreRestoreDenials { revoked: Vec::new(), refused: vec![facts("phx", 2).id] },
        )
        .with("facts-taken", FactsTaken { revision: Revision(300) })
        .with("heartbeat", heartbeat())
        .with("pair-reports", pair_reports())
        .with("routes", routes())
        .with("descriptions", descriptions())
        .with("evacuations", evacuations())
        .with("evacuations-with-limits", PeerEvacuations { limits: limits(), ..evacuations() })
}

fn limits() -> PeerLimits {
    let services = vec![(parsed("pay.shop"), 20)];
    PeerLimits {
        version: 70_000,
        evacuations: vec![ServiceLimits { zone: Some("AD-1".into()), services }],
    }
}

fn evacuations() -> PeerEvacuations {
    let shares = [(None, 30), (Some("AD-1".to_owned()), 100)];
    let shares = shares.map(|(zone, percent)| causeway_model::EvacuatedShare { zone, percent });
    PeerEvacuations {
        revision: Revision(300),
        shares: shares.into_iter().collect(),
        limits: PeerLimits::default(),
    }
}

fn descriptions() -> Descriptions {
    let description =
        |service: &str, text: &str| Description { service: parsed(service), text: text.to_owned() };
    let services =
        vec![description("orders.shop", r#"{"type":"ClusterSetIP"}"#), description("old.shop", "")];
    Descriptions { revision: 70_000, anew: true, services }
}

pub(crate) fn introduction() -> Introduction {
    Introduction { cluster: facts("iad", 1), bundle: bundle("iad.mesh"), gateways: gateways() }
}

fn heartbeat() -> Heartbeat {
    Heartbeat {
        seq: 7,
        unix_ms: 1_800_000_000_123,
        last_received_seq: 9,
        received: 8,
        received_ago_ms: 480,
        status: 0,
    }
}

pub(crate) fn pair_reports() -> PairReports {
    let [iad, phx] = [(1, 2), (2, u64::MAX)]
        .map(|(cluster, node)| GatewayId { cluster: cluster_id(cluster), node: NodeId(node) });
    let said = PairReport {
        from: iad,
        to: phx,
        unix_ms: 1_800_000_000_123,
        received_ago_ms: 2_100,
        reported_ago_ms: 80,
        status: 2,
    };
    PairReports { reports: vec![said, PairReport { from: phx, to: iad, status: 0, ..said }] }
}

fn routes() -> Routes {
    let path = |clusters: &[u32]| TransitPath {
        clusters: clusters.iter().map(|&id| cluster_id(id)).collect(),
    };
    Routes { transit: true, paths: vec![path(&[1, 3]), path(&[1, 3, 2, 0x0a_0b0c])] }
}

fn hello(have: Option<(Epoch, Revision)>) -> LinkHello {
    LinkHello {
        version: version(),
        cluster: facts("iad", 1),
        node: NodeId(2),
        unix_time: 1_800_000_000,
        have,
    }
}

fn exports(snapshot: Option<SnapshotPart>) -> Exports {
    Exports {
        epoch: Epoch(7),
        from: Revision(290),
        to: Revision(300),
        snapshot,
        upserts: vec![export()],
        removed: vec![ServiceHandle(1), ServiceHandle(u64::MAX)],
    }
}
