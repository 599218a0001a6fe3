//! The trait that each resource kind implements, and its type-erased form.

use crate::decode::{DocumentEnvelope, decode};
use crate::diff::diff_fields;
use crate::plan::{DocumentPlan, PlanContext, PlanStep, ResourceDeletion};
use crate::schema;
use crate::unset_fields::{UNSET_FIELD_RULE, first_unset_field};
use crate::validation::FieldErrors;
use causeway_api::{
    API_VERSION, AppliedDocument, ApplyAction, ApplyProgress, KindInfo, ResourceDocument,
    ResourceMetadata,
};
use causeway_catalog::{Catalog, CatalogDocument, CommandRefusal};
use causeway_model::{Defaults, ReasonCode};
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::fmt::Display;
use std::marker::PhantomData;
use std::str::FromStr;
use std::sync::Arc;

/// Why a stored resource cannot be read or deleted.
#[derive(Debug, thiserror::Error)]
pub enum ResourceError {
    /// A name in the request is malformed.
    #[error("{field}: {cause}")]
    InvalidName {
        /// The request field that holds the name.
        field: &'static str,
        /// What is wrong with it.
        cause: String,
    },
    /// The resource does not exist.
    #[error(transparent)]
    NotFound(CommandRefusal),
    /// The spec cannot be serialized.
    #[error("{0}")]
    Internal(String),
}

/// What the documents of a kind affect. It is also the scope of the kind's CRD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KindScope {
    /// Services. Names end with a namespace, and operators may change the documents.
    Namespaced,
    /// The whole cluster, for example what it trusts. Only admins may change the documents.
    Cluster,
}

/// A resource kind: how its documents are decoded, compared with the catalog and applied.
pub(crate) trait ResourceKind: KindStorage + 'static {
    /// Name in documents, such as `Export`.
    const NAME: &str;
    /// Plural name, such as `exports`.
    const PLURAL: &str;
    /// What its documents affect.
    const SCOPE: KindScope;
    /// One-sentence description.
    const DESCRIPTION: &str;
    /// Example document, in YAML.
    const EXAMPLE: &str;
    /// Paths of fields that must never appear in a response. [`KindStorage::Spec`] does not
    /// serialize them.
    const SECRET_PATHS: &'static [&'static str] = &[];

    /// Reports semantic errors in a well-formed `spec`.
    fn validate(_spec: &Self::Spec, _errors: &mut FieldErrors) {}

    /// Returns `spec` as responses show it.
    fn to_json(spec: &Self::Spec) -> serde_json::Result<Value> {
        serde_json::to_value(spec)
    }

    /// Returns what `to` is compared with. It replaces the fields of `stored` that only matter when
    /// the resource is created.
    fn baseline(stored: Self::Spec, _to: &Self::Spec) -> Self::Spec {
        stored
    }

    /// Returns the observed state of `name`.
    fn status(_catalog: &Catalog, _name: &Self::Name) -> Map<String, Value> {
        Map::new()
    }

    /// Returns the steps from `from` to `to`, which differ. Reports errors that the registry would
    /// not detect.
    fn steps(
        context: &PlanContext,
        name: &Self::Name,
        from: Option<&Self::Spec>,
        to: &Self::Spec,
        errors: &mut FieldErrors,
    ) -> Vec<PlanStep>;
}

/// How the catalog holds the resources of a kind.
pub(crate) trait KindStorage {
    /// Type of resource names, ordered as in the catalog.
    type Name: FromStr<Err: Display> + Display;
    /// Desired state. Unknown fields are refused; omitted fields take their defaults, which are
    /// serialized.
    type Spec: DeserializeOwned + Serialize + JsonSchema;

    /// The first `limit` names after `after`.
    fn names(catalog: &Catalog, after: Option<&Self::Name>, limit: usize) -> Vec<Self::Name>;

    /// Returns the current spec of `name`, or `None` if the resource does not exist.
    fn read(catalog: &Catalog, name: &Self::Name) -> Option<Self::Spec>;

    /// Returns how to delete the resource.
    fn deletion(name: Self::Name) -> ResourceDeletion;

    /// Returns the refusal for a resource that does not exist.
    fn not_found(name: Self::Name) -> CommandRefusal;
}

