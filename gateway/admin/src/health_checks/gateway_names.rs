//! Adds gateway display names next to the node IDs in check results.

use causeway_api::CheckResult;
use causeway_gateway_state::SiblingGateways;

/// Rewrites each `gateway NODE` in `text` as `gateway NAME (NODE)`.
pub(crate) fn add_to_text(siblings: &SiblingGateways, text: &mut String) {
    for (node, name) in siblings.names() {
        *text = text.replace(&format!("gateway {node}"), &format!("gateway {name} ({node})"));
    }
}

/// Adds gateway names to `checks`. Suggested fixes keep bare node IDs, because names need not be
/// unique.
pub(crate) fn add_to_checks(siblings: &SiblingGateways, checks: &mut [CheckResult]) {
    for check in checks {
        for text in [&mut check.name, &mut check.seen].into_iter().chain(&mut check.cause) {
            add_to_text(siblings, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn gateway_names_are_added_except_in_fixes() {
        let fixture = Fixture::start().await;
        let node = fixture.state.replica.node.id();
        let mut checks = [CheckResult {
            name: format!("gateway {node}"),
            state: "failed".into(),
            seen: format!("no status report from gateway {node} for 3 s"),
            cause: None,
            fix: Some(format!("`causeway gateways remove {node}`")),
        }];
        add_to_checks(&fixture.state.siblings, &mut checks);
        let [check] = checks;
        assert_eq!(check.name, format!("gateway iad-1 ({node})"));
        assert_eq!(check.seen, format!("no status report from gateway iad-1 ({node}) for 3 s"));
        assert_eq!(check.fix.unwrap(), format!("`causeway gateways remove {node}`"));
    }
}
