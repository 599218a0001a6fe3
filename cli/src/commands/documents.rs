//! Documents of resources in files: found, read with the lines they stand on, and sent to be applied.

mod files;
mod limit;
mod send;
mod whitespace;
mod yaml_tree;

pub(super) use files::FileArgs;
pub(super) use send::{apply, check};

use causeway_gateway::admin::api::ResourceDocument;
use serde_json::Value;
use yaml_tree::YamlNode;

/// A document and where it stands.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct SourceDocument {
    /// The file; `-` is standard input.
    pub(super) file: String,
    node: YamlNode,
}

impl SourceDocument {
    /// Its content.
    pub(super) fn value(&self) -> Value {
        self.node.value()
    }

    /// Its kind and name, as far as it says.
    pub(super) fn kind_and_name(&self) -> Option<(String, String)> {
        let value = self.value();
        let kind = value.get("kind")?.as_str()?;
        Some((kind.to_owned(), value.pointer("/metadata/name")?.as_str()?.to_owned()))
    }

    /// Where `path` of it stands: `FILE:LINE`.
    pub(super) fn location(&self, path: &str) -> String {
        format!("{}:{}", self.file, self.node.line_of(path))
    }
}

/// A resource in short: `export/orders.shop`.
pub(super) fn resource_label(kind: &str, name: &str) -> String {
    format!("{}/{name}", kind.to_lowercase())
}

/// Documents as YAML that can be applied.
pub(super) fn yaml(documents: &[ResourceDocument]) -> Result<String, serde_saphyr::ser::Error> {
    let texts: Result<Vec<String>, _> = documents.iter().map(serde_saphyr::to_string).collect();
    Ok(texts?.join("---\n"))
}
