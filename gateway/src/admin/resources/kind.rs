//! What a kind of resource is, and how the table calls one without knowing which it is.

use super::decode::{DocumentEnvelope, decode};
use super::plan::{DocumentPlan, PlanContext, PlanStep, diff_fields};
use super::schema;
use super::validation::FieldErrors;
use crate::admin::api::{API_VERSION, ApplyAction, KindInfo, ResourceDocument, ResourceMetadata};
use crate::admin::error::ApiError;
use crate::admin::extract::parse_field;
use causeway_catalog::{Catalog, CommandBody, Refusal};
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::fmt::Display;
use std::marker::PhantomData;
use std::str::FromStr;

/// A kind of resource: how its documents are read, compared with the catalog and made true.
pub(super) trait ResourceKind: 'static {
    /// Its name in documents: `Export`.
    const NAME: &'static str;
    /// Its name in lists: `exports`.
    const PLURAL: &'static str;
    /// What it is, in a sentence.
    const DESCRIPTION: &'static str;
    /// A document of it, in YAML.
    const EXAMPLE: &'static str;
    /// Paths of fields that no answer may repeat. [`ResourceKind::Spec`] does not serialize them.
    const SECRET_PATHS: &'static [&'static str] = &[];

    /// What a resource is called. It is ordered as the catalog orders the resources.
    type Name: FromStr<Err: Display> + Display;
    /// What can be wanted. Unknown fields are refused; a field that is left out has its default, and serializes.
    type Spec: DeserializeOwned + Serialize + JsonSchema;

    /// Tells what is wrong with `spec` although each of its fields has the right form.
    fn validate(_spec: &Self::Spec, _errors: &mut FieldErrors) {}

    /// The first `limit` names after `after`.
    fn names(catalog: &Catalog, after: Option<&Self::Name>, limit: usize) -> Vec<Self::Name>;

    /// What the catalog says of `name`, in the words of a document; nothing when there is no such resource.
    fn read(catalog: &Catalog, name: &Self::Name) -> Option<Self::Spec>;

    /// What is known of `name` beside what is wanted.
    fn status(catalog: &Catalog, name: &Self::Name) -> Map<String, Value>;

    /// What it takes to get from `from` to `to`, which differ. Mistakes that the registry would not find are told.
    fn steps(
        context: &PlanContext,
        name: &Self::Name,
        from: Option<&Self::Spec>,
        to: &Self::Spec,
        errors: &mut FieldErrors,
    ) -> Vec<PlanStep>;

    /// What ends it.
    fn delete_command(name: Self::Name) -> CommandBody;

    /// Why there is nothing to show of `name`.
    fn not_found(name: Self::Name) -> Refusal;
}

/// A [`ResourceKind`] in the table.
pub(super) trait DynResourceKind {
    fn name(&self) -> &'static str;
    fn plural(&self) -> &'static str;
    fn info(&self) -> KindInfo;
    fn page(
        &self,
        catalog: &Catalog,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<ResourceDocument>, ApiError>;
    fn read(&self, catalog: &Catalog, name: &str) -> Result<ResourceDocument, ApiError>;
    fn delete_command(&self, name: &str) -> Result<CommandBody, ApiError>;
    /// Whether the document has the form of this kind.
    fn check(&self, envelope: &DocumentEnvelope, errors: &mut FieldErrors) -> bool;
    /// What the document takes; nothing when it has mistakes.
    fn plan(
        &self,
        context: &PlanContext,
        envelope: &DocumentEnvelope,
        errors: &mut FieldErrors,
    ) -> Option<DocumentPlan>;
}

/// The table's view of `K`.
pub(super) struct KindAdapter<K>(PhantomData<fn() -> K>);

impl<K: ResourceKind> KindAdapter<K> {
    pub(super) const NEW: Self = Self(PhantomData);
}

impl<K: ResourceKind> DynResourceKind for KindAdapter<K> {
    fn name(&self) -> &'static str {
        K::NAME
    }

