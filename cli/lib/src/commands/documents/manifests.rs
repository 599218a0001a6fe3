//! Reads and writes Kubernetes manifests with the meaning that kubectl gives them.
//!
//! kubectl reads a dialect of YAML 1.1, in which `0400` is 256 and `no` is false. Causeway's own
//! documents are YAML 1.2.

mod field_types;
mod parser;
mod scalar;
mod writer;

pub(super) use field_types::check_field_types;
pub(crate) use writer::write_manifests;

use super::whitespace::find_unusual_space;
use super::yaml_tree::{self, YamlContent, YamlNode, YamlSyntaxError};
use causeway_api::API_VERSION;
use serde::de::IgnoredAny;

/// Approximate limit on the memory that the anchors and aliases of a file may expand to.
const MAX_ALIAS_BYTES: usize = 128 << 20;

/// Parses the manifests in `text`. Each item of a top-level sequence counts as one.
pub(super) fn read(text: &str) -> Result<Vec<YamlNode>, YamlSyntaxError> {
    let mut manifests = Vec::new();
    let mut lines_before = 0;
    let mut budget = MAX_ALIAS_BYTES;
    for section in sections(text) {
        let section = section.trim_start_matches('\u{feff}');
        for part in json_objects(section).unwrap_or_else(|| vec![section.to_owned()]) {
            manifests.extend(match own_documents(&part) {
                Some(documents) => documents,
                None => parser::parse(&part, lines_before, &mut budget).map_err(|error| {
                    find_unusual_space(&part).map_or(error, |(line, cause)| {
                        YamlSyntaxError::at(lines_before + line, cause)
                    })
                })?,
            });
            lines_before += part.matches('\n').count() as u64;
        }
        lines_before += 1;
    }
    manifests.iter_mut().for_each(infer_item_kinds);
    Ok(manifests)
}

/// The texts between `---` lines, which kubectl parses separately.
fn sections(text: &str) -> Vec<&str> {
    let mut sections = Vec::new();
    let mut start = 0;
    let mut end = 0;
    let mut follows_directive = false;
    for line in text.split_inclusive('\n') {
        let rest = line.strip_prefix("---").map(str::trim);
        if !follows_directive && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('#')) {
            sections.push(&text[start..end]);
            start = end + line.len();
        }
        end += line.len();
        follows_directive = line.starts_with('%');
    }
    sections.push(&text[start..]);
    sections
}

/// If `text` is a series of JSON objects, returns each as YAML.
fn json_objects(text: &str) -> Option<Vec<String>> {
    text.trim_start().strip_prefix('{')?;
    let mut stream = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    let mut objects = Vec::new();
    let mut start = 0;
    while start < text.len() {
        stream.next()?.ok()?;
        let end = text.len() - text[stream.byte_offset()..].trim_ascii_start().len();
        objects.push(writer::json_to_yaml(&text[start..end]));
        start = end;
    }
    Some(objects)
}

/// The documents in `text` as `causeway apply` reads them, if they are meant for it.
fn own_documents(text: &str) -> Option<Vec<YamlNode>> {
    text.find(API_VERSION)?;
    let is_own = |document: &YamlNode| document.text("apiVersion") == Some(API_VERSION);
    yaml_tree::read(text).ok().filter(|documents| documents.iter().all(is_own))
}

/// Completes the items of a list such as a `PodList`, which may omit their kind and version.
fn infer_item_kinds(list: &mut YamlNode) {
    let kind = list.text("kind").and_then(|kind| kind.strip_suffix("List"));
    let Some((kind, version)) = kind.zip(list.text("apiVersion")) else { return };
    let inferred = [("kind", kind.to_owned()), ("apiVersion", version.to_owned())];
    for item in list.items_mut().into_iter().flatten() {
        if inferred.iter().all(|(key, _)| item.text(key).is_none_or(str::is_empty))
            && let YamlContent::Map(fields) = &mut item.content
        {
            for (key, value) in &inferred {
                let content = YamlContent::Scalar(value.as_str().into());
                fields.push(((*key).to_owned(), item.line, YamlNode { line: item.line, content }));
            }
        }
    }
}

#[cfg(test)]
mod tests;
