//! Checks whether the registry accepts changes and how many failures it can tolerate.

use causeway_api::CheckResult;
use causeway_api::check::{failed, ok, warning};
use causeway_api::text::{format_rough_duration, pluralize};
use causeway_gateway_state::ReplicaLag;
use causeway_model::NodeId;
use causeway_store::{MAX_VOTER_LAG, ProposeError, RegistryStatus};
use std::collections::BTreeMap;
use std::time::Duration;

const NAME: &str = "registry";
const REPLICA: &str = "registry replica";
const VOTERS: &str = "registry voters";
/// A replica that stays behind for longer than this is reported.
const MAX_REPLICA_LAG: Duration = Duration::from_secs(5);

/// Health of the voters as seen by this gateway.
pub(super) struct VoterHealth<'a> {
    /// How long each unresponsive gateway has been unresponsive.
    pub(super) unresponsive: &'a BTreeMap<NodeId, Duration>,
    /// Number of gateways eligible to vote, which excludes forwarders and draining gateways.
    pub(super) eligible: usize,
    /// The command that recovers the cluster from this gateway.
    pub(super) recover: &'a str,
}

impl VoterHealth<'_> {
    fn partition(&self, voters: &[NodeId]) -> (Vec<NodeId>, Vec<NodeId>) {
        voters.iter().partition(|voter| !self.unresponsive.contains_key(voter))
    }

    /// Lists the responding and the unresponsive voters.
    fn describe(&self, voters: &[NodeId]) -> String {
        let (responding, unresponsive) = self.partition(voters);
        let unresponsive = unresponsive.iter().map(|node| {
            format!(
                "{node}, unresponsive for {}",
                format_rough_duration(self.unresponsive.get(node).copied().unwrap_or_default())
            )
        });
        let missing: Vec<String> = unresponsive.collect();
        let missing = if missing.is_empty() {
            String::new()
        } else {
            format!("; not responding: {}", missing.join("; "))
        };
        format!("responding: {}{missing}", format_nodes(&responding))
    }
}

/// Whether a majority of `voters` responds.
pub(super) fn has_quorum(voters: &[NodeId], silent: &BTreeMap<NodeId, Duration>) -> bool {
    let missing = voters.iter().filter(|voter| silent.contains_key(voter)).count();
    missing == 0 || (voters.len() - missing) * 2 > voters.len()
}