    fn plural(&self) -> &'static str {
        K::PLURAL
    }

    fn info(&self) -> KindInfo {
        KindInfo {
            name: K::NAME.to_owned(),
            plural: K::PLURAL.to_owned(),
            about: K::DESCRIPTION.to_owned(),
            example: K::EXAMPLE.to_owned(),
            schema: schema::document::<K::Spec>(K::NAME, K::DESCRIPTION),
        }
    }

    fn page(
        &self,
        catalog: &Catalog,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<ResourceDocument>, ApiError> {
        let after: Option<K::Name> = after.map(|after| parse_field("after", after)).transpose()?;
        let names = K::names(catalog, after.as_ref(), limit);
        names.iter().filter_map(|name| document::<K>(catalog, name)).collect()
    }

    fn read(&self, catalog: &Catalog, name: &str) -> Result<ResourceDocument, ApiError> {
        let name: K::Name = parse_field("name", name)?;
        document::<K>(catalog, &name).unwrap_or_else(|| Err(K::not_found(name).into()))
    }

    fn delete_command(&self, name: &str) -> Result<CommandBody, ApiError> {
        Ok(K::delete_command(parse_field("name", name)?))
    }

    fn check(&self, envelope: &DocumentEnvelope, errors: &mut FieldErrors) -> bool {
        read::<K>(envelope, errors).is_some()
    }

    fn plan(
        &self,
        context: &PlanContext,
        envelope: &DocumentEnvelope,
        errors: &mut FieldErrors,
    ) -> Option<DocumentPlan> {
        let (name, to) = read::<K>(envelope, errors)?;
        let from = K::read(&context.catalog, &name);
        let before = from.as_ref().map(|spec| value(spec, errors)).transpose().ok()?;
        let after = value(&to, errors).ok()?;
        let mut planned = DocumentPlan {
            kind: K::NAME,
            name: name.to_string(),
            action: if before.is_none() { ApplyAction::Created } else { ApplyAction::Configured },
            changes: diff_fields("spec", before.as_ref(), &after),
            steps: Vec::new(),
            warnings: Vec::new(),
            before,
            after,
        };
        if planned.changes.is_empty() && from.is_some() {
            planned.action = ApplyAction::Unchanged;
        } else {
            planned.steps = K::steps(context, &name, from.as_ref(), &to, errors);
        }
        Some(planned)
    }
}

/// What the document calls it and says of it.
fn read<K: ResourceKind>(
    envelope: &DocumentEnvelope,
    errors: &mut FieldErrors,
) -> Option<(K::Name, K::Spec)> {
    errors.set_secret_paths(K::SECRET_PATHS);
    let name: Option<K::Name> = match envelope.name.parse() {
        Ok(name) => Some(name),
        Err(error) => {
            let value = Value::from(envelope.name.as_str());
            errors.add("metadata.name", Some(&value), "invalid-value", format!("{error}"));
            None
        }
    };
    let spec: K::Spec = decode(&envelope.spec, "spec", errors)?;
    let before = errors.count();
    K::validate(&spec, errors);
    (errors.count() == before).then_some((name?, spec))
}

fn document<K: ResourceKind>(
    catalog: &Catalog,
    name: &K::Name,
) -> Option<Result<ResourceDocument, ApiError>> {
    let spec = K::read(catalog, name)?;
    let spec = match serde_json::to_value(spec) {
        Ok(Value::Object(spec)) => spec,
        Ok(other) => {
            return Some(Err(ApiError::from_reason("internal", format!("a spec is no mapping but {other}"))));
        }
        Err(error) => return Some(Err(ApiError::from_reason("internal", error))),
    };
    Some(Ok(ResourceDocument {
        api_version: API_VERSION.to_owned(),
        kind: K::NAME.to_owned(),
        metadata: ResourceMetadata { name: name.to_string() },
        spec,
        status: K::status(catalog, name),
    }))
}

fn value(spec: &impl Serialize, errors: &mut FieldErrors) -> Result<Value, ()> {
    serde_json::to_value(spec).map_err(|error| errors.add("spec", None, "internal", error.to_string()))
}
