//! Voter selection: a pure function of the current voters and the gateways' health.
//!
//! # Rules
//! Only signing gateways vote; forwarders never do. There are one, three or five voters, because an
//! even number adds a disk to wait for but no fault tolerance. A group of one grows straight to
//! three once two others have caught up; a group of two could lose neither.
//!
//! A live voter keeps its vote, even if another gateway is in a better zone. A voter that is
//! draining, dead for [`VOTER_DEAD_TIMEOUT`] or no longer a gateway is replaced by a live,
//! caught-up one if available. New voters come from the zones with the fewest voters.
//!
//! One step never demotes a majority of the live voters, so every acknowledged change stays on a
//! remaining voter. The exception is a draining sole voter, whose successor takes over.
//!
//! A voter that shuts down gracefully first gives up its vote ([`voters_after_shutdown`]) if it can
//! be replaced, or if the others would lack a quorum.
//!
//! # Why three voters never shrink to one automatically
//! With two of three dead there is no quorum for any change, including of the voters. With one
//! dead, the other two could make one of them the sole voter. That would survive the loss of the
//! second, but it gives up the dead voter's copy and leaves everything on one disk, although the
//! dead voter usually returns within a minute. A group of three therefore stays at three until a
//! replacement exists. It shrinks only when an operator removes a voter ([`voters_after_removal`]),
//! and then to the leader, whose log is known to be complete. A group of five does shrink to three
//! automatically, because three live voters lose nothing by it.

#[cfg(test)]
mod tests;

use causeway_model::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a voter must be dead before it is replaced. A restart takes less.
pub const VOTER_DEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum lag in log entries at which a member counts as caught up. A busy leader is always a few
/// ahead.
pub const MAX_VOTER_LAG: u64 = 256;
const MAX_VOTERS: usize = 5;

/// A gateway's state, for voter selection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoterCandidate {
    /// The gateway.
    pub node: NodeId,
    /// Whether it has the role `gateway`. Other roles never vote.
    pub is_signer: bool,
    /// Whether it responds.
    pub alive: bool,
    /// Whether it reports that it is not ready: starting, stopping or with a failing disk. It keeps
    /// an existing vote but is not promoted.
    pub unready: bool,
    /// Whether it is draining.
    pub draining: bool,
    /// Its lag in log entries; `None` if unknown.
    pub behind: Option<u64>,
    /// Its zone. Voters are spread across zones.
    pub zone: String,
    /// How long it has been unresponsive.
    pub dead_for: Option<Duration>,
}

impl VoterCandidate {
    fn may_keep_vote(&self) -> bool {
        let dead = !self.alive && self.dead_for.is_some_and(|time| time >= VOTER_DEAD_TIMEOUT);
        self.is_signer && !self.draining && !dead
    }

    /// Whether it may be promoted to voter.
    fn is_eligible(&self) -> bool {
        self.alive
            && !self.unready
            && self.may_keep_vote()
            && self.behind.is_some_and(|behind| behind <= MAX_VOTER_LAG)
    }
}

/// The voter set that should replace `current`; `None` if no change is needed.
///
/// A voter missing from `candidates` is no longer a gateway. If more voters must leave than one
/// step allows, call again with the result.
pub(crate) fn choose_voters(
    current: &BTreeSet<NodeId>,
    candidates: &[VoterCandidate],
) -> Option<BTreeSet<NodeId>> {
    let pool = VoterPool::new(current, candidates);
    let size = pool.size(current.len());
    let chosen = pool.fill(size);
    (!chosen.is_empty() && chosen != *current).then_some(chosen)
}

/// The voters after an operator removes `gone`: with a replacement if there is one, else an odd
/// number that includes `leader`.
///
/// `None` if no voter would remain.
pub(crate) fn voters_after_removal(
    current: &BTreeSet<NodeId>,
    gone: NodeId,
    leader: NodeId,
    candidates: &[VoterCandidate],
) -> Option<BTreeSet<NodeId>> {
    let mut rest = current.clone();
    rest.remove(&gone);
    let others: Vec<VoterCandidate> =
        candidates.iter().filter(|candidate| candidate.node != gone).cloned().collect();
    let pool = VoterPool::new(&rest, &others);
    let mut chosen = rest.iter().copied().filter(|&node| node == leader).collect::<BTreeSet<_>>();
    // existing voters come first, so the count is even only if no replacement was found
    let voting = current.len().min(MAX_VOTERS);
    let size = if voting.is_multiple_of(2) { voting - 1 } else { voting };
    pool.pick(&mut chosen, size);
    if chosen.len().is_multiple_of(2) {
        let last = pool
            .order
            .iter()
            .rev()
            .find(|candidate| candidate.node != leader && chosen.contains(&candidate.node));
        let last = last.map(|candidate| candidate.node);
        let last = last.or_else(|| chosen.iter().copied().rfind(|&node| node != leader))?;
        chosen.remove(&last);
    }
    (!chosen.is_empty()).then_some(chosen)
}

