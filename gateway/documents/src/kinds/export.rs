//! The `Export` kind: the clusters that a service is offered to.

use crate::kind::{KindScope, KindStorage, ResourceKind};
use crate::plan::{PlanContext, PlanStep, ResourceDeletion};
use crate::string_values::AsString;
use crate::validation::FieldErrors;
use causeway_catalog::{
    Catalog, CatalogLimit, CommandRefusal, DefineService, ExportTo, Precondition, Unexport,
};
use causeway_model::{ClusterName, ClusterSelector, PortSet, ServiceHandle, ServiceName};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::str::FromStr;

pub(super) struct ExportKind;

/// Wildcard for every linked cluster.
pub const ALL_CLUSTERS: &str = "*";

/// Returns the targets in `to`: cluster names, `*` for every linked cluster, and `{SELECTOR}`.
pub fn target_clusters(to: &ExportTo) -> Vec<String> {
    if *to == ExportTo::All {
        return vec![ALL_CLUSTERS.to_owned()];
    }
    let selector = to.selector().map(|selector| format!("{{{selector}}}"));
    to.named().iter().map(ToString::to_string).chain(selector).collect()
}

/// Spec of an export.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "ExportSpecFields", into = "ExportSpecFields")]
#[schemars(with = "ExportSpecFields")]
pub(super) struct ExportSpec(ExportTo);

/// Spec of an export.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct ExportSpecFields {
    /// The clusters to offer the service to, which need not be linked yet; ["*"] means all current
    /// and future linked clusters. With a clusterSelector, the default does not apply.
    #[serde(deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "targets_schema", extend("default" = [ALL_CLUSTERS]))]
    to: Option<ExportTargets>,
    /// Offers the service to the federation members with these labels, such as env=prod,region!=eu,
    /// in addition to the clusters named in `to`.
    #[serde(deserialize_with = "not_null", skip_serializing_if = "Option::is_none")]
    cluster_selector: Option<ClusterSelector>,
}

/// Refuses an empty field, which would export to every cluster.
fn not_null<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    T::deserialize(deserializer).map(Some)
}

impl TryFrom<ExportSpecFields> for ExportSpec {
    type Error = &'static str;

    fn try_from(fields: ExportSpecFields) -> Result<Self, Self::Error> {
        let to = fields.to.map(|targets| targets.0);
        if to == Some(ExportTo::All) && fields.cluster_selector.is_some() {
            return Err("\"*\" means every linked cluster: remove it or the clusterSelector");
        }
        let named = to.map(|to| to.named().clone()).unwrap_or_default();
        Ok(Self(ExportTo::new(named, fields.cluster_selector)))
    }
}

impl From<ExportSpec> for ExportSpecFields {
    fn from(ExportSpec(to): ExportSpec) -> Self {
        let has_list = to.selector().is_none() || !to.named().is_empty();
        Self {
            to: has_list.then(|| ExportTargets(ExportTo::new(to.named().clone(), None))),
            cluster_selector: to.selector().cloned(),
        }
    }
}

/// The list of targets in document form.
struct ExportTargets(ExportTo);

/// One cluster, or all of them.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
enum ExportTarget {
    #[display("{ALL_CLUSTERS}")]
    All,
    Cluster(ClusterName),
}

impl FromStr for ExportTarget {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == ALL_CLUSTERS {
            return Ok(Self::All);
        }
        text.parse()
            .map(Self::Cluster)
            .map_err(|error| format!("{error}; \"*\" means every linked cluster"))
    }
}

impl Serialize for ExportTargets {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(target_clusters(&self.0))
    }
}

impl<'de> Deserialize<'de> for ExportTargets {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let named = Vec::<AsString<ExportTarget>>::deserialize(deserializer)?;
        let clusters: BTreeSet<ClusterName> = named
            .iter()
            .filter_map(|AsString(target)| match target {
                ExportTarget::All => None,
                ExportTarget::Cluster(name) => Some(name.clone()),
            })
            .collect();
        let has_wildcard = named.iter().any(|AsString(target)| *target == ExportTarget::All);
        match (has_wildcard, clusters.is_empty()) {
            (true, true) => Ok(Self(ExportTo::All)),
            (false, false) => Ok(Self(ExportTo::Clusters(clusters))),
            (true, false) => Err(D::Error::custom(
                "\"*\" means every linked cluster: use it alone, or list only cluster names",
            )),
            (false, true) => Err(D::Error::custom(
                "the list is empty: name clusters, omit it to export to every linked cluster, or \
                 delete the export",
            )),
        }
    }
}

fn targets_schema(generator: &mut SchemaGenerator) -> Schema {
    let cluster = AsString::<ClusterName>::json_schema(generator);
    json_schema!({
        "type": "array",
        "items": { "anyOf": [cluster, { "const": ALL_CLUSTERS }] },
        "minItems": 1,
        "maxItems": CatalogLimit::ExportClusters.limit(),
    })
}

