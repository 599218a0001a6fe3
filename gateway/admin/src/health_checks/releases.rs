//! Checks for mixed releases among gateways, sidecars and linked clusters.

use super::MAX_LISTED;
use causeway_api::CheckResult;
use causeway_api::check::{ok, warning};
use causeway_api::text::{join_limited, pluralize};
use causeway_model::{ClusterName, NodeId};
use std::collections::BTreeMap;

const NAME: &str = "releases";

/// Another gateway of this cluster, or a linked cluster.
pub(super) enum Peer {
    Gateway(NodeId),
    Cluster(ClusterName),
}

/// `own` is this gateway's release, `workloads` counts sidecars by release, and `peers` lists
/// other gateways and linked clusters with their releases.
pub(super) fn check(
    own: &str,
    workloads: &BTreeMap<String, usize>,
    peers: &[(Peer, String)],
) -> CheckResult {
    let others = workloads.iter().filter(|(release, _)| *release != own);
    let mut different: Vec<String> = others
        .map(|(release, &count)| format!("{release} on {}", pluralize(count, "sidecar")))
        .collect();
    let others = peers.iter().filter(|(_, release)| release != own);
    different.extend(others.map(|(peer, release)| match peer {
        Peer::Gateway(node) => format!("gateway {node} runs {release}"),
        Peer::Cluster(name) => format!("cluster {name} runs {release}"),
    }));
    if different.is_empty() {
        let sidecars: usize = workloads.values().sum();
        let clusters = peers.iter().filter(|(peer, _)| matches!(peer, Peer::Cluster(_))).count();
        return ok(
            NAME,
            format!(
                "{own}, same as {} and {}",
                pluralize(sidecars, "sidecar"),
                pluralize(clusters, "linked cluster")
            ),
        );
    }
    let seen = format!("{own} here; {}", join_limited(different, MAX_LISTED, ", "));
    let cause = "an upgrade is in progress or was not finished; adjacent releases are compatible";
    warning(NAME, seen, cause, "finish the upgrade: gateways first, then sidecars")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_releases_are_counted() {
        let workloads: BTreeMap<String, usize> = [("0.1.0".to_owned(), 7)].into();
        let peer =
            |release: &str| vec![(Peer::Cluster("phx".parse().unwrap()), release.to_owned())];
        let same = check("0.1.0", &workloads, &peer("0.1.0"));
        assert_eq!(
            (same.state.as_str(), same.seen.as_str()),
            ("ok", "0.1.0, same as 7 sidecars and 1 linked cluster")
        );
        let old = check("0.2.0", &workloads, &peer("0.1.1"));
        assert_eq!(old.seen, "0.2.0 here; 0.1.0 on 7 sidecars, cluster phx runs 0.1.1");
        let many: BTreeMap<String, usize> = (0..20).map(|n| (format!("1.0.{n}"), 1)).collect();
        assert!(check("0.2.0", &many, &[]).seen.ends_with("and 12 more"));
    }
}
