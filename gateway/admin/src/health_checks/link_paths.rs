//! Checks links to other clusters and the paths to their gateways.

use super::{MAX_LISTED, Reason, dial_advice, member_advice, tcp_fallback};
use causeway_api::check::{failed, ok, warning};
use causeway_api::text::{format_rough_duration, join_limited, pluralize};
use causeway_api::{CheckResult, CheckState, LinkState};
use causeway_catalog::FederationRecord;
use causeway_forwarder::PathStatus;
use causeway_gateway_state::link_health::LinkDialFailure;
use causeway_links::path_health::{GatewayId, PairConnectivity};
use causeway_model::{ClusterId, ClusterName, NodeId, StalePolicy};
use std::time::Duration;

pub(super) const PARTIAL_PORTS_CAUSE: &str = "some of this gateway's source ports get no response: \
    a firewall or load balancer on the path blocks them, or packets are lost";
pub(super) const PARTIAL_PORTS_FIX: &str = "allow UDP from every source port of this host";
/// A gateway that can reach this one sends a probe or another packet within this time.
pub(super) const HEARD_WITHIN: Duration = Duration::from_millis(1500);
/// Loss is reported from here on. The few probes of a quiet link cannot measure much less.
pub(super) const HEAVY_LOSS_PERCENT: u8 = 10;

/// The state of a link as observed by this gateway.
pub(super) struct LinkObservation<'a> {
    pub(super) cluster: &'a ClusterName,
    /// The federation, if it made the link.
    pub(super) federation: Option<&'a FederationRecord>,
    /// Whether this cluster was restored recently.
    pub(super) is_restored: bool,
    pub(super) state: LinkState,
    /// How long the peer has been unresponsive.
    pub(super) stale_for: Option<Duration>,
    /// How its services are treated while the link is stale.
    pub(super) policy: StalePolicy,
    /// Number of imported services.
    pub(super) services: usize,
    /// Whether the link is paused locally, and whether by the peer.
    pub(super) paused: (bool, bool),
    pub(super) paths: &'a [&'a PathStatus],
    /// Whether the link is up, and this gateway is behind a load balancer.
    pub(super) is_load_balanced: bool,
    /// Whether the tunnels were opened although UDP works.
    pub(super) is_tcp_optional: bool,
    /// Whether path selection has found a fault, which is reported separately.
    pub(super) is_degraded: bool,
    /// Number of peer gateways with an open control connection.
    pub(super) sessions: usize,
    /// Status of the path from this gateway to each gateway of the peer.
    pub(super) pairs: &'a [PairConnectivity],
    /// Transit clusters on the path. Empty if the peer is reached directly or is unreachable.
    pub(super) via: &'a [String],
    /// The peer's gateways from which packets arrived within [`HEARD_WITHIN`].
    pub(super) heard: &'a [NodeId],
    /// The peer's gateways with heavy, recurring loss, and that loss in percent.
    pub(super) lossy: &'a [(NodeId, u8)],
    /// Whether a live sibling has a path to the peer, and so can forward this gateway's packets.
    pub(super) sibling_reaches: bool,
    /// Whether a sibling exchanges heartbeats with the peer.
    pub(super) sibling_connected: bool,
    pub(super) dial_failure: Option<&'a LinkDialFailure>,
}

