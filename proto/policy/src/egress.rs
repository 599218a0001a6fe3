//! Decides whether a connection may leave the mesh.
//!
//! Only DNS ties a name to an address. The name that a client states in its traffic can restrict
//! the connection further, but never allows one.

mod search_list;

pub use search_list::SearchList;

use causeway_model::route::HostPattern;
use causeway_model::{AccessMode, EgressPolicy, EgressRule, PolicyName, PolicyTier, ServiceName};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Where a connection goes. Names are in lower case, without a final dot.
#[derive(Clone, Debug)]
pub struct OutsideDestination {
    /// What the client has dialed.
    pub addr: SocketAddr,
    /// The names that DNS has resolved to that address, the latest first.
    pub names: Vec<Arc<str>>,
    /// The client's TLS server name or HTTP host.
    pub stated: Option<String>,
    /// The domains with which the client may have completed that name.
    pub search: SearchList,
}

impl OutsideDestination {
    /// The stated name, completed as a search list does.
    pub fn stated_name(&self) -> Option<&str> {
        self.stated_names().next()
    }

    /// What the stated name may mean: those of the address's names that complete it, then itself.
    fn stated_names(&self) -> impl Iterator<Item = &str> {
        let stated = self.stated.as_deref().filter(|name| name.parse::<IpAddr>().is_err());
        stated.into_iter().flat_map(move |stated| {
            // A single label names no other site, and the client may have its own search list.
            let completes = move |name: &&str| match stated.contains('.') {
                true => self.search.completes(stated, name),
                false => search_list::domain_after(stated, name).is_some(),
            };
            self.names.iter().map(|name| &**name).filter(completes).chain([stated])
        })
    }

    /// The names that are not known for the address yet, and with which `listed` would match it.
    pub fn names_to_resolve<'a>(
        &self,
        listed: impl Iterator<Item = &'a HostPattern>,
    ) -> Vec<String> {
        let listed: Vec<_> = listed.collect();
        let mut names: Vec<String> = match self.stated.as_deref().zip(self.stated_name()) {
            Some((stated, _)) => self.search.completions(stated),
            None => {
                let exact = listed.iter().filter(|pattern| pattern.wildcard_suffix().is_none());
                return exact
                    .map(ToString::to_string)
                    .filter(|name| !self.has_name(name))
                    .collect();
            }
        };
        names.retain(|name| {
            !self.has_name(name) && listed.iter().any(|pattern| pattern.covers(name))
        });
        names
    }

    fn has_name(&self, name: &str) -> bool {
        self.names.iter().any(|known| **known == *name)
    }

    /// The host or address that a rule must list to allow it.
    pub fn host(&self) -> String {
        let stated = self.stated_name();
        let name = self.names.iter().find(|name| stated.is_none_or(|stated| stated == &***name));
        let name = name.filter(|name| !name.contains('*') && name.parse::<HostPattern>().is_ok());
        name.map_or_else(|| self.addr.ip().to_canonical().to_string(), ToString::to_string)
    }
}

/// What happens to a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EgressVerdict<'a> {
    /// It goes to its destination.
    Allowed,
    /// It goes to this service.
    Via(&'a ServiceName),
    /// It is refused.
    Refused,
}

/// The policies of one workload.
#[derive(Clone, Copy, Debug)]
pub struct EgressRules<'a> {
    /// All that select it.
    pub policies: &'a [(PolicyName, Arc<EgressPolicy>)],
    /// With `DryRun`, the policies in that mode count too.
    pub mode: AccessMode,
}

