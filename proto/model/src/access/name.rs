//! Policy names and targets.

use crate::text::text_form;
use crate::{Label, ParseError, ServiceName};
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::str::FromStr;

/// The name of a policy: `NAME.NAMESPACE`, two DNS labels like the name of a service.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[serde(try_from = "String", into = "String")]
pub struct PolicyName(ServiceName);

impl PolicyName {
    /// Its namespace.
    pub fn namespace(&self) -> &Label {
        self.0.namespace()
    }
}

impl FromStr for PolicyName {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        const RULE: &str =
            "expected NAME.NAMESPACE, two DNS labels, for example payments-callers.shop";
        text.parse().map(Self).map_err(|_| ParseError::new("policy name", text, RULE))
    }
}

/// The services that a policy applies to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[serde(try_from = "String", into = "String")]
pub enum AccessTarget {
    /// One service: `payments.shop`.
    Service(ServiceName),
    /// All current and future services of a namespace: `*.shop`.
    #[display("*.{_0}")]
    Namespace(Label),
    /// All current and future services of the cluster.
    #[display("*.*")]
    Cluster,
}

impl AccessTarget {
    /// Whether the target includes `service`.
    pub fn covers(&self, service: &ServiceName) -> bool {
        match self {
            Self::Service(name) => name == service,
            Self::Namespace(namespace) => namespace == service.namespace(),
            Self::Cluster => true,
        }
    }
}

impl FromStr for AccessTarget {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        const RULE: &str = "expected SERVICE.NAMESPACE, or *.NAMESPACE for all services of a \
            namespace, for example payments.shop or *.shop; *.* is the whole cluster";
        let parsed = match text.strip_prefix("*.") {
            Some("*") => Ok(Self::Cluster),
            Some(namespace) => namespace.parse().map(Self::Namespace),
            None => text.parse().map(Self::Service),
        };
        parsed.map_err(|_| ParseError::new("service", text, RULE))
    }
}

text_form!(PolicyName, AccessTarget);
