//! Gateways in texts for people: by name, with the node id beside it.

use super::api::CheckResult;
use causeway_catalog::Catalog;

/// `text` with the name of each gateway of the cluster before its node id.
fn with_gateway_names(catalog: &Catalog, mut text: String) -> String {
    for facts in catalog.gateways() {
        let node = facts.node;
        if let Some(name) = catalog.gateway_name(node) {
            text = text.replace(&format!("gateway {node}"), &format!("gateway {name} ({node})"));
        }
    }
    text
}

/// Calls the gateways in what was checked by their names. What to do keeps the node ids alone: names need not be unique.
pub(super) fn add_to_checks(catalog: &Catalog, checks: &mut [CheckResult]) {
    for check in checks {
        for text in [Some(&mut check.name), Some(&mut check.seen), check.cause.as_mut()].into_iter().flatten()
        {
            *text = with_gateway_names(catalog, std::mem::take(text));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::fixture::{Fixture, SOON};
    use causeway_catalog::NameGateway;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_gateway_is_called_by_its_name_but_not_in_commands() {
        let fixture = Fixture::start().await;
        let node = fixture.state.node.id();
        let name = NameGateway { node, name: "iad-1".parse().unwrap() };
        let with_gateway_names = fixture.state.propose("test", name).await.unwrap();
        fixture.state.registry.wait_applied(with_gateway_names.revision, SOON).await.unwrap();
        let mut checks = [CheckResult {
            name: format!("gateway {node}"),
            state: "failed".into(),
            seen: format!("no word from gateway {node} for 3 s"),
            cause: None,
            fix: Some(format!("`causeway gateways remove {node}`")),
        }];
        add_to_checks(&fixture.state.catalog(), &mut checks);
        let [check] = checks;
        assert_eq!(check.name, format!("gateway iad-1 ({node})"));
        assert_eq!(check.seen, format!("no word from gateway iad-1 ({node}) for 3 s"));
        assert_eq!(check.fix.unwrap(), format!("`causeway gateways remove {node}`"));
    }
}