impl<'a> EgressRules<'a> {
    /// The policies that count.
    pub fn counted(self) -> impl Iterator<Item = &'a (PolicyName, Arc<EgressPolicy>)> {
        self.policies.iter().filter(move |(_, policy)| {
            policy.mode == AccessMode::Enforce || policy.mode == self.mode
        })
    }

    /// The hosts that are allowed on `port`.
    pub fn hosts(self, port: u16) -> impl Iterator<Item = &'a HostPattern> {
        self.for_port(port).flat_map(|rule| rule.hosts.iter().flatten())
    }

    /// The hosts that are reached through an exit on `port`.
    pub fn exit_hosts(self, port: u16) -> impl Iterator<Item = &'a HostPattern> {
        let exits = self.for_port(port).filter(|rule| rule.via.is_some());
        exits.flat_map(|rule| rule.hosts.iter().flatten())
    }

    /// Both tiers must allow a connection. The platform's exit wins over a namespace's.
    pub fn decide(self, to: &OutsideDestination) -> EgressVerdict<'a> {
        let own = self.decide_in(PolicyTier::Namespace, to);
        match self.decide_in(PolicyTier::Platform, to) {
            EgressVerdict::Allowed => own,
            _ if own == EgressVerdict::Refused => own,
            platform => platform,
        }
    }

    /// The policies of the first tier that refuses `to`, or else all.
    pub fn refusing(
        self,
        to: &OutsideDestination,
    ) -> impl Iterator<Item = &'a PolicyName> + use<'a> {
        let tiers = [PolicyTier::Platform, PolicyTier::Namespace];
        let tier =
            tiers.into_iter().find(|tier| self.decide_in(*tier, to) == EgressVerdict::Refused);
        let policies =
            self.counted().filter(move |(_, policy)| tier.is_none_or(|tier| policy.tier == tier));
        policies.map(|(name, _)| name)
    }

    /// The verdict of one tier. Rules with `via` win, so that a wider rule does not bypass an exit.
    pub fn decide_in(self, tier: PolicyTier, to: &OutsideDestination) -> EgressVerdict<'a> {
        let policies = || self.counted().map(|(_, policy)| policy).filter(|one| one.tier == tier);
        let lists = |rule: &EgressRule, name| {
            rule.hosts.iter().flatten().any(|pattern| pattern.covers(name))
        };
        let allows = |rule: &&EgressRule| {
            rule.cidrs.iter().flatten().any(|network| network.contains(to.addr.ip()))
                || to.names.iter().any(|name| lists(rule, &**name))
                    && (to.stated_name().is_none()
                        || to.stated_names().any(|name| lists(rule, name)))
        };
        let rules = policies().flat_map(|policy| &policy.allow);
        let rules = rules.filter(|rule| has_port(rule, to.addr.port()));
        match rules.filter(allows).min_by_key(|rule| rule.via.is_none()) {
            Some(rule) => rule.via.as_ref().map_or(EgressVerdict::Allowed, EgressVerdict::Via),
            None if policies().next().is_none() => EgressVerdict::Allowed,
            None => EgressVerdict::Refused,
        }
    }

    fn for_port(self, port: u16) -> impl Iterator<Item = &'a EgressRule> {
        let rules = self.counted().flat_map(|(_, policy)| &policy.allow);
        rules.filter(move |rule| has_port(rule, port))
    }
}

fn has_port(rule: &EgressRule, port: u16) -> bool {
    rule.ports.as_ref().is_none_or(|all| all.iter().any(|listed| listed.get() == port))
}

#[cfg(test)]
mod tests {
    use super::EgressVerdict::{Allowed, Refused, Via};
    use super::*;
    use serde_json::json;

    #[test]
    fn the_address_and_the_stated_name_must_both_be_allowed() {
        let policies = [
            json!({ "allow": [
                { "hosts": ["a.test", "*.b.test", "*.svc.cluster.local"], "ports": [443] },
                { "cidrs": ["10.0.0.0/8"] },
                { "hosts": ["db.b.test"], "via": "db.exits" },
            ] }),
            json!({ "mode": "dry-run", "allow": [{ "hosts": ["trial.test"] }] }),
        ];
        let policies =
            policies.map(|json| ("a.b".parse().unwrap(), serde_json::from_value(json).unwrap()));
        let exit = "db.exits".parse().unwrap();
        let public = "192.0.2.1:443";
        let search = SearchList::from_resolv_conf("search svc.cluster.local corp.b.test lan");
        for (addr, names, stated, verdict, host) in [
            (public, "a.test", None, Allowed, "a.test"),
            (public, "c.test x.y.b.test", Some("x.y.b.test"), Allowed, "x.y.b.test"),
            (public, "a.test", Some("192.0.2.1"), Allowed, "a.test"),
            (public, "a.b.svc.cluster.local", Some("a.b"), Allowed, "a.b.svc.cluster.local"),
            ("[::ffff:10.1.1.1]:22", "", Some("c.test"), Allowed, "10.1.1.1"),
            (public, "db.b.test", None, Via(&exit), "db.b.test"),
            ("192.0.2.1:80", "a.test", None, Refused, "a.test"),
            (public, "b.test xb.test", None, Refused, "b.test"),
            (public, "trial.test", None, Refused, "trial.test"),
            (public, "c.test", Some("a.test"), Refused, "192.0.2.1"),
            (public, "a.test c.test", Some("c.test"), Refused, "c.test"),
            (public, "c.com.b.test", Some("c.com"), Refused, "192.0.2.1"),
            (public, "c.com.svc.b.test", Some("c.com"), Refused, "192.0.2.1"),
            (public, "api.prod.corp.b.test", Some("api.prod"), Allowed, "api.prod.corp.b.test"),
            (public, "a.test.lan a.test", Some("a.test"), Allowed, "a.test.lan"),
            (public, "a.test", Some("api.prod"), Refused, "192.0.2.1"),
            (public, "*.c.test", None, Refused, "192.0.2.1"),
        ] {
            let names = names.split_whitespace().map(Arc::from).collect();
            let to = OutsideDestination {
                addr: addr.parse().unwrap(),
                names,
                stated: stated.map(String::from),
                search: search.clone(),
            };
            let rules = EgressRules { policies: &policies, mode: AccessMode::Enforce };
            assert_eq!((rules.decide(&to), &*to.host()), (verdict, host), "{to:?}");
            assert_eq!(EgressRules { policies: &policies[1..], ..rules }.decide(&to), Allowed);
        }
    }
}
