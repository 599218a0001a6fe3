//! The links to other clusters, and the paths that they and gateways are reached by.

use super::{failed, format_rough_duration, ok, pluralize, warning};
use crate::admin::api::CheckResult;
use causeway_catalog::StalePolicy;
use causeway_federation::path_health::{GatewayId, PairConnectivity};
use causeway_forwarder::PathStatus;
use causeway_model::{ClusterId, ClusterName};
use std::time::Duration;

pub(super) const PARTIAL_PORTS_CAUSE: &str = "some of this gateway's source ports get no answer: a firewall or load balancer in between \
                                     lets only some through, or packets are lost";
pub(super) const PARTIAL_PORTS_FIX: &str = "let UDP through from every source port of this host";

/// A link as it is seen from here.
pub(super) struct LinkObservation<'a> {
    pub(super) cluster: &'a ClusterName,
    /// `up`, `stale`, `down`, `one-way` or `paused`.
    pub(super) state: &'a str,
    /// For how long the peer has been silent.
    pub(super) stale_for: Option<Duration>,
    /// What becomes of its services meanwhile.
    pub(super) policy: StalePolicy,
    /// How many there are.
    pub(super) services: usize,
    /// Whether it is paused: here, and by the peer.
    pub(super) paused: (bool, bool),
    pub(super) paths: &'a [&'a PathStatus],
    /// To how many of its gateways a control connection stands.
    pub(super) sessions: usize,
    /// Pairs of gateways: one of this cluster, one of the peer, and whether they reach each other.
    pub(super) pairs: &'a [(GatewayId, GatewayId, PairConnectivity)],
    /// The clusters that its traffic passes through; empty while it is reached directly, or not at all.
    pub(super) via: &'a [String],
}

impl LinkObservation<'_> {
    fn describe(&self) -> String {
        let paths: Vec<String> =
            self.paths.iter().map(|path| format!("{} {}", path.node, describe_path(path))).collect();
        let stale_for = self
            .stale_for
            .map(|stale_for| {
                format!(
                    ", silent for {}: {}",
                    format_rough_duration(stale_for),
                    self.describe_staleness(stale_for)
                )
            })
            .unwrap_or_default();
        let via = match self.via {
            [] => String::new(),
            through => format!(" via {}, none of its gateways answers directly", through.join(", ")),
        };
        let sessions = pluralize(self.sessions, "control connection");
        format!("{}{via}{stale_for}, {sessions}; {}", self.state, paths.join("; "))
    }

    /// What its silence means for its services.
    fn describe_staleness(&self, stale_for: Duration) -> String {
        let services = pluralize(self.services, "service");
        let (are, have) = if self.services == 1 { ("is", "has") } else { ("are", "have") };
        match self.policy {
            StalePolicy::ServeLast => {
                format!("its {services} {are} used when nobody else offers them")
            }
            StalePolicy::Fence => format!("its {services} {have} not been used since (fence)"),
            StalePolicy::EjectAfter { seconds } => {
                let eject = Duration::from_secs(seconds.into());
                match eject.checked_sub(stale_for) {
                    Some(left) => format!(
                        "its {services} {are} used when nobody else offers them, and not at all in {}",
                        format_rough_duration(left)
                    ),
                    None => format!(
                        "its {services} {have} not been used for {} (eject after {})",
                        format_rough_duration(stale_for - eject),
                        format_rough_duration(eject)
                    ),
                }
            }
        }
    }

    /// The directions in which nothing arrives though the other way it does.
    fn lost_directions(&self) -> Vec<(GatewayId, GatewayId)> {
        let lost = self.pairs.iter().filter_map(|(_, _, verdict)| match *verdict {
            PairConnectivity::OneWay { from, to } => Some((from, to)),
            _ => None,
        });
        lost.collect()
    }

    /// A gateway with its cluster's name, as far as that is not this one.
    fn gateway_label(&self, gateway: GatewayId, own: ClusterId) -> String {
        let place = if gateway.cluster == own { "here" } else { self.cluster.as_str() };
        format!("gateway {} ({place})", gateway.node)
    }
}

