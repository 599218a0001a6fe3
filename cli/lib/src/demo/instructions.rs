//! Instructions printed by the demo: the running processes and commands to try.

use super::cluster::DemoCluster;
use super::description::fault_url;
use super::mesh::DemoMesh;
use super::topology::{DemoGateway, DemoIngress};
use crate::output::{TextTable, optional};
use std::path::Path;

/// Table of processes with their addresses and roles.
pub(super) fn process_table(mesh: &DemoMesh) -> String {
    let mut table = TextTable::new(["PROCESS", "PID", "ADDRESS", "ROLE"]);
    for (plan, child) in &mesh.gateways {
        let role = if plan.is_voter() { "votes" } else { "joined with a token, registry learner" };
        let role = format!("gateway of {} ({}), {role}", plan.cluster, plan.cluster.region());
        table.row([&plan.name(), &optional(child.pid()), &plan.overlay(), &role]);
    }
    for (plan, child) in &mesh.sidecars {
        let role = format!("sidecar in {}, serves {}", plan.cluster(), plan.app.service());
        let listen = plan.listen();
        let role = match listen {
            Some(_) => format!("{role}; its address proxies to {}", plan.remote_service()),
            None => role,
        };
        table.row([
            &plan.name(),
            &optional(child.pid()),
            &optional(listen.map(|[addr, _]| addr)),
            &role,
        ]);
    }
    let cluster = DemoIngress::CLUSTER;
    let service = DemoIngress::APP.service();
    let role = format!("ingress of {cluster}; a browser reaches {service} at its address");
    table.row([&DemoIngress::NAME, &optional(mesh.ingress.pid()), &DemoIngress::addr(), &role]);
    table.to_string()
}

/// Commands to try.
pub(super) fn suggested_commands(mesh: &DemoMesh) -> String {
    // Kill a non-voting gateway, so that the registry still accepts writes.
    let last = mesh.gateways.iter().rfind(|(plan, _)| plan.cluster == DemoCluster::Iad);
    let victim = last
        .filter(|(plan, _)| !plan.is_voter())
        .and_then(|(plan, child)| Some((*plan, child.pid()?)));
    let dir = mesh.env.exe.parent().unwrap_or(Path::new("."));
    let basics = format_suggestions(
        &dir.display().to_string(),
        &mesh.env.contexts().display().to_string(),
        victim,
    );
    let hint = if mesh.plan.has_traffic { "" } else { " (`demo --traffic` sends steady requests)" };
    let fleet = commented([
        ("causeway federation list --context iad", "the clusters, which joined with one command"),
        ("causeway evacuate --zone AD-2 --context phx", "move traffic away; --undo returns it"),
    ]);
    let observation = observation_commands();
    format!("{basics}\n\nObserve the traffic{hint}:\n{observation}\n\nRun the fleet:\n{fleet}")
}

fn observation_commands() -> String {
    let fault = format!("curl -X PUT {}", fault_url());
    commented([
        ("causeway stat --context iad", "rate, success and latency of each service"),
        (&fault, "make payments.shop fail 1 request in 10; DELETE repairs it"),
        ("causeway diagnose --context iad", "what is broken, who is affected and what to do"),
        ("causeway dashboard --context iad", "all of it in a browser"),
    ])
}

/// Aligns commands and their comments.
fn commented<const N: usize>(commands: [(&str, &str); N]) -> String {
    let mut table = TextTable::without_header();
    for (command, why) in commands {
        table.row([&format!("  {command}"), &format!("# {why}")]);
    }
    table.to_string()
}

fn format_suggestions(exe_dir: &str, contexts: &str, victim: Option<(DemoGateway, u32)>) -> String {
    let curl = format!("curl http://{}/", DemoCluster::Iad.listen_addr());
    let (fourth, why) = match victim {
        Some((plan, pid)) => (
            format!("kill -9 {pid}; {curl}"),
            format!("kill {}; requests still succeed", plan.name()),
        ),
        None => ("causeway check --context iad".to_owned(), "diagnose problems".to_owned()),
    };
    let table = commented([
        (&curl, "iad calls payments.shop, which runs in phx"),
        ("causeway services --context iad", "services available to iad, and where they run"),
        ("causeway link list --context iad", "the link to phx"),
        (&fourth, &why),
        ("causeway status --context iad", "summary of the gateway and its cluster"),
    ]);
    format!(
        "Try, in another terminal:\n  export PATH=\"{exe_dir}:$PATH\" \
         CAUSEWAY_CONTEXT_DIR={contexts}\n{table}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn five_commands_are_suggested_starting_with_curl() {
        let victim = DemoGateway { cluster: DemoCluster::Iad, number: 2 };
        let text = format_suggestions("/bin", "/d/contexts", Some((victim, 42)));
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines.len(), 2 + 5, "{text}");
        assert_eq!(lines[1], "  export PATH=\"/bin:$PATH\" CAUSEWAY_CONTEXT_DIR=/d/contexts");
        assert!(lines[2].starts_with("  curl http://127.0.11.10:8080/ "), "{text}");
        assert!(
            lines[5].contains("kill -9 42; curl http://127.0.11.10:8080/")
                && lines[5].contains("kill iad-2; requests still succeed"),
            "{text}"
        );
    }

    #[test]
    fn the_only_gateway_of_a_cluster_is_not_killed() {
        assert!(!format_suggestions("/bin", "/d", None).contains("kill"));
    }
}
