//! Transit on demand between the members of a federation.
//!
//! All members are linked, so path vectors would give each of N members N paths from each of N
//! neighbors. Instead, a gateway asks a few neighbors for the members that it cannot reach. A
//! neighbor that reaches both ends offers itself to both.

use super::TransitRib;
use super::plan::{BestPath, MAX_DETOURS, TransitPlan};
use causeway_model::ClusterId;
use std::collections::{BTreeMap, BTreeSet};

/// How many admitters and how many other members are asked. Admitters accept connections from
/// joining clusters, so they are the most likely to reach everyone.
const ASKED_PER_KIND: usize = 4;

/// What a gateway knows about its links with members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberReach {
    /// All linked members.
    pub linked: BTreeSet<ClusterId>,
    /// Those whose link has transit enabled.
    pub transit: BTreeSet<ClusterId>,
    /// Those that are admitters.
    pub admitters: BTreeSet<ClusterId>,
    /// Those that this gateway needs a path to.
    pub wanted: BTreeSet<ClusterId>,
}

impl TransitPlan {
    /// Adds the paths between members. `up` lists the neighbors with a reachable gateway.
    pub fn add_members(&mut self, rib: &TransitRib, reach: &MemberReach, up: &BTreeSet<ClusterId>) {
        let usable = reach.transit.intersection(up).filter(|via| rib.neighbors.contains_key(via));
        let usable: BTreeSet<ClusterId> = usable.copied().collect();
        let mut ranked = Vec::from_iter(usable.iter().copied());
        // The oldest connections come first, so a member that joins or flaps moves no traffic.
        ranked.sort_by_cached_key(|via| {
            rib.neighbors.get(via)?.keys().map(|session| session.1).min()
        });
        self.request_paths(reach, &ranked);
        self.use_offers(rib, reach, &ranked);
        self.offer_paths(rib, &usable);
    }

    fn request_paths(&mut self, reach: &MemberReach, ranked: &[ClusterId]) {
        if reach.wanted.is_empty() {
            return;
        }
        let (admitters, others): (Vec<ClusterId>, Vec<ClusterId>) =
            ranked.iter().partition(|via| reach.admitters.contains(via));
        for via in admitters.iter().take(ASKED_PER_KIND).chain(others.iter().take(ASKED_PER_KIND)) {
            let wanted = reach.wanted.iter().copied().filter(|to| to != via);
            self.member_routes.entry(*via).or_default().wanted = wanted.collect();
        }
    }

    fn use_offers(&mut self, rib: &TransitRib, reach: &MemberReach, ranked: &[ClusterId]) {
        let mut offers: BTreeMap<ClusterId, BTreeMap<ClusterId, BTreeSet<_>>> = BTreeMap::new();
        let received = rib.member_routes.iter().filter(|((via, _), _)| reach.transit.contains(via));
        for (&(via, (node, _)), routes) in received {
            for &to in routes.offered.iter().filter(|to| **to != via && reach.linked.contains(to)) {
                self.origins.entry(via).or_default().insert(to);
                offers.entry(via).or_default().entry(to).or_default().insert(node);
            }
        }
        for &via in ranked {
            for (to, nodes) in offers.remove(&via).unwrap_or_default() {
                let route = BestPath { path: vec![via, to], nodes };
                let detours = self.detours.entry(to).or_default();
                if detours.len() < MAX_DETOURS
                    && detours.iter().all(|detour| detour.next() != Some(via))
                {
                    detours.push(route.clone());
                }
                self.routes.entry(to).or_insert(route);
            }
        }
    }

    fn offer_paths(&mut self, rib: &TransitRib, usable: &BTreeSet<ClusterId>) {
        let mut pairs: BTreeMap<ClusterId, BTreeSet<ClusterId>> = BTreeMap::new();
        let received = rib.member_routes.iter().filter(|((from, _), _)| usable.contains(from));
        for (&(from, _), routes) in received {
            for &to in routes.wanted.iter().filter(|to| **to != from && usable.contains(to)) {
                pairs.entry(from).or_default().insert(to);
                pairs.entry(to).or_default().insert(from);
            }
        }
        for (end, others) in pairs {
            let sessions = rib.neighbors.get(&end).into_iter().flat_map(BTreeMap::keys);
            let nodes = sessions.map(|(node, _)| *node).collect();
            self.routes.insert(end, BestPath { path: vec![end], nodes });
            self.origins.entry(end).or_default().insert(end);
            self.member_routes.entry(end).or_default().offered = others.into_iter().collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::NodeId;

    fn id(index: usize) -> ClusterId {
        ClusterId::new(u32::try_from(index).unwrap() + 1).unwrap()
    }

    /// The plans of `size` members after they have exchanged requests and offers. The first
    /// `hidden` cannot reach each other.
    fn converge(size: usize, hidden: usize, relays: impl Fn(usize) -> bool) -> Vec<TransitPlan> {
        let mut plans = vec![TransitPlan::default(); size];
        for _ in 0..3 {
            let plan = |own: usize| {
                let mut rib = TransitRib::new(id(own));
                let mut up = BTreeSet::new();
                let mut reach = MemberReach::default();
                for peer in (0..size).filter(|peer| *peer != own) {
                    reach.linked.insert(id(peer));
                    reach.transit.extend((own < hidden || relays(own)).then_some(id(peer)));
                    if own.max(peer) < hidden {
                        reach.wanted.insert(id(peer));
                        continue;
                    }
                    up.insert(id(peer));
                    rib.open(id(peer), (NodeId(1), 1));
                    if let Some(routes) = plans[peer].member_routes.get(&id(own)) {
                        rib.handle_member_routes(id(peer), (NodeId(1), 1), routes.clone());
                    }
                }
                let mut plan = TransitPlan::default();
                plan.add_members(&rib, &reach, &up);
                plan
            };
            plans = (0..size).map(plan).collect();
        }
        plans
    }

    #[test]
    fn members_that_reach_each_other_exchange_nothing() {
        assert!(converge(20, 0, |_| true).iter().all(|plan| *plan == TransitPlan::default()));
    }

    #[test]
    fn hidden_members_get_a_path_that_every_hop_accepts() {
        let hidden = 40;
        let plans = converge(100, hidden, |_| true);
        for from in 0..hidden {
            for to in (0..hidden).filter(|to| *to != from) {
                let via = plans[from].routes[&id(to)].next().unwrap();
                let relay = &plans[via.get() as usize - 1];
                assert!(relay.origins[&id(from)].contains(&id(from)));
                assert_eq!(relay.routes[&id(to)].path, [id(to)]);
                assert!(plans[to].origins[&via].contains(&id(from)));
            }
        }
        let messages = plans.iter().flat_map(|plan| plan.member_routes.values());
        let offers: usize = messages.map(|routes| routes.offered.len()).sum();
        assert!(offers <= 2 * ASKED_PER_KIND * hidden * hidden, "{offers}");
    }

    #[test]
    fn a_member_with_transit_off_relays_nothing() {
        let plans = converge(4, 2, |own| own == 3);
        assert_eq!(plans[2], TransitPlan::default());
        assert_eq!(plans[0].routes[&id(1)].path, [id(3), id(1)]);
    }
}
