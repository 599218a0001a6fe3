//! The other gateways of this cluster: whether they live, and whether they are in use.

use super::link_paths::{PARTIAL_PORTS_CAUSE, PARTIAL_PORTS_FIX, describe_path};
use super::{failed, format_rough_duration, ok, warning};
use crate::admin::api::CheckResult;
use causeway_forwarder::PathStatus;
use causeway_model::{GatewayFacts, GatewayRole, NodeId, Revision};
use std::time::Duration;

/// A gateway that said nothing for this long, though it says how it is doing twice a second, is not alive.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a gateway may be out of use before somebody seems to have forgotten it, in seconds.
const MAX_DRAINED_SECS: u64 = 3600;

/// What was heard of a gateway.
pub(super) struct LastSiblingStatus<'a> {
    /// How long ago it said something, and at which revision it was then; nothing if it never did.
    pub(super) last: Option<(Duration, Revision)>,
    /// For how long this gateway has been listening.
    pub(super) uptime: Duration,
    /// The newest revision here.
    pub(super) newest: Revision,
    /// The command that starts the cluster again without a majority of its voters, if it has none: no gateway
    /// can be removed then.
    pub(super) recover: Option<&'a str>,
}

/// Whether a gateway is meant to work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SiblingMode {
    /// It is.
    Active,
    /// An operator took it out of use.
    Drained,
}

impl LastSiblingStatus<'_> {
    /// Since when it is silent, if it is.
    fn unresponsive_for(&self) -> Option<(Duration, String)> {
        match self.last {
            Some((ago, _)) if ago < STATUS_TIMEOUT => None,
            Some((ago, revision)) => {
                let behind = self.newest.0.saturating_sub(revision.0);
                Some((ago, format!("it was at revision {revision} then, {behind} behind the newest here")))
            }
            None if self.uptime < STATUS_TIMEOUT => None,
            None => Some((self.uptime, "it was never heard since this gateway started".to_owned())),
        }
    }
}

/// Another gateway, by the path to it and by what it says.
pub(super) fn sibling(
    facts: &GatewayFacts,
    path: Option<&PathStatus>,
    status: &LastSiblingStatus<'_>,
    mode: SiblingMode,
) -> CheckResult {
    let (node, name) = (facts.node, format!("gateway {}", facts.node));
    if mode == SiblingMode::Drained {
        // it answers no probes, so that nobody sends through it, and may be stopped for maintenance
        let liveness = if status.unresponsive_for().is_some() { "it is silent" } else { "it is running" };
        return ok(name, format!("drained: out of use on purpose; {liveness}"));
    }
    let answers = path.is_some_and(|path| path.ports_alive > 0);
    if let Some((silent, last)) = status.unresponsive_for() {
        let reach = path.map_or_else(|| "no usable address".to_owned(), describe_path);
        let seen =
            format!("no word from gateway {node} for {}; {last}; {reach}", format_rough_duration(silent));
        if answers {
            return control_plane_down(name, seen, facts.role);
        }
        return dead(name, seen, path.is_some(), &permanent_loss_fix(node, status.recover));
    }
    let Some(path) = path else { return no_usable_address(name, facts) };
    let seen = describe_path(path);
    if path.ports_alive == 0 {
        let fix = format!(
            "let UDP to {} through in both directions, from every source port of this host",
            path.addr
        );
        let cause = "it speaks, but does not answer probes: a firewall in between, or its forwarder hangs";
        return failed(name, seen, cause, fix);
    }
    if path.ports_alive < path.ports {
        return warning(name, seen, PARTIAL_PORTS_CAUSE, PARTIAL_PORTS_FIX);
    }
    ok(name, seen)
}

/// What to do about `node` when it is lost for good.
fn permanent_loss_fix(node: NodeId, recover: Option<&str>) -> String {
    match recover {
        None => format!("`causeway gateways remove {node}` if it is lost for good"),
        Some(recover) => format!(
            "if it and a majority of the voters are lost for good, stop all gateways and run `{recover}` on \
             the host of this one"
        ),
    }
}

/// Nothing comes from it. A process that was killed and one that stands still look the same from here.
fn dead(name: String, seen: String, known: bool, permanent_loss_fix: &str) -> CheckResult {
    let address = if known { "" } else { ", or its address is not reached from here" };
    let cause = format!(
        "it was killed, hangs (SIGSTOP, a stuck disk), or the network between us is cut{address}; its process being alive is unknown here"
    );
    let fix = format!(
        "on its host: `systemctl status causeway-gateway`, `journalctl -u causeway-gateway` and `causeway check --data-dir DIR`; if it runs, \
         let UDP between the two through; {permanent_loss_fix}"
    );
    failed(name, seen, cause, fix)
}

