//! Names of clusters, services, namespaces and gateways. All except gateway names consist of DNS
//! labels (RFC 1123 section 2.1).

use crate::ParseError;
use crate::text::text_form;
use derive_more::Display;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::str::FromStr;
use std::sync::Arc;

/// 1 to 63 lower-case letters, digits and inner hyphens: a DNS label (RFC 1123 section 2.1), so
/// that every name can be part of a DNS name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[serde(try_from = "String", into = "String")]
pub struct Label(Arc<str>);

impl Label {
    const RULE: &'static str = "use 1 to 63 lower-case letters, digits and hyphens, starting and \
        ending with a letter or digit (a DNS label)";

    fn parse(what: &'static str, s: &str) -> Result<Self, ParseError> {
        let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
        let bytes = s.as_bytes();
        let ends =
            bytes.first().copied().is_some_and(plain) && bytes.last().copied().is_some_and(plain);
        if ends && bytes.len() <= 63 && bytes.iter().all(|&b| plain(b) || b == b'-') {
            Ok(Self(s.into()))
        } else {
            Err(ParseError::new(what, s, Self::RULE))
        }
    }

    /// The label as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Label {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        Self::parse("name", s)
    }
}

/// The name of a cluster (`iad`): a [`Label`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[serde(try_from = "String", into = "String")]
pub struct ClusterName(Label);

impl ClusterName {
    const CLUSTERSET: &str = "causeway-clusterset";
    const MEMBER_PREFIX: &str = "causeway-member-";

    /// In a [`crate::VipName`], it stands for all clusters that export the service.
    pub(crate) fn clusterset() -> Self {
        Self(Label(Self::CLUSTERSET.into()))
    }

    /// In a [`crate::VipName`], it stands for the member `host` of this cluster. Both names
    /// together may be too long for a label, so it has their hash.
    pub(crate) fn member(&self, host: &Label) -> Self {
        let hash = Sha256::digest(format!("{host}.{self}"));
        let hash = hash.iter().take(16).fold(0, |bits, byte| bits << 8 | u128::from(*byte));
        Self(Label(format!("{}{hash:032x}", Self::MEMBER_PREFIX).into()))
    }

    pub(crate) fn is_member(&self) -> bool {
        self.as_str().strip_prefix(Self::MEMBER_PREFIX).is_some_and(|hash| hash.len() == 32)
    }

    pub(crate) fn is_clusterset(&self) -> bool {
        self.as_str() == Self::CLUSTERSET
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }
}

impl FromStr for ClusterName {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        Label::parse("cluster name", s).map(Self)
    }
}

/// The name of a service: `service.namespace` (`payments.shop`), two [`Label`]s.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[serde(try_from = "String", into = "String")]
#[display("{service}.{namespace}")]
pub struct ServiceName {
    namespace: Label,
    service: Label,
}

impl ServiceName {
    const WORKLOAD_PORTS: &'static str = "causeway-workload";

    /// The name under which a workload in `namespace` is called on ports that no service has.
    pub fn workload_ports(namespace: Label) -> Self {
        Self::new(Label(Self::WORKLOAD_PORTS.into()), namespace)
    }

    /// Whether this is a name from [`Self::workload_ports`].
    pub fn is_workload_ports(&self) -> bool {
        self.service.as_str() == Self::WORKLOAD_PORTS
    }

    /// The service named `service` in `namespace`.
    pub fn new(service: Label, namespace: Label) -> Self {
        Self { namespace, service }
    }

    /// The part before the dot.
    pub fn service(&self) -> &Label {
        &self.service
    }

    /// The part after the dot.
    pub fn namespace(&self) -> &Label {
        &self.namespace
    }
}

impl FromStr for ServiceName {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        const RULE: &str = "expected SERVICE.NAMESPACE, two DNS labels, for example payments.shop";
        let (service, namespace) =
            s.split_once('.').ok_or_else(|| ParseError::new("service name", s, RULE))?;
        let label = |part| {
            Label::parse("service name", part).map_err(|_| ParseError::new("service name", s, RULE))
        };
        Ok(Self { service: label(service)?, namespace: label(namespace)? })
    }
}

/// A gateway's display name (`iad-1`, `gw1.example.org`), by default its host name. Names need not
/// be unique; the [`NodeId`](crate::NodeId) is.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[serde(try_from = "String", into = "String")]
pub struct GatewayName(Arc<str>);

impl GatewayName {
    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for GatewayName {
    type Err = ParseError;

    fn from_str(s: &str) -> Result<Self, ParseError> {
        const RULE: &str = "use 1 to 64 letters, digits, dots, hyphens and underscores, starting \
            with a letter or digit, as in a host name";
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        let begins = s.starts_with(|c: char| c.is_ascii_alphanumeric());
        if begins && s.len() <= 64 && s.chars().all(plain) {
            Ok(Self(s.into()))
        } else {
            Err(ParseError::new("gateway name", s, RULE))
        }
    }
}

text_form!(Label, ClusterName, GatewayName, ServiceName);

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn names_follow_the_dns_label_rule() {
        for good in ["a", "iad", "us-ashburn-1", "1a"] {
            assert!(good.parse::<ClusterName>().is_ok(), "{good}");
        }
        let long = "a".repeat(64);
        for bad in ["", "-a", "a-", "A", "a_b", "a.b", "ä", &long] {
            assert!(bad.parse::<ClusterName>().is_err(), "{bad}");
        }
    }

    #[test]
    fn a_service_name_is_two_labels() {
        let name: ServiceName = "payments.shop".parse().unwrap();
        assert_eq!((name.service().as_str(), name.namespace().as_str()), ("payments", "shop"));
        for bad in ["payments", "payments.", ".shop", "a.b.c", "a b.c"] {
            let error = bad.parse::<ServiceName>().unwrap_err().to_string();
            assert!(error.contains("SERVICE.NAMESPACE"), "{error}");
        }
    }

    proptest! {
        #[test]
        fn a_name_round_trips(s in "\\PC{0,80}") {
            if let Ok(name) = s.parse::<ServiceName>() {
                prop_assert_eq!(name.to_string(), s);
            }
        }
    }
}