fn format_nodes(nodes: &[NodeId]) -> String {
    if nodes.is_empty() {
        return "none".to_owned();
    }
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Checks whether the registry accepts changes. `current` is the result of a linearizable read,
/// which needs a quorum.
pub(super) fn check(
    status: &RegistryStatus,
    current: &Result<(), ProposeError>,
    health: &VoterHealth<'_>,
) -> CheckResult {
    let voters = status.voters.len();
    let learners = status.learners.len();
    let voters = pluralize(voters, "voter");
    let learners = pluralize(learners, "learner");
    let members = format!("{voters}, {learners}, revision {}", status.applied);
    if let Some(failure) = &status.failure {
        let fix = "fix this gateway's disk, then restart it; the other gateways continue without \
            it; `causeway check --data-dir DIR` on its host inspects its files";
        return failed(NAME, members, failure.as_str(), fix);
    }
    if let Err(error) = current {
        return unavailable(status, &members, error, health);
    }
    let leader = status.leader.map_or_else(|| "unknown".to_owned(), |leader| leader.to_string());
    let seen = format!("{members}, leader {leader}");
    let lost: Vec<NodeId> =
        status.lag.iter().filter(|lag| lag.behind.is_none()).map(|lag| lag.node).collect();
    if !lost.is_empty() {
        let cause = format!("gateway {} has not responded to the leader yet", format_nodes(&lost));
        return warning(
            NAME,
            seen,
            cause,
            "start it, or find out why this gateway cannot reach it",
        );
    }
    if let Some(cause) = describe_lagging(status) {
        let fix = "run `causeway check` with a context for that gateway and look at its disk \
            first; a gateway that was down for long catches up automatically";
        return warning(NAME, seen, cause, fix);
    }
    ok(NAME, seen)
}

/// Describes the followers that lag behind. Only the leader has this information.
fn describe_lagging(status: &RegistryStatus) -> Option<String> {
    let far = status
        .lag
        .iter()
        .filter_map(|lag| Some((lag.node, lag.behind.filter(|by| *by > MAX_VOTER_LAG)?)));
    let far: Vec<String> =
        far.map(|(node, by)| format!("gateway {node} is {by} changes behind the leader")).collect();
    (!far.is_empty())
        .then(|| format!("{}: it serves stale state and is not promoted to voter", far.join("; ")))
}

/// Explains why the registry accepts no changes.
fn unavailable(
    status: &RegistryStatus,
    members: &str,
    error: &ProposeError,
    health: &VoterHealth<'_>,
) -> CheckResult {
    let majority = status.voters.len() / 2 + 1;
    let (responding, _) = health.partition(&status.voters);
    let seen = format!("{members}; voters {}", health.describe(&status.voters));
    let started = "start the voting gateways, or repair the network between them (UDP, the overlay \
        port); existing traffic and service discovery keep working";
    if responding.len() < majority {
        let cause = format!(
            "no quorum: {} of {} voters respond and {majority} are needed; {error}",
            responding.len(),
            status.voters.len()
        );
        let fix = format!(
            "{started}; if a majority is permanently lost, stop all gateways and run `{}` on this \
             gateway's host, or `causeway restore` a backup",
            health.recover
        );
        return failed(NAME, seen, cause, fix);
    }
    if status.leader.is_none() {
        let cause = format!(
            "no leader, although enough voters respond: an election is in progress, or the voters \
             cannot reach each other; {error}"
        );
        let fix = "retry in a few seconds; if it persists, review the gateway and disk checks here \
            and on the other voters";
        return failed(NAME, seen, cause, fix);
    }
    failed(NAME, seen, error.to_string(), started)
}

/// Checks whether this gateway's replica keeps up with the leader.
pub(super) fn replica(status: &RegistryStatus, lag: Option<ReplicaLag>) -> CheckResult {
    let seen = format!("revision {}", status.applied);
    let Some(lag) = lag.filter(|lag| lag.duration >= MAX_REPLICA_LAG) else {
        return ok(REPLICA, seen);
    };
    let seen =
        format!("{seen}, {} behind for {}", lag.revisions, format_rough_duration(lag.duration));
    let cause = "this gateway serves stale state: it and the leader cannot reach each other, or \
        its disk is slow";
    let fix = "see the gateway and disk checks; allow UDP between the gateways in both directions; \
        if it persists, restart this gateway";
    warning(REPLICA, seen, cause, fix)
}

/// Checks how many more voters can fail.
pub(super) fn voters(status: &RegistryStatus, health: &VoterHealth<'_>) -> CheckResult {
    let all = status.voters.len();
    let (responding, silent) = health.partition(&status.voters);
    let seen = health.describe(&status.voters);
    let majority = all / 2 + 1;
    if !silent.is_empty() {
        let are = if silent.len() == 1 { "is" } else { "are" };
        let missing = format!("{} of {all} voters {are} missing", silent.len());
        let fix = "start it; if it is permanently lost, run `causeway gateways remove NODE` so \
            that another gateway becomes a voter";
        // Removing a gateway needs a quorum too.
        let lost = || {
            let recover = health.recover;
            format!(
                "start them; if they are permanently lost, stop all gateways and run `{recover}` \
                 on this gateway's host"
            )
        };
        return match responding.len().checked_sub(majority) {
            None => failed(VOTERS, seen, format!("{missing}: changes are refused"), lost()),
            Some(0) => {
                warning(VOTERS, seen, format!("{missing}: one more failure stops changes"), fix)
            }
            Some(spare) => warning(
                VOTERS,
                seen,
                format!("{missing}: {spare} more may fail before changes stop"),
                fix,
            ),
        };
    }
    if all >= 3 {
        return ok(VOTERS, seen);
    }
    let cause = match all {
        0 => "this gateway is not a member of the Raft group yet: it is waiting to be added",
        1 => {
            "there is a single voter: if it fails, changes stop, and if its disk is lost, so is \
             the registry"
        }
        _ => "with two voters both must run: losing either one stops changes",
    };
    let fix = if health.eligible >= 3 {
        "there are enough gateways: they become voters once they have caught up".to_owned()
    } else {
        "add a signing gateway: run `causeway token create --role gateway` here and `causeway \
         gateway --join-file FILE` on the new host; three gateways tolerate one failure; until \
         then, take a `causeway backup`"
            .to_owned()
    };
    warning(VOTERS, seen, cause, fix)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handlers::tests::follower;
    use causeway_api::CheckState;
    use causeway_store::LearnerLag;

    const RECOVER: &str = "causeway gateways recover --data-dir /data --yes";

    fn silent(nodes: &[u64]) -> BTreeMap<NodeId, Duration> {
        nodes.iter().map(|&node| (NodeId(node), Duration::from_secs(12))).collect()
    }

    fn voter_health(unresponsive: &BTreeMap<NodeId, Duration>) -> VoterHealth<'_> {
        VoterHealth { unresponsive, eligible: 3, recover: RECOVER }
    }

    #[test]
    fn each_registry_problem_is_reported() {
        let none = silent(&[]);
        let state = |status: &RegistryStatus, current: &Result<(), ProposeError>| {
            check(status, current, &voter_health(&none)).state.to_string()
        };
        let up_to_date = Ok(());
        assert_eq!(state(&follower(), &up_to_date), "ok");
        assert_eq!(
            check(&follower(), &up_to_date, &voter_health(&none)).seen,
            "3 voters, 1 learner, revision 41, leader 0000000000000002"
        );
        let disk = RegistryStatus { failure: Some("the disk is full".into()), ..follower() };
        assert_eq!(
            check(&disk, &up_to_date, &voter_health(&none)).cause.as_deref(),
            Some("the disk is full")
        );
        let lagging = LearnerLag { node: NodeId(3), behind: None };
        assert_eq!(
            state(&RegistryStatus { lag: vec![lagging], ..follower() }, &up_to_date),
            "warning"
        );
        let near = LearnerLag { node: NodeId(3), behind: Some(2) };
        assert_eq!(state(&RegistryStatus { lag: vec![near], ..follower() }, &up_to_date), "ok");
        let far = LearnerLag { node: NodeId(3), behind: Some(MAX_VOTER_LAG + 1) };
        let far = check(
            &RegistryStatus { lag: vec![far], ..follower() },
            &up_to_date,
            &voter_health(&none),
        );
        assert_eq!(far.state, CheckState::Warning);
        assert!(
            far.cause.as_ref().unwrap().starts_with(
                "gateway 0000000000000003 is 257 changes behind the leader: it serves stale state"
            ),
            "{far:?}"
        );
    }

    #[test]
    fn responsive_and_unresponsive_voters_are_named() {
        let gone = silent(&[2, 3]);
        let lost = Err(ProposeError::NoLeader { answering: 1, voters: 3 });
        let check = super::check(
            &RegistryStatus { leader: None, ..follower() },
            &lost,
            &voter_health(&gone),
        );
        assert_eq!(check.state, CheckState::Failed);
        let fix = check.fix.unwrap();
        assert!(fix.contains(&format!("`{RECOVER}`")) && !fix.contains("gateways remove"), "{fix}");
        assert!(
            check.cause.unwrap().starts_with("no quorum: 1 of 3 voters respond and 2 are needed; ")
        );
        assert!(
            check.seen.ends_with(
                "; voters responding: 0000000000000001; not responding: 0000000000000002, \
                 unresponsive for 12 s; 0000000000000003, unresponsive for 12 s"
            ),
            "{}",
            check.seen
        );
    }

    #[test]
    fn no_leader_despite_a_quorum_has_its_own_cause() {
        let one = silent(&[3]);
        let lost = Err(ProposeError::NoLeader { answering: 2, voters: 3 });
        let check = super::check(
            &RegistryStatus { leader: None, ..follower() },
            &lost,
            &voter_health(&one),
        );
        assert!(
            check.state == CheckState::Failed
                && check.cause.unwrap().starts_with("no leader, although")
        );
        let slow = Err(ProposeError::Timeout { cause: "the leader did not answer".into() });
        let check = super::check(&follower(), &slow, &voter_health(&one));
        assert!(
            check.state == CheckState::Failed && check.cause.unwrap().contains("did not answer")
        );
    }

    #[test]
    fn a_lagging_replica_reports_distance_and_duration() {
        let lag =
            |seconds| Some(ReplicaLag { revisions: 7, duration: Duration::from_secs(seconds) });
        assert_eq!(replica(&follower(), None).state, CheckState::Ok);
        assert_eq!(replica(&follower(), lag(4)).state, CheckState::Ok);
        let check = replica(&follower(), lag(30));
        assert_eq!(
            (check.state.as_str(), check.seen.as_str()),
            ("warning", "revision 41, 7 behind for 30 s")
        );
    }

    #[test]
    fn tolerated_failures_are_counted() {
        let check_voters = |count: u64, gone: &[u64], eligible| {
            let status = RegistryStatus { voters: (1..=count).map(NodeId).collect(), ..follower() };
            let gone = silent(gone);
            let check =
                voters(&status, &VoterHealth { unresponsive: &gone, eligible, recover: RECOVER });
            (
                check.state.to_string(),
                check.cause.unwrap_or_default(),
                check.fix.unwrap_or_default(),
            )
        };
        assert_eq!(check_voters(3, &[], 3).0, "ok");
        assert_eq!(check_voters(5, &[], 5).0, "ok");
        let (state, cause, fix) = check_voters(1, &[], 1);
        assert!(
            state == "warning" && cause.contains("single voter") && fix.contains("token create"),
            "{cause}"
        );
        assert!(check_voters(2, &[], 2).1.contains("two voters"));
        assert!(check_voters(1, &[], 3).2.contains("caught up"));
        let (state, cause, _) = check_voters(3, &[2], 3);
        assert_eq!(
            (state.as_str(), cause.as_str()),
            ("warning", "1 of 3 voters is missing: one more failure stops changes")
        );
        assert!(check_voters(5, &[2], 5).1.ends_with("1 more may fail before changes stop"));
        let (state, cause, fix) = check_voters(3, &[2, 3], 3);
        assert!(state == "failed" && cause.ends_with("changes are refused"), "{cause}");
        assert!(fix.contains(&format!("`{RECOVER}`")) && !fix.contains("gateways remove"), "{fix}");
    }
}