impl<T: CatalogDocument + DeserializeOwned + Serialize + JsonSchema> KindStorage for T {
    type Name = <T as CatalogDocument>::Name;
    type Spec = Arc<T>;

    fn names(catalog: &Catalog, after: Option<&Self::Name>, limit: usize) -> Vec<Self::Name> {
        <T as CatalogDocument>::names(catalog, after, limit)
    }

    fn read(catalog: &Catalog, name: &Self::Name) -> Option<Arc<T>> {
        T::get(catalog, name).cloned()
    }

    fn deletion(name: Self::Name) -> ResourceDeletion {
        T::removal(name).into()
    }

    fn not_found(name: Self::Name) -> CommandRefusal {
        T::unknown(name)
    }
}

/// Read access to the stored resources of one kind.
pub trait StoredKind: Sync {
    /// Name in documents, such as `Export`.
    fn name(&self) -> &'static str;
    /// Plural name, such as `exports`.
    fn plural(&self) -> &'static str;
    /// What its documents affect.
    fn scope(&self) -> KindScope;
    /// The names of the first `limit` resources after the name `after`.
    fn names(
        &self,
        catalog: &Catalog,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, ResourceError>;
    /// The resource `name`.
    fn read(&self, catalog: &Catalog, name: &str) -> Result<ResourceDocument, ResourceError>;
    /// Only the `spec` of the resource `name`, if it exists.
    fn spec(&self, catalog: &Catalog, name: &str) -> Option<Value>;
    /// How to delete the resource `name`.
    fn deletion(&self, name: &str) -> Result<ResourceDeletion, ResourceError>;
}

/// Type-erased [`ResourceKind`], for the table of kinds.
pub(crate) trait DynResourceKind: StoredKind {
    fn info(&self) -> KindInfo;
    /// Whether the document is valid for this kind.
    fn check(&self, envelope: &DocumentEnvelope, errors: &mut FieldErrors) -> bool;
    /// Compares a valid document with `catalog`, as a dry run reports it.
    fn compare(&self, catalog: &Catalog, envelope: &DocumentEnvelope) -> Option<AppliedDocument>;
    /// Returns the document's plan and the resulting spec, or `None` if it has errors.
    fn plan(
        &self,
        context: &PlanContext,
        envelope: &DocumentEnvelope,
        errors: &mut FieldErrors,
    ) -> Option<(DocumentPlan, Value)>;
}

/// Implements [`DynResourceKind`] for `K`.
pub(crate) struct KindAdapter<K>(PhantomData<fn() -> K>);

impl<K: ResourceKind> KindAdapter<K> {
    pub(crate) const NEW: Self = Self(PhantomData);
}

impl<K: ResourceKind> StoredKind for KindAdapter<K> {
    fn name(&self) -> &'static str {
        K::NAME
    }

    fn plural(&self) -> &'static str {
        K::PLURAL
    }

    fn scope(&self) -> KindScope {
        K::SCOPE
    }

    fn names(
        &self,
        catalog: &Catalog,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, ResourceError> {
        let after: Option<K::Name> = after.map(|after| parse_name("after", after)).transpose()?;
        Ok(K::names(catalog, after.as_ref(), limit).iter().map(ToString::to_string).collect())
    }

    fn read(&self, catalog: &Catalog, name: &str) -> Result<ResourceDocument, ResourceError> {
        let name: K::Name = parse_name("name", name)?;
        let Some(spec) = K::read(catalog, &name) else {
            return Err(ResourceError::NotFound(K::not_found(name)));
        };
        let spec = K::to_json(&spec).and_then(serde_json::from_value);
        Ok(ResourceDocument {
            api_version: API_VERSION.to_owned(),
            kind: K::NAME.to_owned(),
            metadata: ResourceMetadata { name: name.to_string() },
            spec: spec.map_err(|error| ResourceError::Internal(error.to_string()))?,
            status: K::status(catalog, &name),
        })
    }

    fn spec(&self, catalog: &Catalog, name: &str) -> Option<Value> {
        K::to_json(&K::read(catalog, &name.parse().ok()?)?).ok()
    }

    fn deletion(&self, name: &str) -> Result<ResourceDeletion, ResourceError> {
        Ok(K::deletion(parse_name("name", name)?))
    }
}

