//! Merges several clusters' descriptions of a service. Does no I/O.
//!
//! The oldest export wins a conflict, and each `ServiceExport` reports the conflict in its status.

use super::{ExportedPort, ExportedService};
use std::collections::{BTreeMap, BTreeSet};

/// Conflict reasons for this cluster's exports that differ from those of other clusters.
pub(crate) type ExportConflicts = BTreeMap<String, Vec<&'static str>>;

/// A service of the cluster set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClusterSetService {
    /// The oldest export, with the ports of all clusters.
    pub(crate) service: ExportedService,
    /// The clusters that contribute endpoints.
    pub(crate) clusters: BTreeMap<String, ExportedService>,
    /// Reasons for the `Conflict` condition.
    pub(crate) conflicts: Vec<&'static str>,
}

/// Merges the descriptions of `clusters`; `None` if there are none.
pub(crate) fn merge_by_export_age(
    clusters: BTreeMap<String, ExportedService>,
) -> Option<ClusterSetService> {
    let mut by_age: Vec<&ExportedService> = clusters.values().collect();
    // The sort is stable, so the cluster name breaks ties.
    by_age.sort_by_key(|service| service.since);
    let first = (*by_age.first()?).clone();
    let mut service = first.clone();
    for port in by_age
        .iter()
        .filter(|other| other.headless == first.headless)
        .flat_map(|other| &other.ports)
    {
        let is_taken = |known: &ExportedPort| {
            known.name == port.name || (&known.protocol, known.port) == (&port.protocol, port.port)
        };
        if !service.ports.iter().any(is_taken) {
            service.ports.push(port.clone());
        }
    }
    let differ = |is_other: &dyn Fn(&ExportedService) -> bool| clusters.values().any(is_other);
    let ports = |service: &ExportedService| service.ports.iter().cloned().collect::<BTreeSet<_>>();
    let conflicts = [
        ("TypeConflict", differ(&|other| other.headless != first.headless)),
        ("PortConflict", differ(&|other| ports(other) != ports(&first))),
        (
            "SessionAffinityConflict",
            differ(&|other| other.session_affinity != first.session_affinity),
        ),
        (
            "SessionAffinityConfigConflict",
            differ(&|other| other.session_affinity_config != first.session_affinity_config),
        ),
        ("LabelsConflict", differ(&|other| other.labels != first.labels)),
        ("AnnotationsConflict", differ(&|other| other.annotations != first.annotations)),
        (
            "InternalTrafficPolicyConflict",
            differ(&|other| other.internal_traffic_policy != first.internal_traffic_policy),
        ),
        (
            "TrafficDistributionConflict",
            differ(&|other| other.traffic_distribution != first.traffic_distribution),
        ),
    ];
    let conflicts =
        conflicts.into_iter().filter(|(_, differs)| *differs).map(|(reason, _)| reason).collect();
    let is_alike = |(_, other): &(String, ExportedService)| other.headless == first.headless;
    Some(ClusterSetService {
        service,
        conflicts,
        clusters: clusters.into_iter().filter(is_alike).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(name: &str, port: u16) -> ExportedPort {
        ExportedPort { name: name.to_owned(), protocol: "TCP".to_owned(), app_protocol: None, port }
    }

    fn service(since: i64, ports: &[(&str, u16)]) -> ExportedService {
        let ports = ports.iter().map(|(name, number)| port(name, *number)).collect();
        ExportedService { since, ports, ..ExportedService::default() }
    }

    fn merged(iad: ExportedService, phx: ExportedService) -> ClusterSetService {
        merge_by_export_age([("iad".to_owned(), iad), ("phx".to_owned(), phx)].into()).unwrap()
    }

    #[test]
    fn ports_are_merged_and_the_oldest_export_wins_conflicts() {
        assert_eq!(merge_by_export_age(BTreeMap::new()), None);
        let same = merged(service(2, &[("http", 80)]), service(1, &[("http", 80)]));
        assert!(same.conflicts.is_empty() && same.clusters.len() == 2);
        let more = merged(service(2, &[("http", 80), ("grpc", 90)]), service(1, &[("http", 80)]));
        assert_eq!(
            (more.service.ports, more.conflicts),
            (vec![port("http", 80), port("grpc", 90)], vec!["PortConflict"])
        );
        let other = merged(service(2, &[("http", 81)]), service(1, &[("http", 80)]));
        assert_eq!(
            (other.service.ports, other.conflicts),
            (vec![port("http", 80)], vec!["PortConflict"])
        );
    }

    #[test]
    fn an_export_with_a_conflicting_type_is_excluded() {
        let headless = ExportedService { headless: true, ..service(2, &[("http", 80)]) };
        let differ = merged(headless, service(1, &[("http", 80)]));
        assert_eq!((differ.service.headless, differ.conflicts), (false, vec!["TypeConflict"]));
        assert_eq!(differ.clusters.into_keys().collect::<Vec<_>>(), ["phx"]);
    }
}