/// It answers probes, which its forwarder does, but says nothing, which the rest of it would.
fn control_plane_down(name: String, seen: String, role: GatewayRole) -> CheckResult {
    let cause = "its forwarder runs, but the connection between the two does not stand: it starts or stops, its control plane hangs (a \
                 stuck disk, a starved CPU), or one of the two refuses the other's certificate or clock";
    let part = match role {
        GatewayRole::Gateway => "; it may hold up changes of the registry",
        GatewayRole::Forwarder => "",
    };
    let fix = "see `journalctl -u causeway-gateway` on both hosts; if it hangs, restart it";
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
    let fix = "start it with --advertise cluster=HOST:PORT, with an address that is reached from here";
    failed(name, seen, cause, fix)
}

/// A gateway that is taken out of use, `since` unix time; that is not known when the audit has forgotten it, which takes a
/// thousand changes. Nothing while it is not worth a word.
pub(super) fn drained(node: NodeId, since: Option<u64>, now: u64) -> Option<CheckResult> {
    let age = since.map(|since| now.saturating_sub(since));
    if age.is_some_and(|age| age <= MAX_DRAINED_SECS) {
        return None;
    }
    let seen = age.map_or_else(
        || "out of use for longer than the audit goes back".to_owned(),
        |age| format!("out of use for {}", format_rough_duration(Duration::from_secs(age))),
    );
    let cause = "it was drained, and neither taken into use again nor removed: it adds nothing to what the cluster survives";
    let fix = format!(
        "`causeway gateways undrain {node}` when it is to work again, `causeway gateways remove {node}` when not"
    );
    Some(warning(format!("drained gateway {node}"), seen, cause, fix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::check::link_paths::tests::path;
    use causeway_model::Locality;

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
    fn a_sibling_that_speaks_is_judged_by_its_ports() {
        let speaks = status(Some(300));
        assert_eq!(sibling(&facts(), None, &speaks, SiblingMode::Active).state, "failed");
        let deaf = sibling(&facts(), Some(&path(2, 0)), &speaks, SiblingMode::Active);
        assert!(deaf.state == "failed" && deaf.cause.unwrap().starts_with("it speaks, but"));
        assert_eq!(sibling(&facts(), Some(&path(2, 1)), &speaks, SiblingMode::Active).state, "warning");
        let fine = sibling(&facts(), Some(&path(2, 2)), &speaks, SiblingMode::Active);
        assert_eq!((fine.state.as_str(), fine.name.as_str()), ("ok", "gateway 0000000000000002"));
        assert_eq!(fine.seen, "at 192.0.2.1:7443 answers 2 of 2 ports, 80.2 ms");
    }

    #[test]
    fn a_dead_gateway_is_told_with_what_may_be_the_cause() {
        let dead = sibling(&facts(), Some(&path(2, 0)), &status(Some(12_000)), SiblingMode::Active);
        assert_eq!(dead.state, "failed");
        assert!(
            dead.seen.starts_with(
                "no word from gateway 0000000000000002 for 12 s; it was at revision 40 then, 7 behind the newest here; "
            ),
            "{}",
            dead.seen
        );
        assert!(
            dead.cause.unwrap().starts_with("it was killed, hangs (SIGSTOP, a stuck disk), or the network")
        );
        assert!(dead.fix.unwrap().contains("causeway gateways remove 0000000000000002"));
        let recover = "causeway gateways recover --data-dir /data --yes";
        let permanent_loss_fix = LastSiblingStatus { recover: Some(recover), ..status(Some(12_000)) };
        let fix = sibling(&facts(), None, &permanent_loss_fix, SiblingMode::Active).fix.unwrap();
        assert!(fix.contains(&format!("`{recover}`")) && !fix.contains("gateways remove"), "{fix}");
        let never = sibling(&facts(), None, &status(None), SiblingMode::Active);
        assert!(never.seen.contains("for 5 minutes; it was never heard"), "{}", never.seen);
        let early = LastSiblingStatus { uptime: Duration::from_secs(1), ..status(None) };
        assert_eq!(
            sibling(&facts(), Some(&path(2, 2)), &early, SiblingMode::Active).state,
            "ok",
            "it has not had its time yet"
        );
    }

    #[test]
    fn a_gateway_that_answers_probes_and_says_nothing_is_no_dead_one() {
        let control_plane_down =
            sibling(&facts(), Some(&path(2, 2)), &status(Some(9_000)), SiblingMode::Active);
        assert!(
            control_plane_down.state == "failed"
                && control_plane_down.cause.unwrap().starts_with("its forwarder runs, but")
        );
    }

    #[test]
    fn a_gateway_that_is_drained_on_purpose_is_no_finding() {
        for (liveness, said) in [(Some(300), "it is running"), (Some(60_000), "it is silent")] {
            let check = sibling(&facts(), Some(&path(2, 0)), &status(liveness), SiblingMode::Drained);
            assert!(check.state == "ok" && check.seen.ends_with(said), "{check:?}");
        }
    }

    #[test]
    fn a_gateway_that_was_drained_and_forgotten_is_told_of() {
        assert!(drained(NodeId(2), Some(10_000), 13_600).is_none());
        let check = drained(NodeId(2), Some(10_000), 20_000).unwrap();
        assert_eq!((check.state.as_str(), check.seen.as_str()), ("warning", "out of use for 2 hours"));
        assert!(drained(NodeId(2), None, 20_000).is_some());
    }
}