/// The link with a peer; `own` is this cluster.
pub(super) fn link(observed: &LinkObservation<'_>, own: ClusterId) -> CheckResult {
    let (cluster, name) = (observed.cluster, format!("link {}", observed.cluster));
    let description = observed.describe();
    if observed.paused != (false, false) {
        return paused(name, description, observed);
    }
    if let Some(check) = one_way(&name, &description, observed, own) {
        return check;
    }
    if observed.state == "one-way" {
        return one_way_elsewhere(name, description, cluster);
    }
    if observed.state == "up" && !observed.via.is_empty() {
        return ok(name, description);
    }
    if observed.state == "down" || observed.paths.iter().all(|path| path.ports_alive == 0) {
        return unreachable_link(name, description, observed);
    }
    if observed.sessions == 0 || observed.state != "up" {
        let cause = format!(
            "packets pass, but no control connection to {cluster} speaks: its gateways hang, refuse ours, or were cut off a moment ago"
        );
        let fix = format!(
            "see the logs of both sides for why it is closed; clocks and certificates of {cluster} are checked there"
        );
        return warning(name, description, cause, fix);
    }
    if let Some(dead) = observed.paths.iter().find(|path| path.ports_alive == 0 && path.ports_draining == 0) {
        let cause = format!(
            "gateway {} at {} does not answer: it is stopped, or UDP to it is blocked; the others carry its \
             traffic",
            dead.node, dead.addr
        );
        let fix = "if nobody stopped it on purpose, start it, or let UDP to it through; a gateway that was \
         removed vanishes by itself";
        return warning(name, description, cause, fix);
    }
    if observed.paths.iter().any(|path| path.ports_alive + path.ports_draining < path.ports) {
        return warning(name, description, PARTIAL_PORTS_CAUSE, PARTIAL_PORTS_FIX);
    }
    ok(name, description)
}

fn paused(name: String, description: String, observed: &LinkObservation<'_>) -> CheckResult {
    let cluster = observed.cluster;
    let (who, fix) = match observed.paused {
        (true, true) => (
            format!("here and by {cluster}"),
            format!("`causeway link resume {cluster}` here, and `causeway link resume` there"),
        ),
        (true, false) => {
            ("here".to_owned(), format!("`causeway link resume {cluster}` when it is to work again"))
        }
        _ => {
            (format!("by {cluster}"), format!("ask who runs {cluster}: `causeway link resume` there ends it"))
        }
    };
    warning(name, description, format!("the link was paused {who}: no services are shared over it"), fix)
}

/// Loss in one direction between other gateways than this one, of which it knows by hearsay.
fn one_way_elsewhere(name: String, description: String, cluster: &ClusterName) -> CheckResult {
    let cause = format!(
        "one-way loss: other gateways of this cluster and those of {cluster} hear each other in one direction only, and none in both"
    );
    let fix = format!(
        "`causeway check` at the other gateways names the direction, `causeway link list` the pairs; let UDP with {cluster} through both ways"
    );
    failed(name, description, cause, fix)
}

/// Loss in one direction, if a pair of this gateway has it.
fn one_way(
    name: &str,
    description: &str,
    observed: &LinkObservation<'_>,
    own: ClusterId,
) -> Option<CheckResult> {
    let lost = observed.lost_directions();
    let &(from, to) = lost.first()?;
    let (from, to) = (observed.gateway_label(from, own), observed.gateway_label(to, own));
    let more = if lost.len() > 1 {
        format!(", and so in {}", pluralize(lost.len() - 1, "more direction"))
    } else {
        String::new()
    };
    let cause = format!(
        "one-way loss: what {from} sends does not arrive at {to}, the other way it does{more}: a firewall, a route or a cable that lets \
         only one direction through"
    );
    let fix = format!(
        "let UDP from {from} to {to} through: compare the firewall rules and the routes of that direction; `tcpdump udp` at both ends \
         shows where it ends"
    );
    // what works in both directions carries the traffic
    let some_work = observed.pairs.iter().any(|(_, _, verdict)| *verdict == PairConnectivity::Up);
    let make = if some_work { warning } else { failed };
    Some(make(name.to_owned(), description.to_owned(), cause, fix))
}

