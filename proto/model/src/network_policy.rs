//! The platform's rules on which instances may connect to each other.

use crate::{PortKey, Transport};
use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Labels, sorted by key. A map would take over 500 bytes for each instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(from = "BTreeMap<String, String>")]
pub struct LabelSet(Box<[(String, String)]>);

impl LabelSet {
    /// The value of the label `key`.
    pub fn get(&self, key: &str) -> Option<&String> {
        let index = self.0.binary_search_by_key(&key, |(known, _)| known).ok()?;
        Some(&self.0[index].1)
    }
}

impl From<BTreeMap<String, String>> for LabelSet {
    fn from(labels: BTreeMap<String, String>) -> Self {
        let mut sorted = Vec::with_capacity(labels.len());
        sorted.extend(labels);
        Self(sorted.into())
    }
}

impl Serialize for LabelSet {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(key, value)| (key, value)))
    }
}

/// One network policy. An instance that any policy restricts in a direction may do what at least
/// one rule of that direction allows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NetworkRules {
    /// The instances of its namespace that it applies to.
    pub instances: Vec<LabelRequirement>,
    /// The allowed callers, if it restricts them.
    pub ingress: Option<Vec<NetworkRule>>,
    /// The allowed destinations, if it restricts them.
    pub egress: Option<Vec<NetworkRule>>,
}

/// Allows some peers on some ports of the destination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NetworkRule {
    /// `None` means all.
    pub peers: Option<Vec<NetworkPeer>>,
    /// `None` means all.
    pub ports: Option<Vec<NetworkPort>>,
}

/// The other side of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum NetworkPeer {
    /// Instances, by labels.
    Instances {
        /// The labels of their namespace. `None` means the policy's own.
        namespaces: Option<Vec<LabelRequirement>>,
        /// Their own labels.
        labels: Vec<LabelRequirement>,
    },
    /// Anything with an address in a network.
    Addresses {
        /// The network.
        #[schemars(with = "String")]
        network: IpNet,
        /// Parts of it that are left out.
        #[schemars(with = "Vec<String>")]
        except: Vec<IpNet>,
    },
}

/// Ports of the destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum NetworkPort {
    /// By number.
    Range(PortInterval),
    /// By the name that the destination gives it.
    Named(Transport, String),
}

/// A condition on one label.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LabelRequirement {
    /// The label must exist.
    pub key: String,
    /// It must also have one of these values.
    pub values: Option<Vec<String>>,
    /// Inverts the result.
    pub negated: bool,
}

impl LabelRequirement {
    /// Whether `labels` meet it.
    pub fn is_met_by(&self, labels: &LabelSet) -> bool {
        let is_listed = |value| self.values.as_ref().is_none_or(|values| values.contains(value));
        labels.get(&self.key).is_some_and(is_listed) != self.negated
    }
}

/// Consecutive ports.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub struct PortInterval {
    /// TCP or UDP.
    pub transport: Transport,
    /// The lowest port.
    pub first: u16,
    /// The highest port.
    pub last: u16,
}

impl PortInterval {
    /// All ports of `transport`.
    pub fn all(transport: Transport) -> Self {
        Self { transport, first: 0, last: u16::MAX }
    }
}

/// The ports that one workload may call on another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllowedPorts(Vec<PortInterval>);

impl AllowedPorts {
    /// Every port.
    pub fn all() -> Self {
        Self([Transport::Tcp, Transport::Udp].map(PortInterval::all).into())
    }

    /// Whether `port` is allowed.
    pub fn contains(&self, PortKey { port, transport }: PortKey) -> bool {
        self.0
            .iter()
            .any(|one| one.transport == transport && (one.first..=one.last).contains(&port))
    }

    /// The ports that `other` allows too.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        let overlaps = self.0.iter().flat_map(|a| {
            let same = other.0.iter().filter(|b| a.transport == b.transport);
            same.map(|b| PortInterval {
                first: a.first.max(b.first),
                last: a.last.min(b.last),
                ..*a
            })
        });
        overlaps.collect()
    }
}

impl FromIterator<PortInterval> for AllowedPorts {
    fn from_iter<I: IntoIterator<Item = PortInterval>>(intervals: I) -> Self {
        let mut all: Vec<_> = intervals.into_iter().filter(|one| one.first <= one.last).collect();
        all.sort_unstable();
        all.dedup_by(|next, kept| {
            let joins =
                next.transport == kept.transport && next.first <= kept.last.saturating_add(1);
            if joins {
                kept.last = kept.last.max(next.last);
            }
            joins
        });
        Self(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn intervals() -> impl Strategy<Value = Vec<PortInterval>> {
        let transport = prop_oneof![Just(Transport::Tcp), Just(Transport::Udp)];
        let one = (transport, 0..20_u16, 0..20_u16)
            .prop_map(|(transport, first, last)| PortInterval { transport, first, last });
        prop::collection::vec(one, 0..6)
    }

    proptest! {
        #[test]
        fn an_intersection_has_the_ports_of_both_lists(a in intervals(), b in intervals()) {
            let both = AllowedPorts::from_iter(a.clone())
                .intersection(&AllowedPorts::from_iter(b.clone()));
            let a = AllowedPorts(a);
            let b = AllowedPorts(b);
            for port in (0..21).flat_map(|port| [PortKey::tcp(port), PortKey::udp(port)]) {
                prop_assert_eq!(both.contains(port), a.contains(port) && b.contains(port));
            }
        }
    }
}