/// The voters after `leaving` shuts down gracefully: as many as before if enough gateways are
/// eligible, else the largest possible odd number.
///
/// `None` if no change is needed or possible: `leaving` is not a voter, no gateway is eligible, or
/// the others have a quorum and there is no replacement. It then keeps any vote for when it
/// returns.
pub fn voters_after_shutdown(
    current: &BTreeSet<NodeId>,
    leaving: NodeId,
    candidates: &[VoterCandidate],
) -> Option<BTreeSet<NodeId>> {
    let ready: Vec<VoterCandidate> =
        candidates.iter().filter(|one| one.node != leaving && one.is_eligible()).cloned().collect();
    let odd = |count: usize| count.saturating_sub(usize::from(count.is_multiple_of(2)));
    let voting: BTreeSet<NodeId> =
        ready.iter().map(|one| one.node).filter(|node| current.contains(node)).collect();
    let whole = odd(current.len()).min(MAX_VOTERS);
    let most = odd(ready.len());
    let suffice = voting.len() * 2 > current.len();
    if !current.contains(&leaving) || most < whole && suffice {
        return None;
    }
    let mut chosen = BTreeSet::new();
    VoterPool::new(&voting, &ready).pick(&mut chosen, whole.min(most));
    (!chosen.is_empty()).then_some(chosen)
}

/// All possible voters, best first.
struct VoterPool<'a> {
    /// Voters that stay, then eligible non-voters, then live voters that should leave, then the
    /// rest.
    order: Vec<&'a VoterCandidate>,
    /// Voters that are no longer gateways.
    unknown: Vec<NodeId>,
    stay: usize,
    ready: usize,
    /// The live voters, starting with those that stay.
    alive: Vec<NodeId>,
}

impl<'a> VoterPool<'a> {
    fn new(current: &BTreeSet<NodeId>, candidates: &'a [VoterCandidate]) -> Self {
        let known: BTreeMap<NodeId, &VoterCandidate> =
            candidates.iter().map(|candidate| (candidate.node, candidate)).collect();
        let rank = |candidate: &VoterCandidate| match (
            current.contains(&candidate.node),
            candidate.may_keep_vote(),
        ) {
            (true, true) => Some(u8::from(!candidate.alive)),
            (true, false) => Some(if candidate.alive { 3 } else { 4 }),
            (false, _) => candidate.is_eligible().then_some(2),
        };
        let mut ranked: Vec<(u8, &VoterCandidate)> =
            known.values().filter_map(|&candidate| Some((rank(candidate)?, candidate))).collect();
        ranked.sort_by_key(|(rank, candidate)| (*rank, candidate.node));
        let count = |ranks: &[u8]| ranked.iter().filter(|(rank, _)| ranks.contains(rank)).count();
        let stay = count(&[0, 1]);
        let ready = count(&[2]);
        let alive = ranked.iter().filter(|(rank, _)| matches!(rank, 0 | 3));
        let alive = alive.map(|(_, candidate)| candidate.node).collect();
        let order = ranked.into_iter().map(|(_, candidate)| candidate).collect();
        let unknown = current.iter().copied().filter(|node| !known.contains_key(node)).collect();
        Self { order, unknown, stay, ready, alive }
    }

    /// The target number of voters for a group that has `now`.
    fn size(&self, now: usize) -> usize {
        let wanted = match self.stay + self.ready {
            0 => 0,
            1 | 2 => 1,
            3 | 4 => 3,
            _ => MAX_VOTERS,
        };
        if now == 0 || wanted >= now {
            return wanted;
        }
        // an even count results from an interrupted change
        if now.is_multiple_of(2) {
            return wanted.max(now - 1).min(MAX_VOTERS);
        }
        let keeps = wanted < 3 || wanted < self.stay;
        if now <= MAX_VOTERS && keeps { now } else { wanted.max(3) }
    }

    /// The best `size` voters, keeping enough of the live ones.
    fn fill(&self, size: usize) -> BTreeSet<NodeId> {
        let alive = self.alive.len();
        // a sole voter may hand over to its only successor
        let may_go = if alive == 1 && self.stay == 0 && self.ready > 0 { 1 } else { alive / 2 };
        let mut chosen = self.alive[..alive - may_go].iter().copied().collect::<BTreeSet<_>>();
        let size = if chosen.len() > size { chosen.len() | 1 } else { size };
        self.pick(&mut chosen, size);
        chosen
    }

    /// Adds to `chosen` until it has `size`.
    fn pick(&self, chosen: &mut BTreeSet<NodeId>, size: usize) {
        let zone = |chosen: &BTreeSet<NodeId>, zone: &str| {
            self.order.iter().filter(|one| one.zone == zone && chosen.contains(&one.node)).count()
        };
        let (stay, ready) = self.order.split_at(self.stay);
        let (ready, leave) = ready.split_at(self.ready);
        for class in [stay, ready] {
            while chosen.len() < size {
                let free = class.iter().filter(|one| !chosen.contains(&one.node));
                // prefer live candidates, then the least used zone
                let Some(best) =
                    free.min_by_key(|one| (!one.alive, zone(chosen, &one.zone), one.node))
                else {
                    break;
                };
                chosen.insert(best.node);
            }
        }
        let leave = leave.iter().map(|one| one.node).chain(self.unknown.iter().copied());
        for node in leave {
            if chosen.len() < size {
                chosen.insert(node);
            }
        }
    }
}
