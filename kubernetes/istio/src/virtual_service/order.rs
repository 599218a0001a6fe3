//! Preserves rule precedence. Istio uses the first matching rule; Causeway uses the most specific
//! match.
//!
//! Where a later match would outrank an earlier one, [`arrange`] gives the earlier rule an extra
//! match of equal rank that covers the overlap. Requests excluded from a rule get extra matches in
//! the later rules.

use super::condition::{ConvertedMatch, MatchCondition, MatchException};
use super::paths::PathSet;
use causeway_model::Route;
use causeway_model::route::{FieldMatch, ValueMatch};

/// Matches that lead to the same rule.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct MatchGroup {
    /// The index of the rule; `None` if no rule handles these requests.
    pub(super) rule: Option<usize>,
    pub(super) matches: Vec<ConvertedMatch>,
}

#[derive(Clone, Debug, PartialEq)]
struct OrderedMatch {
    rule: Option<usize>,
    test: ConvertedMatch,
}

/// Builds route rules equivalent to evaluating `conditions` in order. Each condition comes with its
/// rule's index. Returns `None` if that needs more matches than a route allows.
pub(super) fn arrange(conditions: &[(usize, MatchCondition)]) -> Option<Vec<MatchGroup>> {
    let mut settled: Vec<OrderedMatch> = Vec::new();
    for OrderedMatch { rule, test } in without_exceptions(conditions)?.into_iter().rev() {
        let mut own = vec![test.clone()];
        for later in settled.iter().filter(|later| later.rule != rule) {
            if let Some(extra) =
                outranking_match(&test, &later.test).filter(|extra| !own.contains(extra))
            {
                own.push(extra);
            }
        }
        let mut steps: Vec<OrderedMatch> =
            own.into_iter().map(|test| OrderedMatch { rule, test }).collect();
        steps.append(&mut settled);
        settled = steps;
        if settled.len() > Route::MAX_MATCHES {
            return None;
        }
    }
    let mut groups: Vec<MatchGroup> = Vec::new();
    for OrderedMatch { rule, test } in settled {
        // Join an earlier group of the same rule if all groups in between are disjoint from this
        // match.
        let is_free = |group: &&MatchGroup| {
            group.rule != rule && group.matches.iter().all(|one| is_disjoint(one, &test))
        };
        let between = groups.iter().rev().take_while(is_free).count();
        let index = groups.len().checked_sub(between + 1);
        match index.and_then(|index| groups.get_mut(index)).filter(|group| group.rule == rule) {
            Some(group) => group.matches.push(test),
            None => groups.push(MatchGroup { rule, matches: vec![test] }),
        }
    }
    Some(groups)
}

/// Rewrites the conditions into equivalent ones without exceptions.
fn without_exceptions(conditions: &[(usize, MatchCondition)]) -> Option<Vec<OrderedMatch>> {
    let mut later: Vec<OrderedMatch> = Vec::new();
    for (rule, condition) in conditions.iter().rev() {
        let mut steps = Vec::new();
        let inside = |step: &OrderedMatch| {
            Some(OrderedMatch { rule: step.rule, test: intersect(&condition.test, &step.test)? })
        };
        let touched = later.iter().filter(|step| !is_disjoint(&condition.test, &step.test));
        let inside: Option<Vec<OrderedMatch>> = touched.map(inside).collect();
        // If an intersection cannot be expressed, repeat all later matches for the exception.
        let follows = inside.as_ref().unwrap_or(&later);
        for exception in &condition.exceptions {
            let only = |step: &OrderedMatch| {
                Some(OrderedMatch { rule: step.rule, test: restrict(&step.test, exception)? })
            };
            steps.extend(follows.iter().filter_map(only));
            if !later.iter().any(|step| step.test.is_any()) {
                steps.extend(only(&OrderedMatch { rule: None, test: condition.test.clone() }));
            }
        }
        steps.push(OrderedMatch { rule: Some(*rule), test: condition.test.clone() });
        steps.append(&mut later);
        later = steps;
        if later.len() > Route::MAX_MATCHES {
            return None;
        }
    }
    // Remove duplicates.
    let mut steps: Vec<OrderedMatch> = Vec::new();
    for step in later {
        if !steps.contains(&step) {
            steps.push(step);
        }
    }
    Some(steps)
}

