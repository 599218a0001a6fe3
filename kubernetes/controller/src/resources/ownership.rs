//! Records which registry documents come from Kubernetes objects. Only these are deleted with their
//! object; documents that operators apply directly are left alone.

use super::translate::DocumentId;
use crate::install_scope::InstallScope;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use std::collections::BTreeMap;

/// The ConfigMap and its key. Each line has the source kind of a document, then its kind and name.
const RECORD: &str = "documents";
const KEY: &str = "documents";

/// The plural of the source kind of each document.
pub(super) type DocumentOrigins = BTreeMap<DocumentId, String>;

pub(super) struct OwnershipRecord {
    client: Client,
    install: InstallScope,
    cached: Option<DocumentOrigins>,
}

impl OwnershipRecord {
    pub(super) fn new(client: Client, install: InstallScope) -> Self {
        Self { client, install, cached: None }
    }

    pub(super) async fn read(&mut self) -> kube::Result<DocumentOrigins> {
        if let Some(cached) = &self.cached {
            return Ok(cached.clone());
        }
        let record = self
            .install
            .api::<ConfigMap>(&self.client)
            .get_opt(&self.install.object_name(RECORD))
            .await?;
        let text = record.and_then(|record| record.data?.remove(KEY)).unwrap_or_default();
        Ok(self.cached.insert(parse(&text)).clone())
    }

    /// Writes the record if it has changed.
    pub(super) async fn write(&mut self, origins: DocumentOrigins) -> kube::Result<()> {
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
    origins.iter().map(|(id, origin)| format!("{origin} {} {}\n", id.kind, id.name)).collect()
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
