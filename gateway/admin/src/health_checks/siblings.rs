//! Checks whether the cluster's other gateways are alive and in service.

use super::Reason;
use super::link_paths::{PARTIAL_PORTS_CAUSE, PARTIAL_PORTS_FIX, describe_path};
use causeway_api::check::{failed, ok, warning};
use causeway_api::text::format_rough_duration;
use causeway_api::{CheckResult, CheckState};
use causeway_forwarder::PathStatus;
use causeway_model::{GatewayFacts, GatewayRole, NodeId, Revision};
use std::time::Duration;

/// A gateway is considered down after this long without a status report. Reports are sent twice a
/// second.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// A gateway that stays drained for longer than this was probably forgotten.
const MAX_DRAINED_SECS: u64 = 3600;

/// The last status report from a sibling, with the context to evaluate it.
pub(super) struct LastSiblingStatus<'a> {
    /// Age and revision of the last report; `None` if there never was one.
    pub(super) last: Option<(Duration, Revision)>,
    /// How long the local gateway has been running.
    pub(super) uptime: Duration,
    /// The latest local revision.
    pub(super) newest: Revision,
    /// The recovery command, if the quorum is lost. No gateway can be removed in that state.
    pub(super) recover: Option<&'a str>,
}

/// Whether a gateway is supposed to be in service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SiblingMode {
    /// In service.
    Active,
    /// Drained by an operator.
    Drained,
}

impl LastSiblingStatus<'_> {
    /// Returns how long the gateway has been unresponsive, with details, or `None` if it is
    /// responsive.
    fn unresponsive_for(&self) -> Option<(Duration, String)> {
        match self.last {
            Some((ago, _)) if ago < STATUS_TIMEOUT => None,
            Some((ago, revision)) => {
                let behind = self.newest.0.saturating_sub(revision.0);
                Some((
                    ago,
                    format!("it last reported revision {revision}, {behind} behind this gateway"),
                ))
            }
            None if self.uptime < STATUS_TIMEOUT => None,
            None => {
                Some((self.uptime, "it has not reported since this gateway started".to_owned()))
            }
        }
    }
}

/// Checks another gateway, using its probe results and status reports. The reason applies if the
/// check does not pass.
pub(super) fn sibling(
    facts: &GatewayFacts,
    path: Option<&PathStatus>,
    status: &LastSiblingStatus<'_>,
    mode: SiblingMode,
) -> (Reason, CheckResult) {
    let node = facts.node;
    let name = format!("gateway {}", facts.node);
    if mode == SiblingMode::Drained {
        // It ignores probes so that no traffic goes through it, and may be stopped for maintenance.
        let liveness = if status.unresponsive_for().is_some() {
            "it is unresponsive"
        } else {
            "it is running"
        };
        return (
            Reason::DeadGateway,
            ok(name, format!("drained: intentionally out of service; {liveness}")),
        );
    }
    let answers = path.is_some_and(|path| path.ports_alive > 0);
    if let Some((silent, last)) = status.unresponsive_for() {
        let reach = path.map_or_else(|| "no usable address".to_owned(), describe_path);
        let seen = format!(
            "no status report from gateway {node} for {}; {last}; {reach}",
            format_rough_duration(silent)
        );
        if answers {
            return (Reason::UnreachableGateway, control_plane_down(name, seen, facts.role));
        }
        return (
            Reason::DeadGateway,
            dead(name, seen, path, &permanent_loss_fix(node, status.recover)),
        );
    }
    let Some(path) = path else {
        return (Reason::UnreachableGateway, no_usable_address(name, facts));
    };
    let seen = describe_path(path);
    if path.drops_large_packets {
        let mut check = super::tcp_fallback::mtu_warning(name, seen, path);
        if !answers {
            check.state = CheckState::Failed.into();
        }
        return (Reason::MtuTooSmall, check);
    }
    if path.ports_alive == 0 && path.ports_draining > 0 {
        let cause = "it responds to probes, but takes no traffic: it is starting or stopping, or \
            was drained until a moment ago";
        let fix = "if this lasts, run `causeway check` on its host";
        return (Reason::UnreachableGateway, warning(name, seen, cause, fix));
    }
    if path.ports_alive == 0 {
        let fix =
            format!("allow UDP to and from {}, for every source port of this host", path.addr);
        let cause = "it sends status reports but does not respond to probes: a firewall blocks \
            them, or its forwarder is hung";
        return (Reason::UnreachableGateway, failed(name, seen, cause, fix));
    }
    if path.over_tcp {
        return (Reason::UdpBlocked, super::tcp_fallback::gateway_warning(name, seen, path));
    }
    if path.ports_alive < path.ports {
        return (Reason::PacketLoss, warning(name, seen, PARTIAL_PORTS_CAUSE, PARTIAL_PORTS_FIX));
    }
    (Reason::DeadGateway, ok(name, seen))
}