/// Restricts `test` to the requests in `exception`; `None` if there can be none.
fn restrict(test: &ConvertedMatch, exception: &MatchException) -> Option<ConvertedMatch> {
    let mut test = test.clone();
    match exception {
        MatchException::Header(header) => {
            if test.headers.iter().any(|other| excludes(other, header)) {
                return None;
            }
            add(&mut test.headers, std::slice::from_ref(header));
        }
        MatchException::Path(path) => {
            if test.path.as_ref().is_some_and(|paths| !paths.contains(path.as_str())) {
                return None;
            }
            test.path = Some(PathSet::Exact(path.clone()));
        }
    }
    Some(test)
}

/// The precedence of a match, as `causeway-policy` computes it.
fn rank(test: &ConvertedMatch) -> ((u8, usize), bool, usize, usize) {
    let path = test.path.as_ref().map_or((0, 0), PathSet::rank);
    (path, test.method.is_some(), test.headers.len(), test.query.len())
}

/// If `later` outranks `earlier`, returns a subset of `earlier` that covers their overlap and ranks
/// at least as high as `later`.
fn outranking_match(earlier: &ConvertedMatch, later: &ConvertedMatch) -> Option<ConvertedMatch> {
    if rank(earlier) >= rank(later) || is_disjoint(earlier, later) {
        return None;
    }
    // One regular expression can outrank many later matches.
    let path = earlier.path.as_ref().map_or_else(PathSet::all, |paths| Some(paths.as_pattern()));
    let raised = ConvertedMatch { path, ..earlier.clone() };
    if rank(&raised) >= rank(later) {
        return Some(raised);
    }
    let path = match (&earlier.path, &later.path) {
        (None, other) | (other, None) => other.clone(),
        (Some(earlier), Some(later)) => Some(earlier.overlap(later)?),
    };
    Some(merge_conditions(path, earlier, later))
}

/// The intersection of two overlapping matches; `None` if it cannot be expressed.
fn intersect(one: &ConvertedMatch, other: &ConvertedMatch) -> Option<ConvertedMatch> {
    let path = match (&one.path, &other.path) {
        (None, path) | (path, None) => path.clone(),
        (Some(one), Some(other)) => Some(one.intersection(other)?),
    };
    Some(merge_conditions(path, one, other))
}

/// Combines `path` with the other conditions of both matches.
fn merge_conditions(
    path: Option<PathSet>,
    one: &ConvertedMatch,
    other: &ConvertedMatch,
) -> ConvertedMatch {
    let method = one.method.clone().or_else(|| other.method.clone());
    let mut headers = one.headers.clone();
    let mut query = one.query.clone();
    add(&mut headers, &other.headers);
    add(&mut query, &other.query);
    ConvertedMatch { path, method, headers, query }
}

/// Adds the conditions that are not present yet.
fn add<N: Clone + PartialEq>(fields: &mut Vec<FieldMatch<N>>, more: &[FieldMatch<N>]) {
    for field in more {
        if !fields.contains(field) {
            fields.push(field.clone());
        }
    }
}

/// Whether the two matches are provably disjoint.
fn is_disjoint(a: &ConvertedMatch, b: &ConvertedMatch) -> bool {
    let paths = a.path.as_ref().zip(b.path.as_ref());
    paths.is_some_and(|(a, b)| a.overlap(b).is_none())
        || a.method.as_ref().zip(b.method.as_ref()).is_some_and(|(a, b)| a != b)
        || a.headers.iter().any(|one| b.headers.iter().any(|other| excludes(one, other)))
        || a.query.iter().any(|one| b.query.iter().any(|other| excludes(one, other)))
}

