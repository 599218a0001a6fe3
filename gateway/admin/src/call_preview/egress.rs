//! Evaluates the egress policies for each observed destination outside the mesh.

use super::{CallEffect, CallPreview, ChangeSet};
use crate::change_scope::ChangeScope;
use crate::scope::NamespaceScope;
use crate::traffic::caller_name;
use causeway_api::text::pluralize;
use causeway_model::{AccessMode, EgressPolicy, PolicyName};
use causeway_policy::{EgressRules, EgressVerdict, OutsideDestination, SearchList};
use causeway_wire::telemetry::outside::OutsideHost;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

type Policies = [(PolicyName, Arc<EgressPolicy>)];

/// Adds the destinations that would be refused to `preview`. Returns how many it has examined.
pub(super) fn examine(
    set: &ChangeSet<'_>,
    visible: &NamespaceScope,
    preview: &mut CallPreview,
) -> usize {
    let Some(first) = set.find(|scope| matches!(scope, ChangeScope::Egress)) else { return 0 };
    let mut observed = set.state.telemetry.outside().callers().clone();
    observed.retain(|caller, _| visible.contains_identity(caller));
    let cluster = &set.state.replica.node.cluster().name;
    let mut examined = 0;
    for (identity, hosts) in observed {
        let before = set.catalogs.0.egress_policies_of(&identity);
        let after = set.catalogs.1.egress_policies_of(&identity);
        let changed = before.iter().chain(&after).find(|p| before.contains(p) != after.contains(p));
        let Some((policy, _)) = changed else { continue };
        let mut documents = set.changes.iter().map(|(document, _)| *document);
        let named = documents.find(|one| one.kind == first.kind && one.name == policy.to_string());
        let caller = format!("{} in {cluster}", caller_name(&identity));
        examined += hosts.len();
        for (host, entry) in hosts {
            let was_refused = entry.counts.refused >= entry.counts.connections;
            if !was_refused && let Some(effect) = effect(&after, &host) {
                let count = pluralize(entry.counts.connections, "connection");
                let calls = format!("{count} to {}:{}", host.host, host.port);
                preview.add(named.unwrap_or(first), &caller, &calls, effect);
            }
        }
    }
    examined
}

fn effect(policies: &Policies, host: &OutsideHost) -> Option<CallEffect> {
    let ip = host.host.parse::<IpAddr>().ok();
    let destination = OutsideDestination {
        addr: SocketAddr::new(ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), host.port),
        names: Vec::from_iter(ip.is_none().then(|| host.host.as_str().into())),
        stated: None,
        search: SearchList::default(),
    };
    let rules = EgressRules { policies, mode: AccessMode::Enforce };
    if rules.decide(&destination) != EgressVerdict::Refused {
        return None;
    }
    let mut allowed = rules.counted().flat_map(|(_, policy)| &policy.allow);
    Some(if ip.is_none() && allowed.any(|rule| rule.cidrs.is_some()) {
        CallEffect::Unknown("no rule names the host, and its addresses are not known".to_owned())
    } else {
        CallEffect::Denied("no egress policy allows it".to_owned())
    })
}
