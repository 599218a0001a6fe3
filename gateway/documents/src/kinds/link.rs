//! The `Link` kind: the policy for a linked cluster's services, and the token that establishes a
//! new link.

use crate::kind::{KindScope, KindStorage, ResourceKind};
use crate::plan::{PlanContext, PlanStep, ResourceDeletion, StepAction};
use crate::string_values::{AsString, WholeSeconds};
use crate::validation::FieldErrors;
use causeway_catalog::{
    Catalog, CatalogLimit, CommandRefusal, LinkPrecondition, MergeRule, PauseLink, Precondition,
    RemoveLink, SetLinkPolicy,
};
use causeway_model::{ClusterName, Label, ReasonCode, StalePolicy};
use causeway_wire::InviteError;
use causeway_wire::join_token::LinkToken;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::fmt;

pub(super) struct LinkKind;

/// Path of the token in a document.
pub(super) const TOKEN_PATH: &str = "spec.token";
/// Wildcard for all namespaces.
const ALL_NAMESPACES: &str = "*";

/// Spec of a link.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct LinkSpec {
    /// Namespaces in which the peer's services merge with local ones of the same name; "*" means
    /// all, [] means none.
    #[schemars(schema_with = "merge_schema")]
    merge_namespaces: MergeSpec,
    /// How the peer's services are treated while the link is stale: used only if no other cluster
    /// offers them (serve-last), the same until a timeout and then not used (ejectAfter), or not
    /// used at all (fence).
    stale: StaleSpec,
    /// Whether the link is paused. A paused link shares no services.
    paused: bool,
    /// Whether the peer may reach other clusters through this one, and this cluster through the
    /// peer. Must be enabled at both ends of the link.
    transit: bool,
    /// The token printed by `causeway link invite` in the other cluster. It establishes the link
    /// and is ignored once the link exists. It never appears in responses.
    #[serde(skip_serializing)]
    #[schemars(title = "token")]
    token: Option<String>,
}

/// The merge rule in document form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MergeSpec(pub(super) MergeRule);

impl Default for MergeSpec {
    fn default() -> Self {
        Self(MergeRule::All)
    }
}

impl Serialize for MergeSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            MergeRule::All => serializer.serialize_str(ALL_NAMESPACES),
            MergeRule::None => serializer.collect_seq([""; 0]),
            MergeRule::Only(namespaces) => serializer.collect_seq(namespaces),
        }
    }
}

impl<'de> Deserialize<'de> for MergeSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct MergeSpecVisitor;

        impl<'de> Visitor<'de> for MergeSpecVisitor {
            type Value = MergeSpec;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list of namespaces, or \"*\" for all of them")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<MergeSpec, E> {
                match text {
                    ALL_NAMESPACES => Ok(MergeSpec(MergeRule::All)),
                    other => Err(E::custom(format!(
                        "use [{other}] for a list of namespaces, or \"*\" for all of them"
                    ))),
                }
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<MergeSpec, A::Error> {
                let mut namespaces = BTreeSet::new();
                while let Some(AsString(namespace)) = list.next_element::<AsString<Label>>()? {
                    namespaces.insert(namespace);
                }
                let most = CatalogLimit::MergeNamespaces.limit();
                if namespaces.len() > most {
                    return Err(A::Error::custom(format!(
                        "the list has more than {most} namespaces"
                    )));
                }
                Ok(MergeSpec(if namespaces.is_empty() {
                    MergeRule::None
                } else {
                    MergeRule::Only(namespaces)
                }))
            }
        }

        deserializer.deserialize_any(MergeSpecVisitor)
    }
}

pub(super) fn merge_schema(generator: &mut SchemaGenerator) -> Schema {
    let namespace = AsString::<Label>::json_schema(generator);
    let most = CatalogLimit::MergeNamespaces.limit();
    json_schema!({
        "anyOf": [
            { "const": ALL_NAMESPACES },
            { "type": "array", "items": namespace, "maxItems": most }
        ]
    })
}

