//! Converts heartbeats and reports between wire and federation types.

use causeway_federation::path_health::{self, GatewayId, ReceiveStatus};
use causeway_wire::link::{Heartbeat, PairEnd, PairReport};

pub(super) fn heartbeat_from_wire(wire: &Heartbeat) -> path_health::PairHeartbeat {
    let Heartbeat {
        seq,
        unix_ms,
        heard: last_received_seq,
        received,
        heard_ago_ms: received_ago_ms,
        hearing,
    } = *wire;
    path_health::PairHeartbeat {
        seq,
        unix_ms,
        last_received_seq,
        received,
        received_ago_ms,
        status: ReceiveStatus::from(hearing),
    }
}

pub(super) fn heartbeat_to_wire(heartbeat: &path_health::PairHeartbeat) -> Heartbeat {
    let path_health::PairHeartbeat {
        seq,
        unix_ms,
        last_received_seq,
        received,
        received_ago_ms,
        status,
    } = *heartbeat;
    Heartbeat {
        seq,
        unix_ms,
        heard: last_received_seq,
        received,
        heard_ago_ms: received_ago_ms,
        hearing: status.into(),
    }
}

pub(super) fn report_from_wire(wire: &PairReport) -> path_health::DirectionReport {
    let gateway = |end: PairEnd| GatewayId { cluster: end.cluster, node: end.node };
    path_health::DirectionReport {
        from: gateway(wire.from),
        to: gateway(wire.to),
        unix_ms: wire.unix_ms,
        received_ago_ms: wire.heard_ago_ms,
        reported_ago_ms: wire.said_ago_ms,
        status: ReceiveStatus::from(wire.hearing),
    }
}

pub(super) fn report_to_wire(report: &path_health::DirectionReport) -> PairReport {
    let end = |gateway: GatewayId| PairEnd { cluster: gateway.cluster, node: gateway.node };
    PairReport {
        from: end(report.from),
        to: end(report.to),
        unix_ms: report.unix_ms,
        heard_ago_ms: report.received_ago_ms,
        said_ago_ms: report.reported_ago_ms,
        hearing: report.status.into(),
    }
}