/// The suggested fix if `node` is permanently lost.
fn permanent_loss_fix(node: NodeId, recover: Option<&str>) -> String {
    match recover {
        None => format!("run `causeway gateways remove {node}` if it is permanently lost"),
        Some(recover) => format!(
            "if it and a majority of the voters are permanently lost, stop all gateways and run \
             `{recover}` on this gateway's host"
        ),
    }
}

/// Reports a gateway that sends nothing. A killed process and a hung one look the same from here.
fn dead(
    name: String,
    seen: String,
    path: Option<&PathStatus>,
    permanent_loss_fix: &str,
) -> CheckResult {
    let address = if path.is_some() { "" } else { ", or its address is unreachable from here" };
    let cause = format!(
        "it was killed, is hung (SIGSTOP, a stuck disk), or the network to it is down{address}; \
         this gateway cannot tell whether its process is running"
    );
    let fix = format!(
        "on its host, run `systemctl status causeway-gateway`, `journalctl -u causeway-gateway` \
         and `causeway check --data-dir DIR`; if it is running, allow UDP between the two \
         gateways; {permanent_loss_fix}"
    );
    failed(name, seen, cause, fix)
}

/// Reports a gateway whose forwarder responds to probes but whose control plane sends no status.
fn control_plane_down(name: String, seen: String, role: GatewayRole) -> CheckResult {
    let cause = "its forwarder is running, but there is no control connection: it is starting or \
        stopping, its control plane is hung (a stuck disk, a starved CPU), or one gateway rejects \
        the other's certificate or clock";
    let part = match role {
        GatewayRole::Gateway => "; it may delay registry changes",
        GatewayRole::Forwarder => "",
    };
    let fix = "see `journalctl -u causeway-gateway` on both hosts; if it is hung, restart it";
    failed(name, seen, format!("{cause}{part}"), fix)
}

fn no_usable_address(name: String, facts: &GatewayFacts) -> CheckResult {
    let addrs: Vec<String> = facts.cluster_addrs.iter().map(ToString::to_string).collect();
    let seen = if addrs.is_empty() {
        "no address".to_owned()
    } else {
        format!("no usable address in {}", addrs.join(", "))
    };
    let cause = "it advertises no address to its own cluster, or a name that does not resolve here";
    let fix =
        "start it with --advertise cluster=HOST:PORT, using an address that is reachable from here";
    failed(name, seen, cause, fix)
}