impl LinkObservation<'_> {
    fn describe(&self) -> String {
        let paths: Vec<String> = self
            .paths
            .iter()
            .map(|path| format!("{} {}", path.node, describe_path(path)))
            .collect();
        let stale_for = self
            .stale_for
            .map(|stale_for| {
                format!(
                    ", unresponsive for {}: {}",
                    format_rough_duration(stale_for),
                    self.describe_staleness(stale_for)
                )
            })
            .unwrap_or_default();
        let via = match self.via {
            [] => String::new(),
            through => {
                format!(" via {}, none of its gateways responds directly", through.join(", "))
            }
        };
        let sessions = pluralize(self.sessions, "control connection");
        format!("{}{via}{stale_for}, {sessions}; {}", self.state, paths.join("; "))
    }

    /// Describes the effect of the stale link on the peer's services.
    fn describe_staleness(&self, stale_for: Duration) -> String {
        let services = pluralize(self.services, "service");
        let (are, have) = if self.services == 1 { ("is", "has") } else { ("are", "have") };
        match self.policy {
            StalePolicy::ServeLast => {
                format!("its {services} {are} used only if no other cluster offers them")
            }
            StalePolicy::Fence => format!("its {services} {have} not been used since (fence)"),
            StalePolicy::EjectAfter { seconds } => {
                let eject = Duration::from_secs(seconds.into());
                match eject.checked_sub(stale_for) {
                    Some(left) => format!(
                        "its {services} {are} used only if no other cluster offers them, and will \
                         be ejected in {}",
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

    /// The first path whose gateway neither responds nor drains.
    pub(super) fn dead_path(&self) -> Option<&PathStatus> {
        self.paths.iter().copied().find(|path| path.ports_alive == 0 && path.ports_draining == 0)
    }

    /// Whether the peer responds, and all faulty paths are lossy. Such paths look dead, blocked or
    /// one-way for moments.
    fn is_only_lossy(&self) -> bool {
        let is_lossy = |path: &PathStatus| self.lossy.iter().any(|(node, _)| *node == path.node);
        let works =
            |path: &PathStatus| !path.over_tcp && path.ports_alive + path.ports_draining > 0;
        self.stale_for.is_none() && self.paths.iter().all(|path| works(path) || is_lossy(path))
    }

    /// Returns the failed direction of each pair that works one way only.
    fn lost_directions(&self) -> Vec<(GatewayId, GatewayId)> {
        let lost = self.pairs.iter().filter_map(|status| match *status {
            PairConnectivity::OneWay { from, to } => Some((from, to)),
            _ => None,
        });
        lost.collect()
    }

    /// Formats a gateway with its cluster's name, or `here` if it is local.
    fn gateway_label(&self, gateway: GatewayId, own: ClusterId) -> String {
        let place = if gateway.cluster == own { "here" } else { self.cluster.as_str() };
        format!("gateway {} ({place})", gateway.node)
    }
}

/// Checks the link with a peer. `own` is the local cluster. The reason applies if the check does
/// not pass.
pub(super) fn link(observed: &LinkObservation<'_>, own: ClusterId) -> (Reason, CheckResult) {
    let (reason, mut check) = classify(observed, own);
    if check.state == CheckState::Failed && observed.sibling_reaches {
        check.state = CheckState::Warning.into();
    }
    if matches!(reason, Reason::LinkDown | Reason::CutOffGateway)
        && observed.state != LinkState::Up
        && let Some(failure) = observed.dial_failure
    {
        dial_advice::apply(&mut check, observed.cluster, failure);
        if let Some(federation) = observed.federation {
            member_advice::apply(
                &mut check,
                federation,
                observed.cluster,
                observed.is_restored,
                failure.fault,
            );
        }
    }
    (reason, check)
}

/// Finds the most important fault of this gateway's paths and connections.
fn classify(observed: &LinkObservation<'_>, own: ClusterId) -> (Reason, CheckResult) {
    let cluster = observed.cluster;
    let name = format!("link {}", observed.cluster);
    let description = observed.describe();
    if observed.paused != (false, false) {
        return (Reason::LinkPaused, paused(name, description, observed));
    }
    if let Some(check) = heavy_loss(observed)
        && observed.is_only_lossy()
    {
        return (Reason::PacketLoss, check);
    }
    // a degraded path looks dead, blocked or one-way for moments
    if observed.is_degraded && observed.stale_for.is_none()
        || observed.is_load_balanced && observed.paths.is_empty()
    {
        return (Reason::LinkDown, ok(name, description));
    }
    if let Some(path) = observed.paths.iter().find(|path| path.drops_large_packets) {
        let mut check = tcp_fallback::mtu_warning(name, description, path);
        if observed.state == LinkState::Down {
            check.state = CheckState::Failed.into();
        }
        return (Reason::MtuTooSmall, check);
    }
    if let Some(check) = one_way(&name, &description, observed, own) {
        return (Reason::OneWayLink, check);
    }
    if observed.state == LinkState::OneWay {
        return (Reason::OneWayLink, one_way_elsewhere(name, description, cluster));
    }
    if observed.state == LinkState::Up && !observed.via.is_empty() {
        return (Reason::LinkDown, ok(name, description));
    }
    if let Some(check) = outbound_loss(&name, &description, observed) {
        return (Reason::OneWayLink, check);
    }
    if observed.state == LinkState::Down || observed.paths.iter().all(|path| path.ports_alive == 0)
    {
        if observed.sibling_reaches && observed.via.is_empty() {
            return (Reason::CutOffGateway, cut_off(name, description, observed));
        }
        return (Reason::LinkDown, unreachable_link(name, description, observed));
    }
    if observed.sessions == 0 || observed.state != LinkState::Up {
        let cause = format!(
            "packets get through, but no control connection to {cluster} is active: its gateways \
             are hung, refuse ours, or were just disconnected"
        );
        let fix = format!(
            "check the logs on both sides for the close reason; run the clock and certificate \
             checks in {cluster}"
        );
        let reason =
            if observed.sibling_connected { Reason::CutOffGateway } else { Reason::LinkDown };
        return (reason, warning(name, description, cause, fix));
    }
    if let Some(dead) = observed.dead_path() {
        let cause = format!(
            "gateway {} at {} does not respond: it is stopped, or UDP to it is blocked; the other \
             gateways handle its traffic",
            dead.node, dead.addr
        );
        let fix = "unless it was stopped on purpose, start it or allow UDP to it; a removed \
            gateway disappears from this list automatically";
        return (Reason::DeadGateway, warning(name, description, cause, fix));
    }
    if let Some(path) =
        observed.paths.iter().find(|path| path.over_tcp && !observed.is_tcp_optional)
    {
        return (Reason::UdpBlocked, tcp_fallback::gateway_warning(name, description, path));
    }
    if observed.paths.iter().any(|path| path.ports_alive + path.ports_draining < path.ports) {
        return (
            Reason::PacketLoss,
            warning(name, description, PARTIAL_PORTS_CAUSE, PARTIAL_PORTS_FIX),
        );
    }
    (Reason::LinkDown, ok(name, description))
}

/// Reports the pair of gateways with the worst loss, if it is heavy.
pub(super) fn heavy_loss(observed: &LinkObservation<'_>) -> Option<CheckResult> {
    let (node, percent) = observed.lossy.iter().max_by_key(|(_, percent)| percent)?;
    let cluster = observed.cluster;
    let cause = format!(
        "{percent} % of the probes to or from gateway {node} ({cluster}) were lost in the last \
         20 s: the path is congested, rate-limited or faulty"
    );
    let fix = format!(
        "`causeway link show {cluster}` shows the direction, and `mtr --udp` between the gateways \
         the hop; look for a saturated line or a rate limit on UDP"
    );
    Some(warning(format!("link {cluster}"), observed.describe(), cause, fix))
}

/// Reports a peer that only the siblings reach.
fn cut_off(name: String, description: String, observed: &LinkObservation<'_>) -> CheckResult {
    let cause = format!(
        "no gateway of {} responds to this gateway, but other gateways of this cluster reach it \
         and carry the traffic",
        observed.cluster
    );
    let fix = format!(
        "check this gateway's uplink and routes, and that firewalls let it reach {}",
        addresses(observed)
    );
    warning(name, description, cause, fix)
}

fn addresses(observed: &LinkObservation<'_>) -> String {
    match observed.paths {
        [] => observed.cluster.to_string(),
        paths => join_limited(paths.iter().map(|path| path.addr.to_string()), MAX_LISTED, ", "),
    }
}

/// Reports imports that the peer no longer updates, if there are any.
pub(super) fn stale_imports(observed: &LinkObservation<'_>) -> Option<CheckResult> {
    let is_in_use = observed.services > 0 && observed.paused == (false, false);
    if !is_in_use {
        return None;
    }
    let cluster = observed.cluster;
    let stale_for = observed.stale_for?;
    let seen = format!("no update for {}", format_rough_duration(stale_for));
    let cause = format!("{cluster} is unresponsive: {}", observed.describe_staleness(stale_for));
    let fix = format!(
        "repair the link, which `causeway link show {cluster}` describes; `causeway link set` \
         selects what happens to stale services"
    );
    Some(warning(format!("stale imports of {cluster}"), seen, cause, fix))
}

fn paused(name: String, description: String, observed: &LinkObservation<'_>) -> CheckResult {
    let cluster = observed.cluster;
    let (who, fix) = match observed.paused {
        (true, true) => (
            format!("here and by {cluster}"),
            format!("`causeway link resume {cluster}` here, and `causeway link resume` there"),
        ),
        (true, false) => {
            ("here".to_owned(), format!("run `causeway link resume {cluster}` to resume it"))
        }
        _ => (
            format!("by {cluster}"),
            format!("ask the operator of {cluster} to run `causeway link resume`"),
        ),
    };
    warning(
        name,
        description,
        format!("the link was paused {who}: no services are shared over it"),
        fix,
    )
}

/// Reports one-way loss that other gateways observed.
fn one_way_elsewhere(name: String, description: String, cluster: &ClusterName) -> CheckResult {
    let cause = format!(
        "one-way loss: other gateways of this cluster reach those of {cluster} in one direction \
         only, and no pair works in both"
    );
    let fix = format!(
        "`causeway check` on the other gateways shows the direction and `causeway link list` the \
         pairs; allow UDP to and from {cluster}"
    );
    failed(name, description, cause, fix)
}

/// Reports one-way loss on this gateway's own paths, if any.
fn one_way(
    name: &str,
    description: &str,
    observed: &LinkObservation<'_>,
    own: ClusterId,
) -> Option<CheckResult> {
    let lost = observed.lost_directions();
    let &(from, to) = lost.first()?;
    let from = observed.gateway_label(from, own);
    let to = observed.gateway_label(to, own);
    let more = if lost.len() > 1 {
        format!(", and likewise in {}", pluralize(lost.len() - 1, "more direction"))
    } else {
        String::new()
    };
    let cause = format!(
        "one-way loss: packets from {from} do not reach {to}, but the reverse direction \
         works{more}: a firewall, route or cable passes only one direction"
    );
    let fix = format!(
        "allow UDP from {from} to {to}: check the firewall rules and routes for that direction; \
         `tcpdump udp` at both ends shows where packets are lost"
    );
    // Traffic uses the pairs that work in both directions.
    let some_work = observed.pairs.contains(&PairConnectivity::Up);
    let make = if some_work { warning } else { failed };
    Some(make(name.to_owned(), description.to_owned(), cause, fix))
}

/// Reports a peer that still sends packets, but has stopped responding to ours.
fn outbound_loss(
    name: &str,
    description: &str,
    observed: &LinkObservation<'_>,
) -> Option<CheckResult> {
    // Until then, the packets may be the last ones of a gateway that has died.
    observed.stale_for.filter(|stale_for| *stale_for > HEARD_WITHIN)?;
    let is_silent = observed.paths.iter().all(|path| path.ports_alive + path.ports_draining == 0);
    let path =
        observed.paths.iter().find(|path| is_silent && observed.heard.contains(&path.node))?;
    let cause = format!(
        "one-way loss: packets from gateway {} ({}) arrive here, but it responds to none of ours: \
         a firewall, route or cable passes only one direction",
        path.node, observed.cluster
    );
    let fix = format!(
        "allow UDP from this cluster's gateways to {}; `tcpdump udp` at both ends shows where \
         packets are lost",
        path.addr
    );
    Some(failed(name, description, cause, fix))
}

fn unreachable_link(
    name: String,
    description: String,
    observed: &LinkObservation<'_>,
) -> CheckResult {
    let cluster = observed.cluster;
    let fix = format!(
        "run `causeway link list` in {cluster}; if its gateways are running and have the link, \
         check the routes and firewalls between here and {}",
        addresses(observed)
    );
    let cause = if observed.sessions > 0 {
        format!(
            "probes to {cluster} get no response despite {} to it: it was just disconnected, or \
             one direction is lost",
            pluralize(observed.sessions, "open control connection")
        )
    } else {
        format!(
            "no gateway of {cluster} responds: they are stopped, a firewall blocks them, or \
             {cluster} removed the link"
        )
    };
    failed(name, description, cause, fix)
}

pub(super) fn describe_path(path: &PathStatus) -> String {
    if path.ports_alive == 0 && path.ports_draining > 0 {
        return format!("at {} reports that it is draining", path.addr);
    }
    let rtt = path
        .srtt_us
        .map(|us| format!(", {}.{} ms", us / 1000, us % 1000 / 100))
        .unwrap_or_default();
    if path.over_tcp {
        return format!("at {} responds over TCP{rtt}", path.addr);
    }
    format!("at {} responds on {} of {} ports{rtt}", path.addr, path.ports_alive, path.ports)
}

#[cfg(test)]
pub(super) mod tests;
