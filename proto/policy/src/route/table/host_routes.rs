//! The rules for one host, sorted so that a lookup need not compare a path with each.

use crate::route::matcher::{MatchRank, RequestMatcher};
use crate::route::rule::CompiledRule;
use std::cmp::Reverse;
use std::sync::Arc;

/// One match of a rule.
#[derive(Clone, Debug)]
pub(super) struct RouteCandidate {
    pub(super) rank: MatchRank,
    pub(super) matcher: Arc<RequestMatcher>,
    pub(super) rule: Arc<CompiledRule>,
}

#[derive(Clone, Debug)]
pub(super) struct HostRoutes {
    /// In order of precedence. Among paths of one rank, which exclude each other, in text order.
    sorted: Box<[RouteCandidate]>,
    protected: Box<[RouteCandidate]>,
}

impl HostRoutes {
    /// The earlier of the `candidates` wins a tie.
    pub(super) fn new(mut candidates: Vec<RouteCandidate>) -> Self {
        fn order(candidate: &RouteCandidate) -> impl Ord {
            (
                Reverse(candidate.rank.path),
                candidate.matcher.literal_path(),
                Reverse(candidate.rank),
            )
        }
        candidates.sort_by(|a, b| order(a).cmp(&order(b)));
        let protected =
            candidates.iter().filter(|candidate| candidate.rule.auth_server().is_some());
        Self { protected: protected.cloned().collect(), sorted: candidates.into() }
    }

    pub(super) fn all(&self) -> &[RouteCandidate] {
        &self.sorted
    }

    /// Those with external authorization.
    pub(super) fn protected(&self) -> &[RouteCandidate] {
        &self.protected
    }

    /// Those that may match `path`, in order of precedence.
    pub(super) fn for_path(&self, path: &str) -> impl Iterator<Item = &RouteCandidate> {
        let mut rest = &*self.sorted;
        let next_rank = move || {
            let rank = rest.first()?.rank.path;
            let group;
            (group, rest) =
                rest.split_at(rest.partition_point(|candidate| candidate.rank.path == rank));
            let wanted = rank.compared_part(path);
            let start =
                group.partition_point(|candidate| candidate.matcher.literal_path() < wanted);
            Some(
                group
                    .iter()
                    .skip(start)
                    .take_while(move |candidate| candidate.matcher.literal_path() == wanted),
            )
        };
        std::iter::from_fn(next_rank).flatten()
    }
}
