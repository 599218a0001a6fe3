//! Reaches gateways behind NAT or a stateful firewall.
//!
//! Such a gateway responds at none of its addresses, but its own probes arrive. Packets that swap
//! the addresses and ports of those probes pass any NAT, so each of its source ports is a path.

use super::gateway_paths::ForwardTarget;
use super::source::{ProbeArrival, ReturnPathRole, SourceClass};
use super::tables::{ForwarderInputs, ForwardingTables};
use std::net::SocketAddr;
use std::sync::Arc;

/// Maximum number of return paths to one gateway.
const MAX_RETURN_PATHS: usize = 8;

/// The return paths that are needed now, in a stable order.
pub(super) fn needed(
    tables: &ForwardingTables,
    inputs: &ForwarderInputs,
) -> Vec<(SourceClass, SocketAddr, ProbeArrival)> {
    let mut paths = Vec::new();
    for (&cluster, (_, nodes)) in &tables.link_keys {
        let targets = tables.links.get(&cluster).map_or(&[][..], Vec::as_slice);
        for class in nodes.iter().map(|&node| SourceClass::Link(cluster, node)) {
            let responds = |target: &Arc<ForwardTarget>| {
                target.class == class
                    && target.is_listener()
                    && (target.responds() || target.drops_large_packets())
            };
            if !targets.iter().any(responds) {
                let offered = inputs.sources.ports_of(class).filter(|source| {
                    matches!(source.arrival.path, ReturnPathRole::WithReturn { .. })
                });
                // the ports of its previous process stay admitted for a while
                let mut offered: Vec<_> = offered.collect();
                offered.sort_unstable_by_key(|one| std::cmp::Reverse((one.admitted_ms, one.addr)));
                offered.truncate(MAX_RETURN_PATHS);
                paths.extend(offered.iter().map(|one| (class, one.addr, one.arrival)));
            }
        }
    }
    paths.sort_unstable_by_key(|(_, addr, _)| *addr);
    paths
}
