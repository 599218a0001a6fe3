//! Finds resource documents in files, parses them with line numbers, and sends them to the gateway.

mod files;
mod kubernetes_form;
mod limit;
mod manifests;
mod prune;
mod send;
mod whitespace;
mod yaml_tree;
mod yaml_types;

pub(super) use files::FileArgs;
pub(super) use manifests::write_manifests;
pub(super) use prune::PruneArgs;
pub(super) use send::{check, line, report, request_for, send, submit};

use causeway_api::ResourceDocument;
use serde_json::Value;
use yaml_tree::YamlNode;

/// A document with its source location.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct SourceDocument {
    /// The file name, or `-` for standard input.
    pub(super) file: String,
    node: YamlNode,
}

impl SourceDocument {
    /// The content as JSON.
    pub(super) fn value(&self) -> Value {
        self.node.value()
    }

    /// The objects in this manifest: itself, or the items if it is a list.
    pub(super) fn into_objects(mut self) -> Vec<Self> {
        let Some(items) = self.node.items_mut().map(std::mem::take) else { return vec![self] };
        let objects = |node| Self { file: self.file.clone(), node }.into_objects();
        items.into_iter().flat_map(objects).collect()
    }

    /// The kind and name, if both are present.
    pub(super) fn kind_and_name(&self) -> Option<(String, String)> {
        let value = self.value();
        let kind = value.get("kind")?.as_str()?;
        Some((kind.to_owned(), value.pointer("/metadata/name")?.as_str()?.to_owned()))
    }

    /// The location of the field at `path`, as `FILE:LINE`.
    pub(super) fn location(&self, path: &str) -> String {
        format!("{}:{}", self.file, self.node.line_of(path))
    }
}

/// Formats a resource as `export/orders.shop`.
pub(super) fn resource_label(kind: &str, name: &str) -> String {
    format!("{}/{name}", kind.to_lowercase())
}

/// Serializes documents as YAML that can be applied.
pub(super) fn yaml(documents: &[ResourceDocument]) -> Result<String, serde_saphyr::ser::Error> {
    let texts: Result<Vec<String>, _> = documents.iter().map(crate::output::to_yaml).collect();
    Ok(texts?.join("---\n"))
}
