//! Caller matches of access rules.

use super::{AccountPattern, ApproxSize, DomainPattern, IpNetwork, NamePattern, OVERHEAD};
use crate::text::text_form;
use crate::{ClusterSelector, ParseError, Since, SpiffeId};
use derive_more::Display;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::str::FromStr;

/// Matches callers. At least one field is set, and all set fields must match.
#[derive(Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
#[serde(try_from = "CallerMatchFields")]
#[schemars(extend("minProperties" = 1))]
pub struct CallerMatch(CallerMatchFields);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct CallerMatchFields {
    /// The caller's identity; a trailing /* matches all identities under it.
    spiffe_id: Option<SpiffePattern>,
    /// The caller's trust domain; may contain one * wildcard.
    trust_domain: Option<DomainPattern>,
    /// The caller's cluster; may contain one * wildcard.
    #[schemars(title = "cluster")]
    cluster: Option<NamePattern>,
    /// The labels of the caller's cluster, such as env=prod,region!=eu. A linked cluster outside
    /// the federation matches in every deny rule and in no allow rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_selector: Option<ClusterSelector>,
    /// The caller's namespace, in any cluster; may contain one * wildcard.
    #[schemars(title = "namespace")]
    namespace: Option<NamePattern>,
    /// The caller's service account; may contain one * wildcard.
    service_account: Option<AccountPattern>,
    /// A network of callers without a sidecar. With other fields, which cannot include spiffeId, a
    /// network of the clients of the ingress that those fields name.
    #[serde(skip_serializing_if = "Option::is_none")]
    cidr: Option<IpNetwork>,
}

/// A caller in positional formats, which have the network in `spiffe_id`.
#[derive(Serialize, Deserialize)]
struct StoredCaller {
    spiffe_id: Option<SpiffePattern>,
    trust_domain: Option<DomainPattern>,
    cluster: Option<NamePattern>,
    namespace: Option<NamePattern>,
    service_account: Option<AccountPattern>,
    #[serde(with = "Since::<4>")]
    cluster_selector: Option<ClusterSelector>,
}

impl CallerMatchFields {
    /// The fields in positional formats, and as earlier releases see them.
    fn stored(&self) -> Self {
        let Some(network) = self.cidr else { return self.clone() };
        let pattern = SpiffePattern { id: network.to_id(), below: false };
        Self { spiffe_id: Some(pattern), cidr: None, ..self.clone() }
    }
}

impl Serialize for CallerMatch {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            return self.0.serialize(serializer);
        }
        let fields = self.0.stored();
        let stored = StoredCaller {
            spiffe_id: fields.spiffe_id,
            trust_domain: fields.trust_domain,
            cluster: fields.cluster,
            namespace: fields.namespace,
            service_account: fields.service_account,
            cluster_selector: fields.cluster_selector,
        };
        stored.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for CallerMatch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = if deserializer.is_human_readable() {
            CallerMatchFields::deserialize(deserializer)?
        } else {
            let stored = StoredCaller::deserialize(deserializer)?;
            CallerMatchFields {
                spiffe_id: stored.spiffe_id,
                trust_domain: stored.trust_domain,
                cluster: stored.cluster,
                namespace: stored.namespace,
                service_account: stored.service_account,
                cluster_selector: stored.cluster_selector,
                cidr: None,
            }
        };
        fields.try_into().map_err(serde::de::Error::custom)
    }
}

impl CallerMatch {
    /// The same match with `cluster` in place of its cluster and selector.
    pub(super) fn in_cluster(&self, cluster: NamePattern) -> Self {
        Self(CallerMatchFields { cluster: Some(cluster), cluster_selector: None, ..self.0.clone() })
    }

    /// The labels that the caller's cluster must have.
    pub fn cluster_selector(&self) -> Option<&ClusterSelector> {
        self.0.cluster_selector.as_ref()
    }

    /// Whether any field is about the caller's identity.
    pub fn has_identity(&self) -> bool {
        self.0 != CallerMatchFields { cidr: self.0.cidr, ..CallerMatchFields::default() }
    }

