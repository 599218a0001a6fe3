//! `causeway status`: a summary of a gateway and its cluster.

use super::query::QueryArgs;
use crate::output::{TextTable, list, relative, seconds, yes_no};
use anyhow::Result;
use causeway_api::{LinkState, LinkSummary, PacketTotals, StatusResponse};
use std::time::SystemTime;

const AFTER_HELP: &str = "To diagnose problems, use `causeway check`.\n\nExamples:\n  causeway \
    status\n  causeway status --context phx -o json | jq .registry";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    #[command(flatten)]
    query: QueryArgs,
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        self.query.show("/v1/status", |status| table(status, SystemTime::now()))
    }
}

fn table(status: &StatusResponse, now: SystemTime) -> String {
    let mut summary = TextTable::without_header();
    summary.field(
        "cluster",
        format!("{} (id {}, {})", status.cluster, status.cluster_id, status.trust_domain),
    );
    let node = if status.names.contains_key(&status.node) {
        format!("node {}, ", status.node)
    } else {
        String::new()
    };
    summary.field(
        "gateway",
        format!(
            "{} ({}, {}release {})",
            display_name(status, &status.node),
            status.role,
            node,
            status.release
        ),
    );
    summary.field("runs in", format!("{} {}", status.region, status.zone));
    summary.field("ready", ready(status));
    summary.field("listens on", list(&status.listen));
    summary.field("registry", registry(status));
    summary.field("voters", members(status, &status.registry.voters));
    summary.field("learners", members(status, &status.registry.learners));
    summary.field("workloads", format!("{} ({} attached here)", status.workloads, status.attached));
    summary.field("services", format!("{} own, {} imported", status.services, status.imports));
    if let Some(federation) = &status.federation {
        summary.field("federation", super::federation::members::summary(federation));
    }
    if let Some(namespaces) = &status.namespaces {
        summary.field("your namespaces", list(namespaces));
    }
    summary.field("links", links(&status.links));
    for evacuation in &status.evacuations {
        summary.field("evacuation", super::evacuate::summary(evacuation));
    }
    summary.field("packets", packets(&status.packets));
    summary.field("dropped", dropped(&status.packets));
    summary.field("certificate", format!("until {}", relative(status.svid_expires_at, now)));
    summary.to_string()
}

fn ready(status: &StatusResponse) -> String {
    match &status.not_ready[..] {
        [] => yes_no(status.ready).to_owned(),
        why => format!("NO: {}", why.join("; ")),
    }
}

/// A gateway's name, or its node id if it has none.
fn display_name<'s>(status: &'s StatusResponse, node: &'s str) -> &'s str {
    status.names.get(node).map_or(node, String::as_str)
}

/// Lists gateways by name, adding the node id where a name is ambiguous.
fn members(status: &StatusResponse, nodes: &[String]) -> String {
    let name = |node: &String| {
        let name = display_name(status, node);
        let is_unique = status.names.values().filter(|other| *other == name).count() < 2;
        if is_unique { name.to_owned() } else { format!("{name} ({node})") }
    };
    list(&nodes.iter().map(name).collect::<Vec<_>>())
}

fn registry(status: &StatusResponse) -> String {
    let registry = &status.registry;
    let leader = match &registry.leader {
        Some(leader) => format!("leader {}", display_name(status, leader)),
        None => "no leader".to_owned(),
    };
    let changes = if registry.writable { "accepts changes" } else { "REFUSES CHANGES" };
    format!(
        "{}, {leader}, {changes}, term {}, revision {}",
        registry.role, registry.term, registry.revision
    )
}

/// Lists the links, but only counts the federation's that are up, which can be hundreds.
fn links(all: &[LinkSummary]) -> String {
    let named = all.iter().filter(|link| !link.federated || link.state != LinkState::Up);
    let mut parts: Vec<_> = named.map(link).collect();
    if parts.len() < all.len() {
        parts.push(format!("{} up in the federation", all.len() - parts.len()));
    }
    list(&parts)
}

fn link(link: &LinkSummary) -> String {
    match link.stale_for {
        Some(_) => format!("{} {} for {}", link.cluster, link.state, seconds(link.stale_for)),
        None => format!("{} {}", link.cluster, link.state),
    }
}

fn packets(packets: &PacketTotals) -> String {
    format!("{} received, {} forwarded", packets.received, packets.forwarded)
}

fn dropped(packets: &PacketTotals) -> String {
    let counts: Vec<_> =
        packets.dropped.iter().map(|(reason, count)| format!("{reason} {count}")).collect();
    list(&counts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::RegistryInfo;
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn the_status_is_summarized() {
        let registry = RegistryInfo {
            role: "leader".into(),
            leader: None,
            writable: false,
            term: 3,
            revision: 42,
            voters: vec!["01".into()],
            learners: vec![],
        };
        let dropped = [("bad-mac".to_owned(), 2), ("not-admitted".to_owned(), 9)].into();
        let status = StatusResponse {
            namespaces: None,
            evacuations: Vec::new(),
            cluster: "iad".into(),
            cluster_id: 7,
            trust_domain: "iad.mesh".into(),
            node: "01".into(),
            names: [("01".to_owned(), "iad-1".to_owned())].into(),
            role: "gateway".into(),
            release: "0.1.0".into(),
            region: "us-ashburn-1".into(),
            zone: "AD-1".into(),
            ready: true,
            not_ready: Vec::new(),
            listen: vec!["[::]:7443".into()],
            advertised: vec!["10.0.0.1:7443".into()],
            registry,
            attached: 2,
            workloads: 3,
            services: 4,
            imports: 5,
            federation: None,
            links: vec![LinkSummary {
                federated: false,
                cluster: "phx".into(),
                state: "stale".into(),
                stale_for: Some(9),
            }],
            packets: PacketTotals { received: 10, forwarded: 8, dropped },
            svid_expires_at: 1_700_003_600,
        };
        let expected = "\
cluster      iad (id 7, iad.mesh)
gateway      iad-1 (gateway, node 01, release 0.1.0)
runs in      us-ashburn-1 AD-1
ready        yes
listens on   [::]:7443
registry     leader, no leader, REFUSES CHANGES, term 3, revision 42
voters       iad-1
learners     -
workloads    3 (2 attached here)
services     4 own, 5 imported
links        phx stale for 9s
packets      10 received, 8 forwarded
dropped      bad-mac 2,not-admitted 9
certificate  until 2023-11-14T23:13:20Z (in 1h)";
        let now = UNIX_EPOCH + Duration::from_secs(1_700_000_000);
        assert_eq!(table(&status, now), expected);
        let full = StatusResponse {
            ready: false,
            not_ready: vec!["disk: cannot write into /data".into()],
            ..status
        };
        assert!(table(&full, now).contains("\nready        NO: disk: cannot write into /data\n"));
    }
}
