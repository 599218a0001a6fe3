//! Selects the authorization servers that must consent to an operation.

use super::{AccessRules, Operation, matching};
use causeway_model::{AccessMode, AccessPolicy, AccessTarget, PolicyName, PortKey, ServiceName};
use std::sync::Arc;

/// A policy with an authorization server that applies to an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplicableCheck {
    /// The policy's name.
    pub name: PolicyName,
    /// The policy.
    pub policy: Arc<AccessPolicy>,
    /// False if `to` or `except` lets the operation pass without the server's consent.
    pub is_needed: bool,
}

type NamedPolicy = (PolicyName, Arc<AccessPolicy>);

impl AccessRules {
    /// The checks for `operation` on `service`. `named` is what the caller has asked for, which may
    /// be another service on the same application port.
    pub(crate) fn external_checks(
        &self,
        service: &ServiceName,
        operation: &Operation<'_>,
        named: Option<(&ServiceName, PortKey)>,
    ) -> Vec<ApplicableCheck> {
        let enforced =
            || self.policies.iter().filter(|(_, policy)| policy.mode() == AccessMode::Enforce);
        let own = (service, operation.port());
        // a check of the calls to a server would cause another check, without end
        let is_exempt = |entry: &NamedPolicy| {
            let is_called = |policy| {
                has_server(policy, own) || named.is_some_and(|named| has_server(policy, named))
            };
            match entry.1.service() {
                AccessTarget::Service(_) => has_server(&entry.1, own),
                _ => enforced().any(|other| may_exempt(other, entry) && is_called(&other.1)),
            }
        };
        let applicable = enforced().filter_map(|entry @ (name, policy)| {
            let check = policy.external_check()?;
            if is_exempt(entry) {
                return None;
            }
            let is_needed = matching::needs_check(check, operation);
            Some(ApplicableCheck { name: name.clone(), policy: Arc::clone(policy), is_needed })
        });
        applicable.collect()
    }
}

fn has_server(policy: &AccessPolicy, (service, port): (&ServiceName, PortKey)) -> bool {
    let server = policy.external_check().map(|check| &check.server.backend_ref);
    server.is_some_and(|server| server.name == *service && server.port.get() == port.port)
}

/// Whether the author of `policy` could also have changed `from`. Otherwise a tenant could escape
/// from a check by naming its own service as a server.
fn may_exempt(policy: &NamedPolicy, from: &NamedPolicy) -> bool {
    *policy.1.service() == AccessTarget::Cluster
        || policy.1.service() == from.1.service() && policy.0.namespace() == from.0.namespace()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The indexes of the `policies` that check a call to `named` on behalf of `service`. Each is
    /// `NAMESPACE TARGET SERVER [MODE]`.
    fn checking(policies: &[&str], named: &str, service: &str) -> String {
        let parse = |(index, text): (usize, &&str)| {
            let words: Vec<_> = text.split(' ').chain(["enforce"]).collect();
            let server =
                json!({ "protocol": "HTTP", "backendRef": { "name": words[2], "port": 80 } });
            let check = json!({ "server": server });
            let policy = json!({ "service": words[1], "mode": words[3], "externalAuth": check });
            let name = format!("p{index}.{}", words[0]).parse().unwrap();
            (name, serde_json::from_value(policy).unwrap())
        };
        let policies: Vec<NamedPolicy> = policies.iter().enumerate().map(parse).collect();
        let named = named.parse().unwrap();
        let service = service.parse().unwrap();
        let policies = policies.iter().map(|(name, policy)| (name, policy));
        let rules = AccessRules::for_service(&service, policies, Arc::default());
        let port = PortKey::tcp(80);
        let checks =
            rules.external_checks(&service, &Operation::Opaque { port }, Some((&named, port)));
        checks.iter().map(|check| check.name.to_string()[1..2].to_owned()).collect()
    }

    #[test]
    fn only_an_equal_or_wider_policy_exempts_its_server() {
        for (policies, expected) in [
            (["mesh *.* a.shop", "mesh *.* b.shop"], ""),
            (["mesh *.* a.shop", "shop *.shop b.shop"], ""),
            (["shop *.shop a.shop", "shop *.shop b.shop"], ""),
            (["mesh *.* c.shop", "mesh *.* b.shop"], "01"),
            (["mesh *.* a.shop", "shop a.shop b.shop"], "1"),
            (["shop *.shop a.shop", "mesh *.* b.shop"], "1"),
            (["shop *.shop a.shop", "mesh *.shop b.shop"], "1"),
            (["shop a.shop a.shop", "shop *.shop b.shop"], "1"),
            (["mesh *.* a.shop dry-run", "mesh *.* b.shop"], "1"),
        ] {
            assert_eq!(checking(&policies, "a.shop", "a.shop"), expected, "{policies:?}");
        }
    }

    #[test]
    fn a_wildcard_policy_does_not_check_its_server_for_another_service_on_the_port() {
        assert_eq!(checking(&["mesh *.* a.shop"], "a.shop", "twin.shop"), "");
        assert_eq!(checking(&["mesh *.* a.shop"], "twin.shop", "twin.shop"), "0");
        assert_eq!(checking(&["shop twin.shop a.shop"], "a.shop", "twin.shop"), "0");
    }
}
