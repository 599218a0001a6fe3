//! Names a link that the mesh's own traffic fills, and the calls that send the most.

use super::Reason;
use super::findings::{CheckFindings, location, set_age};
use crate::path_choice::format_rate;
use crate::traffic::caller_name;
use causeway_api::LocationKind;
use causeway_api::check::warning;
use causeway_api::text::join_limited;
use causeway_gateway_state::GatewayState;
use causeway_gateway_state::telemetry::EdgeSums;
use causeway_model::{ClusterFacts, ClusterId};
use causeway_paths::PathChoiceReport;
use causeway_stats::EdgeKey;
use std::cmp::Reverse;

const WINDOW_SECS: u32 = 10;
/// With fewer bytes per second, a queue is probably not the mesh's.
const MIN_RATE: u64 = 125_000;
const MAX_SENDERS: usize = 3;

pub(super) fn check(
    state: &GatewayState,
    peer: &ClusterFacts,
    choice: &PathChoiceReport,
    found: &mut CheckFindings,
) {
    // a degraded path is reported as such
    if choice.fault.is_some() {
        return;
    }
    let own = &state.replica.cluster();
    for (queue, (from, to)) in choice.queues.into_iter().zip([(own, peer), (peer, own)]) {
        let Some(queue) = queue else { continue };
        let sums = state.telemetry.edges(WINDOW_SECS);
        let senders = senders(&sums, from.id, to.id);
        let total = senders.iter().map(|(_, rate)| *rate).fold(0, u64::saturating_add);
        if total < MIN_RATE {
            continue;
        }
        let described = senders.iter().map(|(edge, rate)| {
            format!(
                "{} calling {} ({})",
                caller_name(&edge.caller),
                edge.service,
                format_rate(*rate)
            )
        });
        let cause = format!(
            "it carries {}: {}",
            format_rate(total),
            join_limited(described, MAX_SENDERS, ", ")
        );
        let loss = match queue.loss {
            Some(loss @ 10..) => format!(", and {} % are lost", loss / 10),
            _ => String::new(),
        };
        let seen = format!("packets wait {} ms{loss}", queue.delay.as_millis());
        let fix = "serve bulk traffic with `--background SERVICE`, look for other traffic on the \
            line, or add capacity; `causeway edges` lists all callers";
        let check = warning(format!("load from {} to {}", from.name, to.name), seen, cause, fix);
        let at = location(LocationKind::Link, &to.name, &from.name);
        set_age(found.add(Reason::FullLink, &at, check), Some(queue.since.elapsed()));
    }
}

/// The bytes per second that each edge sends in one direction, the most first.
fn senders(sums: &EdgeSums, from: ClusterId, to: ClusterId) -> Vec<(&EdgeKey, u64)> {
    let rates = sums.edges.iter().filter_map(|(edge, _, counts)| {
        let bytes = match (edge.caller_cluster, edge.cluster?) {
            ends if ends == (from, to) => counts.bytes_to_server,
            ends if ends == (to, from) => counts.bytes_to_client,
            _ => 0,
        };
        (bytes > 0).then(|| (edge, bytes / u64::from(sums.seconds)))
    });
    let mut rates: Vec<_> = rates.collect();
    rates.sort_by_key(|(_, rate)| Reverse(*rate));
    rates
}