impl ResourceKind for ExportKind {
    const NAME: &str = "Export";
    const PLURAL: &str = "exports";
    const SCOPE: KindScope = KindScope::Namespaced;
    const DESCRIPTION: &str =
        "Offers a service of this cluster to linked clusters. It has the same name as the service.";
    const EXAMPLE: &str = "\
apiVersion: causeway/v1
kind: Export
metadata:
  name: orders.shop
spec:
  to: [phx, lhr]
";

    fn status(catalog: &Catalog, name: &ServiceName) -> Map<String, Value> {
        let Some(export) = catalog.export_of(name) else { return Map::new() };
        let not_linked = Vec::from_iter(catalog.unlinked_targets(&export.to));
        let fields =
            [("handle", json!(export.handle.to_string())), ("notLinked", json!(not_linked))];
        let held = catalog.is_held(export).then_some(("held", Value::Bool(true)));
        fields.into_iter().chain(held).map(|(name, value)| (name.to_owned(), value)).collect()
    }

    fn steps(
        context: &PlanContext,
        name: &ServiceName,
        from: Option<&ExportSpec>,
        to: &ExportSpec,
        _: &mut FieldErrors,
    ) -> Vec<PlanStep> {
        let was = |to: Option<&ExportTo>| Precondition::Export(to.cloned());
        let export = |before, to: ExportTo| {
            let handle = ServiceHandle(rand::random_range(1..=u64::MAX));
            PlanStep::change(
                "spec.to",
                before,
                causeway_catalog::Export { service: name.clone(), handle, to },
            )
        };
        let known = from.map(|from| &from.0);
        let (Some(ExportTo::Clusters(from)), ExportTo::Clusters(to)) = (known, &to.0) else {
            // Documents can come in any order, so exporting an unknown service creates a
            // placeholder without ports.
            let service = || DefineService {
                service: name.clone(),
                ports: PortSet::default(),
                failover: false,
            };
            let placeholder = context.catalog.service(name).is_none()
                && !context.batch_contains("Service", &name.to_string());
            let placeholder = placeholder
                .then(|| PlanStep::change("metadata.name", Precondition::Service(None), service()));
            return placeholder.into_iter().chain([export(was(known), to.0.clone())]).collect();
        };
        // An export command adds to the existing clusters. The handle is kept as long as one
        // cluster remains.
        let new: BTreeSet<ClusterName> = to.difference(from).cloned().collect();
        let old: BTreeSet<ClusterName> = from.difference(to).cloned().collect();
        let unexport = |before, from| {
            PlanStep::change(
                "spec.to",
                before,
                Unexport { service: name.clone(), from: Some(from) },
            )
        };
        match (new.is_empty(), old.is_empty()) {
            (true, true) => Vec::new(),
            (false, true) => vec![export(was(known), ExportTo::Clusters(new))],
            (true, false) => vec![unexport(was(known), old)],
            // If some clusters stay, remove the old ones first to make room for the new ones.
            (false, false) if old.len() < from.len() => {
                let left = ExportTo::Clusters(from.difference(&old).cloned().collect());
                vec![unexport(was(known), old), export(was(Some(&left)), ExportTo::Clusters(new))]
            }
            (false, false) => {
                let all = ExportTo::Clusters(from.union(&new).cloned().collect());
                vec![export(was(known), ExportTo::Clusters(new)), unexport(was(Some(&all)), old)]
            }
        }
    }
}

impl KindStorage for ExportKind {
    type Name = ServiceName;
    type Spec = ExportSpec;

    fn names(catalog: &Catalog, after: Option<&ServiceName>, limit: usize) -> Vec<ServiceName> {
        let names = catalog.exports().map(|export| &export.service);
        names.filter(|name| after.is_none_or(|after| *name > after)).take(limit).cloned().collect()
    }

    fn read(catalog: &Catalog, name: &ServiceName) -> Option<ExportSpec> {
        catalog.export_of(name).map(|export| ExportSpec(export.to.clone()))
    }

    fn deletion(service: ServiceName) -> ResourceDeletion {
        Unexport { service, from: None }.into()
    }

    fn not_found(service: ServiceName) -> CommandRefusal {
        CommandRefusal::NotExported { service }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selector_never_turns_into_all_clusters() {
        let read = |spec: &Value| ExportSpec::deserialize(spec).map(|spec| json!(spec)).ok();
        assert_eq!(read(&json!({})), Some(json!({ "to": ["*"] })));
        for spec in
            [json!({ "clusterSelector": "a=b" }), json!({ "clusterSelector": "a", "to": ["phx"] })]
        {
            assert_eq!(read(&spec), Some(spec));
        }
        for selector in [json!(null), json!(""), json!({})] {
            assert_eq!(read(&json!({ "clusterSelector": selector })), None);
        }
        assert_eq!(read(&json!({ "clusterSelector": "a=b", "to": ["*"] })), None);
    }
}