/// How the peer's services are treated while the link is stale.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum StaleSpec {
    /// Use them only if no other cluster offers the service.
    #[default]
    ServeLast,
    /// Do not use them.
    Fence,
    /// Use them only if no other cluster offers the service, and stop using them after this time.
    #[serde(rename = "ejectAfter")]
    EjectAfter(AsString<WholeSeconds>),
}

impl From<StalePolicy> for StaleSpec {
    fn from(policy: StalePolicy) -> Self {
        match policy {
            StalePolicy::ServeLast => Self::ServeLast,
            StalePolicy::Fence => Self::Fence,
            StalePolicy::EjectAfter { seconds } => {
                Self::EjectAfter(AsString(WholeSeconds(seconds)))
            }
        }
    }
}

impl From<StaleSpec> for StalePolicy {
    fn from(stale: StaleSpec) -> Self {
        match stale {
            StaleSpec::ServeLast => Self::ServeLast,
            StaleSpec::Fence => Self::Fence,
            StaleSpec::EjectAfter(AsString(WholeSeconds(seconds))) => Self::EjectAfter { seconds },
        }
    }
}

impl LinkSpec {
    /// The spec of a newly established link.
    fn initial(&self) -> Self {
        Self { merge_namespaces: self.merge_namespaces.clone(), ..Self::default() }
    }

    /// Converts the spec to the registry's form.
    fn precondition(&self) -> LinkPrecondition {
        LinkPrecondition {
            merge_namespaces: self.merge_namespaces.0.clone(),
            stale: self.stale.into(),
            transit: self.transit,
            paused: self.paused,
        }
    }

    /// Returns the steps from `from` to this spec.
    fn policy_steps(&self, cluster: &ClusterName, from: &Self) -> Vec<PlanStep> {
        let mut steps = Vec::new();
        let mut was = from.precondition();
        let path = [
            ("spec.mergeNamespaces", self.merge_namespaces != from.merge_namespaces),
            ("spec.stale", self.stale != from.stale),
            ("spec.transit", self.transit != from.transit),
        ];
        if let Some((path, _)) = path.into_iter().find(|(_, differs)| *differs) {
            let policy = SetLinkPolicy {
                cluster: cluster.clone(),
                merge_namespaces: self.merge_namespaces.0.clone(),
                stale: self.stale.into(),
                transit: self.transit,
            };
            let next = LinkPrecondition { paused: was.paused, ..self.precondition() };
            steps.push(PlanStep::change(
                path,
                Precondition::Link(Some(std::mem::replace(&mut was, next))),
                policy,
            ));
        }
        if self.paused != from.paused {
            let pause = PauseLink { cluster: cluster.clone(), paused: self.paused };
            steps.push(PlanStep::change("spec.paused", Precondition::Link(Some(was)), pause));
        }
        steps
    }

    /// Returns the token if it can establish the link to `cluster`.
    fn usable_token(
        &self,
        context: &PlanContext,
        cluster: &ClusterName,
        errors: &mut FieldErrors,
    ) -> Option<LinkToken> {
        let Some(token) = &self.token else {
            let rule = format!(
                "there is no link to {cluster} and no token to create one: run `causeway link \
                 invite --for {}` in {cluster} and set the token it prints",
                context.own
            );
            errors.add(TOKEN_PATH, None, ReasonCode::LinkUnknown, rule);
            return None;
        };
        let (reason, rule) = match token.parse::<LinkToken>() {
            Ok(token) => match token_mismatch(&token, context, cluster) {
                None => return Some(token),
                Some(mismatch) => mismatch,
            },
            Err(error) => (error.reason(), error.to_string()),
        };
        errors.add(TOKEN_PATH, Some(&Value::Null), reason, rule);
        None
    }
}

