//! Checks that the gateways agree on `defaults`, and lists what newer defaults would change.

mod changes;

use causeway_api::CheckResult;
use causeway_api::check::{ok, warning};
use causeway_gateway_state::{GatewayState, defaults};
use causeway_model::{Defaults, NodeId};
use changes::{CHANGES, DefaultsChange};
use std::collections::{BTreeMap, BTreeSet};

const NAME: &str = "defaults";
/// Maximum number of names per change. More than other checks list, because each needs a review.
const MAX_AFFECTED: usize = 200;

pub(super) fn check(state: &GatewayState) -> Vec<CheckResult> {
    let catalog = state.replica.catalog();
    let current = catalog.defaults();
    let mut checks = vec![agreement(current, &defaults::settings(&state.replica, &catalog))];
    let pending = CHANGES.iter().filter(|change| change.since > current);
    checks.extend(pending.map(|change| preview(change, change.affected.map(|list| list(state)))));
    checks
}

fn agreement(current: Defaults, settings: &BTreeMap<NodeId, Option<Defaults>>) -> CheckResult {
    let distinct: BTreeSet<Option<Defaults>> = settings.values().copied().collect();
    if distinct.iter().flatten().all(|setting| *setting == current) {
        return ok(NAME, format!("the cluster uses {current}"));
    }
    let describe = |(node, setting): (&NodeId, &Option<Defaults>)| match setting {
        Some(setting) => format!("gateway {node} has {setting}"),
        None => format!("gateway {node} has not reported its setting"),
    };
    let each: Vec<String> = settings.iter().map(describe).collect();
    let seen = format!("the cluster uses {current}; {}", each.join(", "));
    if distinct.len() == 1 {
        let cause = "the gateways agree, but the registry has not recorded the value yet";
        let fix = "if this lasts, see the check `registry` and the log of the registry's leader";
        return warning(NAME, seen, cause, fix);
    }
    let cause = "the gateways disagree, so the cluster keeps its value; a gateway without the \
        setting or of an older release has 0.2";
    let fix = "start every gateway with the same `defaults`, and remove lost ones with `causeway \
        gateways remove`";
    warning(NAME, seen, cause, fix)
}

fn preview(change: &DefaultsChange, affected: Option<BTreeSet<String>>) -> CheckResult {
    let DefaultsChange { since, name, effect, .. } = change;
    let name = format!("{NAME} {since}: {name}");
    let Some(affected) = affected else {
        return ok(name, format!("would apply to all sidecars: {effect}; {}", change.preparation));
    };
    if affected.is_empty() {
        return ok(name, format!("would affect nothing here: {effect}"));
    }
    let listed: Vec<&str> = affected.iter().take(MAX_AFFECTED).map(String::as_str).collect();
    let seen = match affected.len() - listed.len() {
        0 => format!("would affect {}", listed.join(", ")),
        more => format!("would affect {} and {more} more", listed.join(", ")),
    };
    let fix = format!(
        "{}; then set defaults = \"{since}\" on all gateways, or the chart's defaults={since}",
        change.preparation
    );
    warning(name, seen, format!("with these defaults, {effect}"), fix)
}

#[cfg(test)]
mod tests {
    use super::*;
    use Defaults::{V0_2, V0_3};

    #[test]
    fn a_setting_that_does_not_apply_is_explained() {
        let cause = |current, settings: [Option<Defaults>; 2]| {
            agreement(current, &(1..).map(NodeId).zip(settings).collect()).cause
        };
        assert_eq!(cause(V0_3, [Some(V0_3); 2]), None);
        assert_eq!(cause(V0_2, [Some(V0_2), None]), None);
        assert!(cause(V0_2, [Some(V0_3), None]).unwrap().contains("disagree"));
        assert!(cause(V0_3, [Some(V0_3), Some(V0_2)]).unwrap().contains("disagree"));
        assert!(cause(V0_2, [Some(V0_3); 2]).unwrap().contains("not recorded"));
    }

    #[test]
    fn a_long_list_is_cut() {
        let affected = (0..MAX_AFFECTED + 3).map(|number| format!("s{number}.shop")).collect();
        assert!(preview(&CHANGES[0], Some(affected)).seen.ends_with(".shop and 3 more"));
    }

    #[test]
    fn the_manual_lists_every_change() {
        let manual = include_str!("../../../../docs/defaults.md");
        for change in CHANGES {
            assert!(manual.contains(&format!("\n| {} |", change.name)), "{}", change.name);
        }
    }
}
