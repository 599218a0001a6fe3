//! Replaces Kubernetes objects of Causeway's own kinds with their documents.

use super::SourceDocument;
use super::yaml_tree::{YamlContent, YamlNode};
use crate::error::CliError;
use anyhow::Result;
use causeway_documents::kubernetes::{OBJECT_API_VERSION, to_document};
use causeway_model::ReasonCode;
use serde_json::Value;

/// Also unpacks the lists that kubectl prints.
pub(super) fn convert(found: Vec<SourceDocument>) -> Result<Vec<SourceDocument>> {
    let unpack = |one: SourceDocument| match one.node.text("kind") {
        Some(kind) if kind.ends_with("List") => one.into_objects(),
        _ => vec![one],
    };
    let mut documents: Vec<_> = found.into_iter().flat_map(unpack).collect();
    let mut errors = Vec::new();
    for found in &mut documents {
        if found.node.text("apiVersion") != Some(OBJECT_API_VERSION) {
            continue;
        }
        match to_document(&found.value()) {
            Ok(document) => found.node = with_lines(document, &found.node),
            Err(error) => errors.push(format!("{}: {error}", found.location(""))),
        }
    }
    if errors.is_empty() {
        return Ok(documents);
    }
    let failure = CliError::new(ReasonCode::InvalidDocuments, "cannot convert the objects");
    Err(failure.causes(errors).into())
}

/// `value`, with the lines that its parts have in `original`.
fn with_lines(value: Value, original: &YamlNode) -> YamlNode {
    let content = match (value, &original.content) {
        (Value::Object(fields), YamlContent::Map(known)) => {
            let entry = |(key, value): (String, Value)| match known
                .iter()
                .find(|(other, ..)| *other == key)
            {
                Some((_, line, node)) => (key, *line, with_lines(value, node)),
                None => (
                    key,
                    original.line,
                    YamlNode { content: YamlContent::Scalar(value), ..*original },
                ),
            };
            YamlContent::Map(fields.into_iter().map(entry).collect())
        }
        (Value::Array(items), YamlContent::List(known)) if items.len() == known.len() => {
            let items = items.into_iter().zip(known).map(|(item, node)| with_lines(item, node));
            YamlContent::List(items.collect())
        }
        (value, _) => YamlContent::Scalar(value),
    };
    YamlNode { line: original.line, content }
}