/// Returns why the token cannot establish the link to `cluster`, using local checks only.
fn token_mismatch(
    token: &LinkToken,
    context: &PlanContext,
    cluster: &ClusterName,
) -> Option<(ReasonCode, String)> {
    let core = &token.core;
    let own = &context.own;
    if core.cluster != *cluster {
        let rule = format!(
            "the token is from cluster {}: use that as the link's name, or use a token from \
             {cluster}",
            core.cluster
        );
        return Some((ReasonCode::LinkNameClash, rule));
    }
    let error = if core.cluster == *own {
        InviteError::OwnToken { id: core.id_text(), cluster: own.clone() }
    } else {
        token.check_invites(own, context.now).err()?
    };
    Some((error.reason(), error.to_string()))
}

impl ResourceKind for LinkKind {
    const NAME: &str = "Link";
    const PLURAL: &str = "links";
    const SCOPE: KindScope = KindScope::Cluster;
    const DESCRIPTION: &str = "A link for exchanging traffic and sharing services with \
        another cluster. It has the same name as that cluster.";
    const EXAMPLE: &str = "\
apiVersion: causeway/v1
kind: Link
metadata:
  name: phx
spec:
  mergeNamespaces: [shop]
  stale:
    ejectAfter: 30s
  paused: false
  transit: false
";
    const SECRET_PATHS: &'static [&'static str] = &[TOKEN_PATH];

    fn status(catalog: &Catalog, name: &ClusterName) -> Map<String, Value> {
        let Some(link) = catalog.link(name) else { return Map::new() };
        Map::from_iter([
            ("clusterId".to_owned(), json!(link.peer.id.get())),
            ("trustDomain".to_owned(), json!(link.peer.trust_domain.to_string())),
            ("region".to_owned(), json!(link.peer.locality.region)),
            ("gateways".to_owned(), json!(link.gateways.len())),
            ("pausedByPeer".to_owned(), json!(link.peer_paused)),
            ("establishedAt".to_owned(), json!(link.established_at)),
        ])
    }

    fn steps(
        context: &PlanContext,
        name: &ClusterName,
        from: Option<&LinkSpec>,
        to: &LinkSpec,
        errors: &mut FieldErrors,
    ) -> Vec<PlanStep> {
        if let Some(from) = from {
            // A document that only pauses the link would otherwise let the member serve any name.
            if to.merge_namespaces == MergeSpec::default()
                && from.merge_namespaces != to.merge_namespaces
                && context.catalog.link(name).is_some_and(|link| link.federated)
            {
                let rule = format!(
                    "\"*\", the default, would merge all services of the federation member {name} \
                     with local ones: list the namespaces, use [] for none, or first run \
                     `causeway link set {name} --merge '*'`"
                );
                errors.add("spec.mergeNamespaces", None, ReasonCode::Invalid, rule);
                return Vec::new();
            }
            return to.policy_steps(name, from);
        }
        let Some(token) = to.usable_token(context, name, errors) else { return Vec::new() };
        let accept =
            StepAction::Accept { token: Box::new(token), merge: to.merge_namespaces.0.clone() };
        let mut steps = vec![PlanStep { path: TOKEN_PATH, action: accept }];
        steps.extend(to.policy_steps(name, &to.initial()));
        steps
    }
}

impl KindStorage for LinkKind {
    type Name = ClusterName;
    type Spec = LinkSpec;

    fn names(catalog: &Catalog, after: Option<&ClusterName>, limit: usize) -> Vec<ClusterName> {
        let names = catalog.links().map(|link| &link.peer.name);
        names.filter(|name| after.is_none_or(|after| *name > after)).take(limit).cloned().collect()
    }

    fn read(catalog: &Catalog, name: &ClusterName) -> Option<LinkSpec> {
        catalog.link(name).map(|link| LinkSpec {
            merge_namespaces: MergeSpec(match &link.merge_namespaces {
                MergeRule::Only(namespaces) if namespaces.is_empty() => MergeRule::None,
                rule => rule.clone(),
            }),
            stale: link.stale.into(),
            paused: link.paused,
            transit: link.transit,
            token: None,
        })
    }

    fn deletion(cluster: ClusterName) -> ResourceDeletion {
        RemoveLink { cluster }.into()
    }

    fn not_found(cluster: ClusterName) -> CommandRefusal {
        CommandRefusal::LinkUnknown { cluster }
    }
}