impl<K: ResourceKind> DynResourceKind for KindAdapter<K> {
    fn info(&self) -> KindInfo {
        KindInfo {
            name: K::NAME.to_owned(),
            plural: K::PLURAL.to_owned(),
            about: K::DESCRIPTION.to_owned(),
            example: K::EXAMPLE.to_owned(),
            schema: schema::document::<K::Spec>(K::NAME, K::DESCRIPTION),
        }
    }

    fn check(&self, envelope: &DocumentEnvelope, errors: &mut FieldErrors) -> bool {
        read::<K>(envelope, errors).is_some()
    }

    fn plan(
        &self,
        context: &PlanContext,
        envelope: &DocumentEnvelope,
        errors: &mut FieldErrors,
    ) -> Option<(DocumentPlan, Value)> {
        let (name, to) = read::<K>(envelope, errors)?;
        if context.catalog.defaults() >= Defaults::V0_3
            && let Some(path) = first_unset_field(K::NAME, &envelope.spec)
        {
            errors.add(&path, None, ReasonCode::InvalidValue, UNSET_FIELD_RULE);
            return None;
        }
        let from = K::read(&context.catalog, &name).map(|stored| K::baseline(stored, &to));
        let before = from.as_ref().map(|spec| value::<K>(spec, errors)).transpose().ok()?;
        let after = value::<K>(&to, errors).ok()?;
        let action = required_action(before.as_ref(), &after);
        let steps = match action {
            ApplyAction::Unchanged => Vec::new(),
            _ => K::steps(context, &name, from.as_ref(), &to, errors),
        };
        Some((DocumentPlan { kind: K::NAME, name: name.to_string(), action, steps }, after))
    }

    fn compare(&self, catalog: &Catalog, envelope: &DocumentEnvelope) -> Option<AppliedDocument> {
        let name: K::Name = envelope.name.parse().ok()?;
        let spec: K::Spec = decode(&envelope.spec, "spec", &mut FieldErrors::new(0))?;
        let before = K::read(catalog, &name).map(|stored| K::baseline(stored, &spec));
        let before = before.as_ref().map(K::to_json).transpose().ok()?;
        let after = K::to_json(&spec).ok()?;
        Some(AppliedDocument {
            kind: K::NAME.to_owned(),
            name: name.to_string(),
            action: required_action(before.as_ref(), &after),
            state: ApplyProgress::Planned,
            changes: diff_fields("spec", before.as_ref(), &after),
            done: Vec::new(),
            warnings: Vec::new(),
            before,
            after: Some(after),
        })
    }
}

fn required_action(before: Option<&Value>, after: &Value) -> ApplyAction {
    match before {
        None => ApplyAction::Created,
        Some(before) if before == after => ApplyAction::Unchanged,
        Some(_) => ApplyAction::Configured,
    }
}

/// Decodes and validates the document's name and spec.
fn read<K: ResourceKind>(
    envelope: &DocumentEnvelope,
    errors: &mut FieldErrors,
) -> Option<(K::Name, K::Spec)> {
    errors.set_secret_paths(K::SECRET_PATHS);
    let name: Option<K::Name> = match envelope.name.parse() {
        Ok(name) => Some(name),
        Err(error) => {
            let value = Value::from(envelope.name.as_str());
            errors.add("metadata.name", Some(&value), ReasonCode::InvalidValue, format!("{error}"));
            None
        }
    };
    let spec: K::Spec = decode(&envelope.spec, "spec", errors)?;
    let before = errors.count();
    K::validate(&spec, errors);
    (errors.count() == before).then_some((name?, spec))
}

fn value<K: ResourceKind>(spec: &K::Spec, errors: &mut FieldErrors) -> Result<Value, ()> {
    K::to_json(spec)
        .map_err(|error| errors.add("spec", None, ReasonCode::Internal, error.to_string()))
}

fn parse_name<N: FromStr<Err: Display>>(
    field: &'static str,
    text: &str,
) -> Result<N, ResourceError> {
    text.parse().map_err(|error| ResourceError::InvalidName { field, cause: format!("{error}") })
}
