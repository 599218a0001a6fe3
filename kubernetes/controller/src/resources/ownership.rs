//! Records which registry documents come from Kubernetes objects. Only these are deleted with their
//! object; documents that operators apply directly are left alone.

use super::translate::DocumentId;
use crate::install_scope::InstallScope;
use crate::quota::SharedLimit;
use kube::Client;
use std::collections::BTreeMap;
use tokio::sync::watch;
use tokio::time::Instant;

/// The ConfigMap and its key. Each line has the source kind of a document, then its kind and name.
const RECORD: &str = "documents";
const KEY: &str = "documents";

/// A ConfigMap holds 1 MiB.
pub(super) const SIZE_LIMIT: SharedLimit<'_> =
    SharedLimit { total: 1_040_000, unit: "bytes for the names of objects" };

/// The plural of the source kind of each document.
pub(super) type DocumentOrigins = BTreeMap<DocumentId, String>;

pub(super) struct OwnershipRecord {
    client: Client,
    install: InstallScope,
    /// What the ConfigMap has.
    cached: Option<DocumentOrigins>,
    /// When documents were deleted. They stay in the ConfigMap while the registry's backup has
    /// them, so that they are deleted again after a restore.
    deleted: BTreeMap<DocumentId, Instant>,
    backed_up: watch::Receiver<Option<Instant>>,
}

impl OwnershipRecord {
    pub(super) fn new(
        client: Client,
        install: InstallScope,
        backed_up: watch::Receiver<Option<Instant>>,
    ) -> Self {
        Self { client, install, cached: None, deleted: BTreeMap::new(), backed_up }
    }

    /// Adds `claimed`, and returns all documents that have not been deleted.
    pub(super) async fn add(&mut self, claimed: DocumentOrigins) -> kube::Result<DocumentOrigins> {
        self.deleted.retain(|id, _| !claimed.contains_key(id));
        let mut origins = self.read().await?;
        origins.extend(claimed);
        self.write(origins.clone()).await?;
        origins.retain(|id, _| !self.deleted.contains_key(id));
        Ok(origins)
    }

    pub(super) fn mark_deleted(&mut self, id: DocumentId) {
        self.deleted.insert(id, Instant::now());
    }

    /// Forgets the deleted documents that no restore can bring back.
    pub(super) async fn prune(&mut self) -> kube::Result<()> {
        let backed_up = *self.backed_up.borrow();
        let is_final = |at: &Instant| Some(*at) < backed_up;
        if !self.deleted.values().any(is_final) {
            return Ok(());
        }
        let mut origins = self.read().await?;
        origins.retain(|id, _| !self.deleted.get(id).is_some_and(is_final));
        self.write(origins).await?;
        self.deleted.retain(|_, at| !is_final(at));
        Ok(())
    }

    /// All recorded documents, also deleted ones that a backup may have.
    pub(super) async fn read(&mut self) -> kube::Result<DocumentOrigins> {
        if let Some(cached) = &self.cached {
            return Ok(cached.clone());
        }
        let text = self.install.read_config_map(&self.client, RECORD, KEY).await?;
        Ok(self.cached.insert(parse(&text)).clone())
    }

    /// Writes the record if it has changed.
    async fn write(&mut self, origins: DocumentOrigins) -> kube::Result<()> {
        if self.cached.as_ref() == Some(&origins) {
            return Ok(());
        }
        self.install.apply_config_map(&self.client, RECORD, KEY, serialize(&origins)).await?;
        self.cached = Some(origins);
        Ok(())
    }
}

fn parse(text: &str) -> DocumentOrigins {
    let line = |line: &str| {
        let mut words = line.split(' ').map(str::to_owned);
        let origin = words.next()?;
        let kind = words.next()?;
        let name = words.next()?;
        Some((DocumentId { kind, name }, origin))
    };
    text.lines().filter_map(line).collect()
}

fn serialize(origins: &DocumentOrigins) -> String {
    origins.iter().map(|(id, origin)| line(id, origin)).collect()
}

pub(super) fn line(id: &DocumentId, origin: &str) -> String {
    format!("{origin} {} {}\n", id.kind, id.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_round_trips() {
        let id =
            |kind: &str, name: &str| DocumentId { kind: kind.to_owned(), name: name.to_owned() };
        let origins = DocumentOrigins::from([
            (id("Export", "orders.shop"), "serviceexports".to_owned()),
            (id("Route", "a-http.shop"), "httproutes".to_owned()),
        ]);
        assert_eq!(parse(&serialize(&origins)), origins);
        assert_eq!(parse(""), DocumentOrigins::new());
    }
}