/// Whether the two conditions contradict each other.
fn excludes<N: PartialEq>(a: &FieldMatch<N>, b: &FieldMatch<N>) -> bool {
    a.name == b.name
        && matches!((&a.test, &b.test), (ValueMatch::Exact(a), ValueMatch::Exact(b)) if a != b)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::virtual_service::pattern::matches;
    use causeway_model::route::{AbsolutePath, HeaderMatch, QueryMatch};
    use causeway_model::{Revision, RouteName, ServiceName};
    use causeway_policy::route::{RouteSource, RouteTable};
    use http::request::Parts;
    use proptest::prelude::*;
    use serde_json::{Value, json};

    /// Compiles the output of `arrange` into a route table. Each rule redirects to a host named
    /// after its index.
    fn compiled(conditions: &[(usize, MatchCondition)]) -> Option<RouteTable> {
        let groups = arrange(conditions)?;
        let rule = |group: &MatchGroup| {
            let host = group.rule.map_or("none".to_owned(), |rule| format!("r{rule}"));
            let matches: Vec<Value> = group.matches.iter().map(ConvertedMatch::to_json).collect();
            json!({ "matches": matches, "filters": [{ "requestRedirect": { "hostname": host } }] })
        };
        let rules: Vec<Value> = groups.iter().map(rule).collect();
        let service: ServiceName = "orders.shop".parse().unwrap();
        let name: RouteName = "orders.shop".parse().unwrap();
        let spec = json!({ "parentRefs": [{ "name": service }], "rules": rules });
        let route: Route = serde_json::from_value(spec).ok()?;
        let route = &route.into();
        let source = RouteSource { name: &name, created: Revision(1), route };
        Some(RouteTable::compile(&service, 80, &[source]).unwrap())
    }

    /// The index of the rule that matches a request.
    fn chosen(routes: &RouteTable, parts: &Parts) -> Option<usize> {
        let redirect = routes.match_request(parts)?.redirect(parts).unwrap().unwrap();
        let location = redirect.location.to_str().unwrap().to_owned();
        location.strip_prefix("http://r")?.split('/').next()?.parse().ok()
    }

    /// Reference implementation of Istio's documented behavior: the first matching rule wins.
    fn first(conditions: &[(usize, MatchCondition)], parts: &Parts) -> Option<usize> {
        let header = |test: &HeaderMatch| {
            let value = parts.headers.get(test.name.as_str()).map(|value| value.to_str().unwrap());
            value.is_some_and(|value| match &test.test {
                ValueMatch::Exact(expected) => expected == value,
                ValueMatch::Present => true,
                ValueMatch::Pattern(pattern) => matches(pattern, value),
            })
        };
        let query = |test: &QueryMatch| {
            let wanted = format!("{}=1", test.name);
            parts.uri.query().unwrap_or_default().split('&').any(|pair| pair == wanted)
        };
        let excepted = |exception: &MatchException| match exception {
            MatchException::Header(one) => header(one),
            MatchException::Path(path) => path.as_str() == parts.uri.path(),
        };
        let found = conditions.iter().find(|(_, MatchCondition { test, exceptions, .. })| {
            test.path.as_ref().is_none_or(|paths| paths.contains(parts.uri.path()))
                && test
                    .method
                    .as_ref()
                    .is_none_or(|method| method.as_str() == parts.method.as_str())
                && test.headers.iter().all(header)
                && test.query.iter().all(query)
                && !exceptions.iter().any(excepted)
        });
        found.map(|(rule, _)| *rule)
    }

    fn any_path() -> impl Strategy<Value = Option<PathSet>> {
        let path = || "(/[ab]){1,2}".prop_map(|path| path.parse::<AbsolutePath>().unwrap());
        let pattern = "(/[ab]){1,2}\\.\\*|\\.\\*/[ab]"
            .prop_map(|pattern| PathSet::Pattern(pattern.parse().unwrap()));
        prop_oneof![
            Just(None),
            path().prop_map(PathSet::Exact).prop_map(Some),
            path().prop_map(PathSet::Below).prop_map(Some),
            path().prop_map(PathSet::Longer).prop_map(Some),
            pattern.prop_map(Some),
        ]
    }

    /// Generates header matches with unique names, as in Istio.
    fn any_headers(most: usize) -> impl Strategy<Value = Vec<HeaderMatch>> {
        let test = prop_oneof![Just(ValueMatch::Present), "[12]".prop_map(ValueMatch::Exact)];
        let header =
            |(name, test): (String, ValueMatch)| HeaderMatch { name: name.parse().unwrap(), test };
        prop::collection::btree_map("[xy]", test, 0..=most)
            .prop_map(move |all| all.into_iter().map(header).collect())
    }

    fn any_condition() -> impl Strategy<Value = MatchCondition> {
        let query = prop::option::of("[pq]").prop_map(|name| {
            let query = |name: String| QueryMatch {
                name: name.parse().unwrap(),
                test: ValueMatch::Exact("1".to_owned()),
            };
            name.into_iter().map(query).collect::<Vec<_>>()
        });
        let method = prop::option::of(prop::sample::select(vec!["GET", "POST"]));
        let without = prop_oneof![4 => any_headers(0), 1 => any_headers(2)];
        let except = prop::option::weighted(0.2, "(/[ab]){1,2}");
        (any_path(), method, any_headers(2), query, without, except).prop_map(
            |(path, method, headers, query, without, except)| {
                let method = method.map(|method| method.parse().unwrap());
                let except = except.map(|path| MatchException::Path(path.parse().unwrap()));
                let exceptions =
                    without.into_iter().map(MatchException::Header).chain(except).collect();
                MatchCondition {
                    port: None,
                    test: ConvertedMatch { path, method, headers, query },
                    exceptions,
                }
            },
        )
    }

    fn any_request() -> impl Strategy<Value = Parts> {
        let headers = prop::collection::btree_map("[xy]", "[12]", 0..3);
        ("GET|POST", "(/[ab]{1,2}){1,3}", "(\\?[pq]=1(&[pq]=1)?)?", headers).prop_map(
            |(method, path, query, headers)| {
                let mut request = http::Request::builder()
                    .method(method.as_str())
                    .uri(path + &query)
                    .header("host", "a");
                for (name, value) in headers {
                    request = request.header(name, value);
                }
                request.body(()).unwrap().into_parts().0
            },
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        #[test]
        fn the_first_matching_rule_wins(
            rules in prop::collection::vec(prop::collection::vec(any_condition(), 1..3), 1..5),
            requests in prop::collection::vec(any_request(), 1..10),
        ) {
            let conditions = rules.into_iter().enumerate().flat_map(
                |(rule, all)| all.into_iter().map(move |one| (rule, one))
            );
            let conditions: Vec<(usize, MatchCondition)> = conditions.collect();
            if let Some(routes) = compiled(&conditions) {
                for parts in requests {
                    prop_assert_eq!(
                        chosen(&routes, &parts), first(&conditions, &parts), "{:?} {:?}", parts,
                        arrange(&conditions)
                    );
                }
            }
        }
    }

    #[test]
    fn rules_ordered_from_specific_to_general_are_unchanged() {
        let path = |text: &str| Some(PathSet::Exact(text.parse().unwrap()));
        let particular = MatchCondition {
            test: ConvertedMatch { path: path("/a"), ..ConvertedMatch::default() },
            ..MatchCondition::default()
        };
        let groups = arrange(&[(0, particular.clone()), (1, MatchCondition::default())]).unwrap();
        let expected = [(0, particular.test), (1, ConvertedMatch::default())];
        let expected =
            expected.map(|(rule, test)| MatchGroup { rule: Some(rule), matches: vec![test] });
        assert_eq!(groups, expected);
    }
}
