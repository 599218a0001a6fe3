//! Applies a workload's egress policies to the hosts outside the mesh that it serves.

use super::denial_text;
use crate::config::{ServeSpec, SidecarConfig};
use causeway_model::{AccessMode, Defaults, PolicyTier, Transport};
use causeway_policy::{ClosedExits, EgressRules, EgressVerdict, OutsideDestination, SearchList};
use causeway_wire::control::EgressPolicies;
use std::net::{SocketAddr, UdpSocket};

/// The configured TCP ports whose server is on another host that `known` does not allow.
pub(crate) fn closed_exits(
    config: &SidecarConfig,
    known: &EgressPolicies,
    defaults: Defaults,
) -> ClosedExits {
    let mut policies = known.policies.clone();
    policies
        .retain(|(_, policy)| defaults >= Defaults::V0_3 || policy.tier == PolicyTier::Platform);
    let rules = EgressRules { policies: &policies, mode: AccessMode::Enforce };
    let refusal = |spec: &ServeSpec| {
        let to = destination(spec);
        // otherwise an exit of the namespace could stand in for the platform's
        let allows = |tier| match rules.decide_in(tier, &to) {
            EgressVerdict::Allowed => true,
            EgressVerdict::Via(exit) => *exit == spec.service,
            EgressVerdict::Refused => false,
        };
        let is_allowed = allows(PolicyTier::Platform) && allows(PolicyTier::Namespace);
        let is_closed = !is_allowed && (spec.host.is_some() || !is_local(spec.upstream));
        is_closed.then(|| ((spec.service.clone(), spec.port.key()), denial_text(rules, &to)))
    };
    let tcp = config.serve.iter().filter(|spec| spec.port.key().transport == Transport::Tcp);
    tcp.filter_map(refusal).collect()
}

fn destination(spec: &ServeSpec) -> OutsideDestination {
    let mut to = OutsideDestination {
        addr: spec.upstream,
        names: Vec::new(),
        stated: None,
        search: SearchList::default(),
    };
    if let Some(host) = &spec.host {
        to.names.push(host.host().trim_end_matches('.').to_ascii_lowercase().into());
    }
    to
}

fn is_local(addr: SocketAddr) -> bool {
    addr.ip().is_loopback() || UdpSocket::bind((addr.ip(), 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn closed(defaults: Defaults, specs: &[&Value]) -> String {
        let text = r#"state-dir = "s"
            serve = ["app.shop:80=127.0.0.1:80", "db.shop:80=db.test:5432",
                "ip.shop:80=192.0.2.1:80"]"#;
        let config = SidecarConfig::from_toml("x".as_ref(), text, Default::default()).unwrap();
        let policy = |spec: &&Value| {
            ("a.b".parse().unwrap(), serde_json::from_value(Value::clone(spec)).unwrap())
        };
        let known =
            EgressPolicies { policies: specs.iter().map(policy).collect(), ..Default::default() };
        let closed = closed_exits(&config, &known, defaults).into_keys();
        closed.map(|(service, _)| service.service().to_string()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn an_exit_reaches_only_what_each_tier_allows() {
        let platform = |rule| json!({ "tier": "platform", "allNamespaces": true, "allow": [rule] });
        let nothing = json!({ "allow": [] });
        let all = json!({ "allow": [{ "hosts": ["*.test"] }, { "cidrs": ["0.0.0.0/0"] }] });
        let database = platform(json!({ "hosts": ["db.test"], "ports": [5432] }));
        let via = |exit| platform(json!({ "hosts": ["db.test"], "via": exit }));
        assert_eq!(closed(Defaults::V0_3, &[]), "");
        assert_eq!(closed(Defaults::V0_2, &[&nothing]), "");
        assert_eq!(closed(Defaults::V0_3, &[&nothing]), "db ip");
        assert_eq!(closed(Defaults::V0_2, &[&all, &database]), "ip");
        assert_eq!(closed(Defaults::V0_3, &[&all, &via("db.shop")]), "ip");
        assert_eq!(closed(Defaults::V0_3, &[&all, &via("db.exits")]), "db ip");
    }
}