/// Warns about a gateway that has been drained for too long. `since` is in Unix seconds, or `None`
/// if the entry has left the audit log, which keeps 1,000 changes.
pub(super) fn drained(node: NodeId, since: Option<u64>, now: u64) -> Option<CheckResult> {
    let age = since.map(|since| now.saturating_sub(since));
    if age.is_some_and(|age| age <= MAX_DRAINED_SECS) {
        return None;
    }
    let seen = age.map_or_else(
        || "out of service since before the oldest audit entry".to_owned(),
        |age| format!("out of service for {}", format_rough_duration(Duration::from_secs(age))),
    );
    let cause = "it was drained but never undrained or removed: it adds no fault tolerance";
    let fix = format!(
        "run `causeway gateways undrain {node}` to return it to service, or `causeway gateways \
         remove {node}` to remove it"
    );
    Some(warning(format!("drained gateway {node}"), seen, cause, fix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health_checks::link_paths::tests::path;
    use causeway_model::Locality;

    fn sibling(
        facts: &GatewayFacts,
        path: Option<&PathStatus>,
        status: &LastSiblingStatus<'_>,
        mode: SiblingMode,
    ) -> CheckResult {
        super::sibling(facts, path, status, mode).1
    }

    fn facts() -> GatewayFacts {
        GatewayFacts {
            node: NodeId(2),
            role: GatewayRole::Gateway,
            locality: Locality { region: "r".into(), zone: "z".into() },
            cluster_addrs: vec!["gw.example.org:7443".parse().unwrap()],
            link_addrs: Vec::new(),
        }
    }

    fn status(ago_ms: Option<u64>) -> LastSiblingStatus<'static> {
        LastSiblingStatus {
            last: ago_ms.map(|ago| (Duration::from_millis(ago), Revision(40))),
            uptime: Duration::from_secs(300),
            newest: Revision(47),
            recover: None,
        }
    }

    #[test]
    fn a_reporting_sibling_is_checked_by_its_ports() {
        let reporting = status(Some(300));
        assert_eq!(
            sibling(&facts(), None, &reporting, SiblingMode::Active).state,
            CheckState::Failed
        );
        let no_probes = sibling(&facts(), Some(&path(2, 0)), &reporting, SiblingMode::Active);
        assert!(
            no_probes.state == CheckState::Failed
                && no_probes.cause.unwrap().starts_with("it sends status reports but")
        );
        assert_eq!(
            sibling(&facts(), Some(&path(2, 1)), &reporting, SiblingMode::Active).state,
            CheckState::Warning
        );
        let healthy = sibling(&facts(), Some(&path(2, 2)), &reporting, SiblingMode::Active);
        assert_eq!(
            (healthy.state.as_str(), healthy.name.as_str()),
            ("ok", "gateway 0000000000000002")
        );
        assert_eq!(healthy.seen, "at 192.0.2.1:7443 responds on 2 of 2 ports, 80.2 ms");
    }

    #[test]
    fn a_sibling_that_declines_traffic_is_not_taken_for_blocked() {
        let path = PathStatus { ports_draining: 2, ..path(2, 0) };
        let check = sibling(&facts(), Some(&path), &status(Some(300)), SiblingMode::Active);
        assert_eq!(check.state, CheckState::Warning);
        assert!(check.cause.unwrap().starts_with("it responds to probes"));
    }

    #[test]
    fn a_dead_gateway_is_reported_with_likely_causes() {
        let dead = sibling(&facts(), Some(&path(2, 0)), &status(Some(12_000)), SiblingMode::Active);
        assert_eq!(dead.state, CheckState::Failed);
        assert!(
            dead.seen.starts_with(
                "no status report from gateway 0000000000000002 for 12 s; it last reported \
                 revision 40, 7 behind this gateway; "
            ),
            "{}",
            dead.seen
        );
        assert!(
            dead.cause
                .unwrap()
                .starts_with("it was killed, is hung (SIGSTOP, a stuck disk), or the network")
        );
        assert!(dead.fix.unwrap().contains("causeway gateways remove 0000000000000002"));
        let recover = "causeway gateways recover --data-dir /data --yes";
        let permanent_loss_fix =
            LastSiblingStatus { recover: Some(recover), ..status(Some(12_000)) };
        let fix = sibling(&facts(), None, &permanent_loss_fix, SiblingMode::Active).fix.unwrap();
        assert!(fix.contains(&format!("`{recover}`")) && !fix.contains("gateways remove"), "{fix}");
        let never = sibling(&facts(), None, &status(None), SiblingMode::Active);
        assert!(never.seen.contains("for 5 minutes; it has not reported"), "{}", never.seen);
        let early = LastSiblingStatus { uptime: Duration::from_secs(1), ..status(None) };
        assert_eq!(
            sibling(&facts(), Some(&path(2, 2)), &early, SiblingMode::Active).state,
            CheckState::Ok,
            "it has not had its time yet"
        );
    }

    #[test]
    fn a_gateway_that_only_responds_to_probes_is_not_dead() {
        let control_plane_down =
            sibling(&facts(), Some(&path(2, 2)), &status(Some(9_000)), SiblingMode::Active);
        assert!(
            control_plane_down.state == CheckState::Failed
                && control_plane_down.cause.unwrap().starts_with("its forwarder is running, but")
        );
    }

    #[test]
    fn a_drained_gateway_is_ok() {
        for (liveness, message) in
            [(Some(300), "it is running"), (Some(60_000), "it is unresponsive")]
        {
            let check =
                sibling(&facts(), Some(&path(2, 0)), &status(liveness), SiblingMode::Drained);
            assert!(check.state == CheckState::Ok && check.seen.ends_with(message), "{check:?}");
        }
    }

    #[test]
    fn a_gateway_drained_for_too_long_is_reported() {
        assert!(drained(NodeId(2), Some(10_000), 13_600).is_none());
        let check = drained(NodeId(2), Some(10_000), 20_000).unwrap();
        assert_eq!(
            (check.state.as_str(), check.seen.as_str()),
            ("warning", "out of service for 2 hours")
        );
        assert!(drained(NodeId(2), None, 20_000).is_some());
    }
}
