//! Finds the documents that differ between two revisions of the catalog. No I/O.

use causeway_api::{DocumentChange, KUBERNETES_AUTHOR_SUFFIX};
use causeway_catalog::{Catalog, CatalogEvent, CommandName};
use causeway_documents::{diff_fields, status_to_keep, stored_kind};
use causeway_model::Revision;
use std::collections::{BTreeMap, BTreeSet};

/// The commands that change the spec of a `Federation`, which has no event.
const FEDERATION_COMMANDS: [CommandName; 2] =
    [CommandName::RefuseMember, CommandName::SetFederationMerge];

pub(super) struct CatalogComparison {
    pub(super) changes: Vec<DocumentChange>,
    /// Whether a document has changed several times, so that versions are missing.
    pub(super) has_gap: bool,
}

/// `events` follow `old`, and may go beyond `new`.
pub(super) fn compare(
    old: &Catalog,
    new: &Catalog,
    events: Vec<(Revision, CatalogEvent)>,
) -> CatalogComparison {
    let recent = new.audit().filter(|entry| entry.revision > old.revision());
    let authors: BTreeMap<_, _> = recent.map(|entry| (entry.revision, entry)).collect();
    let mut touched = BTreeMap::<_, BTreeSet<Revision>>::new();
    for (revision, event) in events.into_iter().filter(|(at, _)| *at <= new.revision()) {
        if let Some(document) = document_of(event) {
            touched.entry(document).or_default().insert(revision);
        }
    }
    for (revision, entry) in &authors {
        if FEDERATION_COMMANDS.iter().any(|command| command.as_str() == entry.command) {
            let names = stored_kind("Federation").and_then(|kind| kind.names(new, None, 1).ok());
            for name in names.into_iter().flatten() {
                touched.entry(("Federation", name)).or_default().insert(*revision);
            }
        }
    }
    let mut found = CatalogComparison { changes: Vec::new(), has_gap: false };
    let mut counts = BTreeMap::<u64, usize>::new();
    for ((kind, name), revisions) in touched {
        let [before, after] = [old, new].map(|catalog| stored_kind(kind)?.spec(catalog, &name));
        let is_shared =
            kind == "Export" && after.is_some() && is_held(old, &name) && !is_held(new, &name);
        if before == after && !is_shared {
            continue;
        }
        revisions.iter().for_each(|revision| *counts.entry(revision.0).or_default() += 1);
        found.has_gap |= revisions.len() > 1;
        // A link that a federation creates has no author, and is nobody's to undo.
        let author = revisions.first().and_then(|revision| authors.get(revision));
        let Some(entry) = author.filter(|_| revisions.len() == 1) else { continue };
        let mut fields = Vec::new();
        if let (Some(before), Some(after)) = (&before, &after) {
            fields.extend(
                diff_fields("spec", Some(before), after).into_iter().map(|field| field.path),
            );
        }
        if is_shared {
            fields.push("status.held".to_owned());
        }
        let status = if after.is_none() { status_to_keep(old, kind, &name) } else { None };
        found.changes.push(DocumentChange {
            revision: entry.revision.0,
            documents: 0,
            at: entry.at,
            by: entry.by.clone(),
            from_kubernetes: entry.by.ends_with(KUBERNETES_AUTHOR_SUFFIX),
            kind: kind.to_owned(),
            name,
            fields,
            before,
            after,
            status,
        });
    }
    for change in &mut found.changes {
        change.documents = counts.get(&change.revision).copied().unwrap_or(1);
    }
    found
}

fn is_held(catalog: &Catalog, name: &str) -> bool {
    let export = name.parse().ok().and_then(|service| catalog.export_of(&service));
    export.is_some_and(|export| catalog.is_held(export))
}

fn document_of(event: CatalogEvent) -> Option<(&'static str, String)> {
    Some(match event {
        CatalogEvent::ServiceChanged(name) | CatalogEvent::ServiceRemoved(name) => {
            ("Service", name.to_string())
        }
        CatalogEvent::ExportChanged(name) => ("Export", name.to_string()),
        CatalogEvent::LinkChanged(name) | CatalogEvent::LinkRemoved(name) => {
            ("Link", name.to_string())
        }
        CatalogEvent::AccessChanged(name) => ("AccessPolicy", name.to_string()),
        CatalogEvent::RouteChanged(name) => ("Route", name.to_string()),
        CatalogEvent::AttestorChanged(name) => ("Attestor", name.to_string()),
        CatalogEvent::EgressChanged(name) => ("EgressPolicy", name.to_string()),
        CatalogEvent::ClusterChanged
        | CatalogEvent::GatewaysChanged
        | CatalogEvent::TokensChanged
        | CatalogEvent::KeysChanged
        | CatalogEvent::VipsAllocated => return None,
    })
}