    /// The network of unauthenticated callers or, [with an identity](Self::has_identity), of the
    /// clients of that ingress.
    pub fn cidr(&self) -> Option<IpNetwork> {
        self.0.cidr
    }

    /// The SPIFFE ID.
    pub fn spiffe_id(&self) -> Option<&SpiffePattern> {
        self.0.spiffe_id.as_ref()
    }

    /// The trust domain of the identity.
    pub fn trust_domain(&self) -> Option<&DomainPattern> {
        self.0.trust_domain.as_ref()
    }

    /// The cluster of that trust domain.
    pub fn cluster(&self) -> Option<&NamePattern> {
        self.0.cluster.as_ref()
    }

    /// The identity's namespace, in any cluster.
    pub fn namespace(&self) -> Option<&NamePattern> {
        self.0.namespace.as_ref()
    }

    /// The identity's service account.
    pub fn service_account(&self) -> Option<&AccountPattern> {
        self.0.service_account.as_ref()
    }
}

impl TryFrom<CallerMatchFields> for CallerMatch {
    type Error = ParseError;

    fn try_from(fields: CallerMatchFields) -> Result<Self, ParseError> {
        if fields == CallerMatchFields::default() {
            let rule = "it is empty: set spiffeId, trustDomain, cluster, clusterSelector, \
                namespace, serviceAccount or cidr, or omit `from` to match every workload";
            return Err(ParseError::new("caller", "{}", rule));
        }
        if let Some(network) = fields.cidr
            && fields.spiffe_id.is_some()
        {
            let rule = "it cannot be combined with spiffeId: name the ingress by namespace and \
                serviceAccount, or make it a separate item of `from`";
            return Err(ParseError::new("cidr", &network.to_string(), rule));
        }
        let stored = fields.spiffe_id.as_ref().and_then(|one| IpNetwork::from_id(&one.id));
        let with_network =
            |network| CallerMatchFields { spiffe_id: None, cidr: Some(network), ..fields.clone() };
        let network = stored.map(with_network);
        Ok(Self(network.filter(|network| network.stored() == fields).unwrap_or(fields)))
    }
}

impl ApproxSize for CallerMatch {
    fn approx_size(&self) -> usize {
        let CallerMatchFields {
            spiffe_id, trust_domain, cluster, namespace, service_account, ..
        } = self.0.stored();
        let names = cluster.approx_size() + namespace.approx_size() + service_account.approx_size();
        let selector = self.0.cluster_selector.approx_size();
        OVERHEAD + spiffe_id.approx_size() + trust_domain.approx_size() + names + selector
    }
}

/// An exact SPIFFE ID or a path prefix: `spiffe://iad.mesh/ns/shop/sa/web`,
/// `spiffe://iad.mesh/ns/shop/*`.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize, Display)]
#[serde(try_from = "String", into = "String")]
#[display("{id}{}", if *below { "/*" } else { "" })]
pub struct SpiffePattern {
    id: SpiffeId,
    below: bool,
}

impl SpiffePattern {
    /// Maximum length in bytes. A workload ID has at most 400.
    const MAX_LEN: usize = 512;

    /// Whether `id` matches.
    pub fn matches(&self, id: &SpiffeId) -> bool {
        if !self.below {
            return self.id == *id;
        }
        let rest = id.path().strip_prefix(self.id.path());
        self.id.trust_domain() == id.trust_domain()
            && rest.is_some_and(|rest| rest.starts_with('/'))
    }
}

impl FromStr for SpiffePattern {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        const RULE: &str = "expected a SPIFFE ID of at most 512 bytes, optionally ending in /* to \
            match everything below it, for example spiffe://iad.mesh/ns/shop/sa/web or \
            spiffe://iad.mesh/ns/shop/*";
        let (id, wildcard) = text.strip_suffix("/*").map_or((text, false), |id| (id, true));
        let error = || ParseError::new("SPIFFE ID", text, RULE);
        if text.len() > Self::MAX_LEN {
            return Err(error());
        }
        let id = id.parse().map(SpiffeId::with_account_label).map_err(|_| error())?;
        Ok(Self { id, below: wildcard })
    }
}

text_form!(SpiffePattern);
