//! Reads, sets and removes the documents of [`crate::document_kinds`].

use crate::catalog::{CommandEffect, done};
use crate::command::documents::*;
use crate::document_kinds::with_document_kinds;
use crate::{
    Catalog, CatalogEvent, CatalogLimit, ChangeIf, CommandBody, CommandRefusal, Precondition,
    ResourceChange, RouteRecord,
};
use causeway_model::{ParseError, Revision, Route};
use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

/// The spec of a document that the catalog stores unchanged.
pub trait CatalogDocument {
    /// The type of its name.
    type Name: Clone + Display + FromStr<Err = ParseError>;

    /// The document `name`.
    fn get<'a>(catalog: &'a Catalog, name: &Self::Name) -> Option<&'a Arc<Self>>;
    /// The first `limit` names after `after`.
    fn names(catalog: &Catalog, after: Option<&Self::Name>, limit: usize) -> Vec<Self::Name>;
    /// The command that sets `name` to `to` if it is still `from`.
    fn change(name: Self::Name, from: Option<Arc<Self>>, to: Arc<Self>) -> ChangeIf;
    /// The command that removes `name`.
    fn removal(name: Self::Name) -> CommandBody;
    /// The refusal if `name` does not exist.
    fn unknown(name: Self::Name) -> CommandRefusal;
}

/// The form in which a spec is stored.
trait DocumentRecord<T> {
    fn replacing(previous: Option<&Self>, spec: Arc<T>, revision: Revision) -> Self;
    fn spec(&self) -> &Arc<T>;
}

impl<T> DocumentRecord<T> for Arc<T> {
    fn replacing(_: Option<&Self>, spec: Self, _: Revision) -> Self {
        spec
    }

    fn spec(&self) -> &Self {
        self
    }
}

impl DocumentRecord<Route> for RouteRecord {
    fn replacing(previous: Option<&Self>, route: Arc<Route>, revision: Revision) -> Self {
        Self { created: previous.map_or(revision, |previous| previous.created), route }
    }

    fn spec(&self) -> &Arc<Route> {
        &self.route
    }
}

type HandlerResult = Result<CommandEffect, CommandRefusal>;

macro_rules! handlers {
    ($($kind:ident by $name:ident {
        $(#[$set_doc:meta])* $set:ident($field:ident), $(#[$remove_doc:meta])* $remove:ident,
    }
    event($event:ident)
    storage($map:ident, $limit:ident, $unknown:ident $(, $index:ident)?);)*) => {
        $(impl CatalogDocument for causeway_model::$kind {
            type Name = causeway_model::$name;

            fn get<'a>(catalog: &'a Catalog, name: &Self::Name) -> Option<&'a Arc<Self>> {
                catalog.$map.get(name).map(DocumentRecord::spec)
            }

            fn names(all: &Catalog, after: Option<&Self::Name>, limit: usize) -> Vec<Self::Name> {
                all.$map.after(after).take(limit).map(|(name, _)| name.clone()).collect()
            }

            fn change(name: Self::Name, from: Option<Arc<Self>>, $field: Arc<Self>) -> ChangeIf {
                ChangeIf::new(Precondition::$kind(from), $set { name, $field })
            }

            fn removal(name: Self::Name) -> CommandBody {
                $remove { name }.into()
            }

            fn unknown(name: Self::Name) -> CommandRefusal {
                CommandRefusal::$unknown { name }
            }
        }

        impl $set {
            pub(crate) fn apply(&self, catalog: &mut Catalog) -> HandlerResult {
                let Self { name, $field: spec } = self;
                catalog.require_facts()?;
                let previous = catalog.$map.get(name);
                match previous {
                    Some(previous) if previous.spec() == spec => return Ok(done([])),
                    Some(_) => {}
                    None => CatalogLimit::$limit.check(catalog.$map.len() + 1)?,
                }
                let record = DocumentRecord::replacing(previous, spec.clone(), catalog.revision);
                $(catalog.$index(name, Some(spec))?;)?
                catalog.$map.insert(name.clone(), record);
                Ok(done([CatalogEvent::$event(name.clone())]))
            }
        }

        impl $remove {
            pub(crate) fn apply(&self, catalog: &mut Catalog) -> HandlerResult {
                let name = self.name.clone();
                catalog.require_facts()?;
                if !catalog.$map.contains_key(&name) {
                    return Err(CommandRefusal::$unknown { name });
                }
                $(catalog.$index(&name, None)?;)?
                catalog.$map.remove(&name);
                Ok(done([CatalogEvent::$event(name)]))
            }
        })*

        impl Catalog {
            /// The current state of the resource that `change` applies to.
            pub(super) fn precondition(&self, change: &ResourceChange) -> Precondition {
                match change {
                    ResourceChange::DeclarePorts(c) => self.service_precondition(&c.service),
                    ResourceChange::DefineService(c) => self.service_precondition(&c.service),
                    ResourceChange::Export(c) => self.export_precondition(&c.service),
                    ResourceChange::Unexport(c) => self.export_precondition(&c.service),
                    ResourceChange::SetLinkPolicy(c) => self.link_precondition(&c.cluster),
                    ResourceChange::PauseLink(c) => self.link_precondition(&c.cluster),
                    $(ResourceChange::$set(c) => {
                        Precondition::$kind(causeway_model::$kind::get(self, &c.name).cloned())
                    })*
                    $(ResourceChange::$remove(c) => {
                        Precondition::$kind(causeway_model::$kind::get(self, &c.name).cloned())
                    })*
                }
            }

            /// `deletion` as a change that can share a batch with others, if it has such a form.
            pub fn conditional_deletion(&self, deletion: &CommandBody) -> Option<ChangeIf> {
                let change: ResourceChange = match deletion {
                    $(CommandBody::$remove(c) => c.clone().into(),)*
                    CommandBody::Unexport(c) => c.clone().into(),
                    _ => return None,
                };
                Some(ChangeIf::new(self.precondition(&change), change))
            }
        }

        impl ChangeIf {
            /// The command for this change alone. A removal takes the form that all releases read.
            pub fn into_command(self) -> CommandBody {
                match self.change {
                    $(ResourceChange::$remove(c) => c.into(),)*
                    _ => self.into(),
                }
            }
        }
    };
}

with_document_kinds!(handlers);
