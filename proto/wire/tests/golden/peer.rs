//! `causeway-raft/1`. The bodies of calls and presence messages belong to the registry, which has
//! its own golden files.

use crate::messages::Examples;
use crate::telemetry;
use crate::values::*;
use causeway_model::{DryRunRefusal, GatewayRole, NodeId, Revision, WorkloadId};
use causeway_wire::Message;
use causeway_wire::evacuation::SharedAssessment;
use causeway_wire::peer::*;
use causeway_wire::telemetry::siblings::{AskCauses, LocalCauses, RelayedLogFilter};

pub(crate) fn messages() -> Examples<PeerMessage> {
    let call = |method| Call { method, body: vec![1, 2, 3] };
    Examples::of("peer")
        .with("call-append", call(RegistryMethod::Append))
        .with("call-vote", call(RegistryMethod::Vote))
        .with("call-snapshot", call(RegistryMethod::Snapshot))
        .with("call-propose", call(RegistryMethod::Propose))
        .with("call-add-learner", call(RegistryMethod::AddLearner))
        .with("call-read-index", call(RegistryMethod::ReadIndex))
        .with("call-elect", call(RegistryMethod::Elect))
        .with("reply", Reply { body: vec![4; 300] })
        .with("refused", refusal())
        .with("hello", PeerHello { version: version(), node: NodeId(2), commands: vec![1, 2, 300] })
        .with("presence", Presence { body: vec![5, 6] })
        .with("join-gateway", join(GatewayRole::Gateway))
        .with("join-forwarder", join(GatewayRole::Forwarder))
        .with("joined-gateway", joined(Some("0a".repeat(32))))
        .with("joined-forwarder", joined(None))
        .with("renew", RenewGateway { csr: vec![0x30, 0x82] })
        .with("renewed", GatewayRenewed { chain: vec![vec![0x30; 3]] })
        .with("tell-name", TellName { name: "gw1.example.org".parse().unwrap() })
        .with("update-facts", UpdateFacts { facts: gateways().remove(0) })
        .with("facts-updated", FactsUpdated {})
        .with("status", status())
        .with("pair-reports", crate::link::pair_reports())
        .with("reaches", Reaches { clusters: vec![crate::values::cluster_id(3)] })
        .with(
            "reaches-directly",
            ReachesDirectly(Reaches { clusters: vec![crate::values::cluster_id(3)] }),
        )
        .with("details", telemetry::relayed_details())
        .with("reports", telemetry::relayed_reports())
        .with("reports-load", telemetry::relayed_reports_with_load())
        .with("assessment", SharedAssessment { json: "{}".into() })
        .with("taps", telemetry::taps())
        .with(
            "log-filter",
            RelayedLogFilter { workloads: vec![WorkloadId(9)], change: telemetry::log_filter() },
        )
        .with("ask-seal-key", causeway_wire::peer::AskSealKey {})
        .with("seal-key", causeway_wire::peer::SealKeyCopy { key: "5e".repeat(32) })
        .with("outside", telemetry::relayed_outside())
        .with("ask-causes", AskCauses {})
        .with("causes", LocalCauses { json: "[]".into() })
        .with("ask-dry-runs", AskDryRuns {})
        .with("ask-history", AskHistory {})
        .with("history", HistoryCopy { lines: "{}".into() })
        .with(
            "dry-run-counts",
            DryRunCounts { for_ms: 1 << 40, refusals: dry_run_refusals(), others: u64::MAX },
        )
}

/// The maximum number of refusals, each of the maximum size for a workload, must fit in one frame.
#[test]
fn the_largest_dry_run_report_fits_in_a_frame() {
    let long = |n: usize| format!("{n:0>63}");
    let refusal = |n: usize| DryRunRefusal {
        service: parsed(&format!("{0}.{0}", long(n))),
        rule: Some((parsed(&format!("{0}.{0}", long(n))), u16::MAX)),
        caller: parsed(&format!("spiffe://{0:0>255}/ns/{1}/sa/{1}", n, long(n))),
        count: u64::MAX,
        ago_ms: u64::MAX,
        last: "x".repeat(DryRunRefusal::MAX_LAST),
    };
    let refusals = (0..MAX_DRY_RUN_REFUSALS).map(refusal).collect();
    let told = PeerMessage::from(DryRunCounts { for_ms: u64::MAX, refusals, others: u64::MAX });
    let frame = told.to_frame().unwrap();
    assert!(frame.len() > 800_000, "{}", frame.len());
}

fn status() -> GatewayStatus {
    GatewayStatus {
        release: "0.1.0".to_owned(),
        revision: Revision(300),
        root: [7; 8],
        ready: true,
        draining: true,
        attached: 70_000,
        packets: u64::MAX,
        up_secs: 5,
        least_bundle: Some(Revision(299)),
        roots: vec![[7; 8], [8; 8]],
        admin: Some(parsed("10.0.0.2:7444")),
        unix_time: 1_700_000_000,
    }
}

fn join(role: GatewayRole) -> JoinGateway {
    JoinGateway {
        token: [1; 8],
        proof: [2; 32],
        csr: vec![0x30, 0x82],
        role,
        locality: locality("AD-2"),
        cluster_addrs: vec![parsed("10.0.0.2:7443")],
        link_addrs: vec![parsed("gw.example.org:7443"), parsed("[2001:db8::2]:7443")],
    }
}

fn joined(seal_key: Option<String>) -> GatewayJoined {
    GatewayJoined {
        cluster: facts("iad", 1),
        node: NodeId(2),
        chain: vec![vec![0x30; 3]],
        bundle: bundle("iad.mesh"),
        gateways: gateways(),
        seal_key,
    }
}