fn unreachable_link(name: String, description: String, observed: &LinkObservation<'_>) -> CheckResult {
    let cluster = observed.cluster;
    let fix = format!(
        "let UDP through between the gateways in both directions, and see `causeway link list` in {cluster}"
    );
    let cause = if observed.sessions > 0 {
        format!(
            "no probe to {cluster} is answered, though {} to it: it was cut off a moment ago, or one \
             direction is lost",
            match observed.sessions {
                1 => "1 control connection stands".to_owned(),
                more => format!("{more} control connections stand"),
            }
        )
    } else {
        format!(
            "no gateway of {cluster} answers: they are stopped, a firewall is in between, or {cluster} removed the link"
        )
    };
    failed(name, description, cause, fix)
}

pub(super) fn describe_path(path: &PathStatus) -> String {
    if path.ports_alive == 0 && path.ports_draining > 0 {
        return format!("at {} answers that it is out of use", path.addr);
    }
    let rtt = path.srtt_us.map(|us| format!(", {}.{} ms", us / 1000, us % 1000 / 100)).unwrap_or_default();
    format!("at {} answers {} of {} ports{rtt}", path.addr, path.ports_alive, path.ports)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use causeway_model::NodeId;

    pub(in crate::admin::check) fn path(node: u64, ports_alive: usize) -> PathStatus {
        let srtt_us = (ports_alive > 0).then_some(80_250);
        PathStatus {
            cluster: None,
            node: NodeId(node),
            addr: "192.0.2.1:7443".parse().unwrap(),
            ports_alive,
            ports_draining: 0,
            ports: 2,
            srtt_us,
        }
    }

    fn own() -> ClusterId {
        ClusterId::new(1).unwrap()
    }

    fn gateway(cluster: u32, node: u64) -> GatewayId {
        GatewayId { cluster: ClusterId::new(cluster).unwrap(), node: NodeId(node) }
    }

    /// A link that works, changed by `change`.
    fn judge(alive: [usize; 2], change: impl FnOnce(&mut LinkObservation<'_>)) -> CheckResult {
        judge_pairs(alive, &[], change)
    }

    fn judge_pairs(
        alive: [usize; 2],
        pairs: &[(GatewayId, GatewayId, PairConnectivity)],
        change: impl FnOnce(&mut LinkObservation<'_>),
    ) -> CheckResult {
        let cluster: ClusterName = "phx".parse().unwrap();
        let paths = [path(1, alive[0]), path(2, alive[1])];
        let paths = paths.each_ref();
        let mut observed = LinkObservation {
            cluster: &cluster,
            state: "up",
            stale_for: None,
            policy: StalePolicy::ServeLast,
            services: 3,
            paused: (false, false),
            paths: &paths,
            sessions: 2,
            pairs,
            via: &[],
        };
        change(&mut observed);
        link(&observed, own())
    }

    #[test]
    fn a_link_is_judged_by_state_paths_and_sessions() {
        let state = |alive, state: &'static str, sessions| {
            judge(alive, |observed| (observed.state, observed.sessions) = (state, sessions)).state
        };
        assert_eq!(state([2, 2], "up", 2), "ok");
        assert_eq!(state([2, 1], "up", 2), "warning");
        assert_eq!(state([2, 0], "up", 1), "warning");
        assert_eq!(state([2, 2], "up", 0), "warning");
        assert_eq!(state([2, 2], "stale", 1), "warning");
        assert_eq!(state([0, 0], "up", 0), "failed");
        assert_eq!(state([0, 0], "down", 0), "failed");
        let half = judge([0, 0], |_| {});
        assert!(half.state == "failed" && half.cause.unwrap().contains("or one direction is lost"));
    }

    #[test]
    fn the_silence_of_a_link_is_told_with_what_becomes_of_its_services() {
        let seen = |seconds, policy| {
            let check = judge([2, 2], |seen| {
                (seen.state, seen.sessions) = ("stale", 0);
                (seen.stale_for, seen.policy) = (Some(Duration::from_secs(seconds)), policy);
            });
            assert_eq!(check.state, "warning");
            check.seen
        };
        let starts = |seen: String, words: &str| assert!(seen.starts_with(words), "{seen}");
        starts(
            seen(300, StalePolicy::ServeLast),
            "stale, silent for 5 minutes: its 3 services are used when nobody else offers them, 0 control connections; ",
        );
        let eject = StalePolicy::EjectAfter { seconds: 30 };
        starts(
            seen(12, eject),
            "stale, silent for 12 s: its 3 services are used when nobody else offers them, and not at all in 18 s, 0",
        );
        starts(
            seen(45, eject),
            "stale, silent for 45 s: its 3 services have not been used for 15 s (eject after 30 s), 0 control",
        );
        starts(
            seen(4, StalePolicy::Fence),
            "stale, silent for 4 s: its 3 services have not been used since (fence), 0",
        );
    }

    #[test]
    fn a_gateway_that_says_that_it_is_out_of_use_is_no_finding() {
        let judge = |other| {
            let paths: &'static [PathStatus] = vec![path(1, 2), other].leak();
            let paths: &'static [&PathStatus] = paths.iter().collect::<Vec<_>>().leak();
            judge([2, 2], |observed| observed.paths = paths)
        };
        let check = judge(PathStatus { ports_draining: 2, ..path(2, 0) });
        assert!(check.state == "ok" && check.seen.contains("answers that it is out of use"), "{check:?}");
        assert_eq!(judge(PathStatus { ports_draining: 1, ..path(2, 0) }).state, "warning");
        assert!(judge(path(2, 0)).cause.unwrap().contains("does not answer"));
    }

    #[test]
    fn a_paused_link_says_who_paused_it() {
        for (paused, cause, fix) in [
            ((true, false), "paused here", "`causeway link resume phx`"),
            ((false, true), "paused by phx", "ask who runs phx"),
            ((true, true), "paused here and by phx", "`causeway link resume phx` here, and"),
        ] {
            let check = judge([2, 2], |observed| (observed.state, observed.paused) = ("paused", paused));
            assert_eq!(check.state, "warning");
            assert!(check.cause.as_ref().unwrap().contains(cause), "{check:?}");
            assert!(check.fix.as_ref().unwrap().starts_with(fix), "{check:?}");
        }
    }

    #[test]
    fn a_link_through_other_clusters_is_fine_while_it_works() {
        let via: &'static [String] = vec!["lhr".to_owned()].leak();
        let check = judge([0, 0], |observed| observed.via = via);
        assert_eq!(check.state, "ok");
        assert!(
            check.seen.starts_with("up via lhr, none of its gateways answers directly, 2 control"),
            "{check:?}"
        );
        let check =
            judge([0, 0], |observed| (observed.via, observed.state, observed.sessions) = (via, "down", 0));
        assert_eq!(check.state, "failed");
    }

    #[test]
    fn one_way_loss_names_its_direction() {
        let (ours, theirs) = (gateway(1, 7), gateway(2, 1));
        let lost = PairConnectivity::OneWay { from: theirs, to: ours };
        let all = [(ours, theirs, lost)];
        let check = judge_pairs([0, 0], &all, |_| {});
        assert_eq!(check.state, "failed");
        assert!(
            check.cause.as_ref().unwrap().starts_with(
                "one-way loss: what gateway 0000000000000001 (phx) sends does not arrive at gateway 0000000000000007 (here), the other \
                 way it does: "
            ),
            "{check:?}"
        );
        assert!(
            check.fix.unwrap().starts_with(
                "let UDP from gateway 0000000000000001 (phx) to gateway 0000000000000007 (here)"
            )
        );
        let some = [
            (ours, theirs, PairConnectivity::OneWay { from: ours, to: theirs }),
            (ours, gateway(2, 2), PairConnectivity::Up),
        ];
        let check = judge_pairs([2, 0], &some, |_| {});
        assert!(
            check.state == "warning"
                && check.cause.unwrap().contains("what gateway 0000000000000007 (here) sends")
        );
        let hearsay = judge([0, 0], |observed| observed.state = "one-way");
        assert!(
            hearsay.state == "failed" && hearsay.cause.unwrap().starts_with("one-way loss: other gateways")
        );
        let none = [(ours, theirs, PairConnectivity::Up), (ours, gateway(2, 2), PairConnectivity::Silent)];
        assert_eq!(judge_pairs([2, 2], &none, |_| {}).state, "ok");
    }
}
