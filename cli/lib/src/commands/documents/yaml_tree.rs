//! A YAML document tree with line numbers.

use super::whitespace::{find_unusual_space, has_block_scalars};
use super::yaml_types::with_standard_tags;
use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Number, Value};
use serde_saphyr::{Spanned, UserMessageFormatter};
use std::fmt;

/// A value and its line number.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct YamlNode {
    pub(super) line: u64,
    pub(super) content: YamlContent,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum YamlContent {
    Scalar(Value),
    List(Vec<YamlNode>),
    /// Entries as key, line of the key, and value.
    Map(Vec<(String, u64, YamlNode)>),
}

/// Parser limits. They also bound alias expansion.
fn options() -> serde_saphyr::Options {
    serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_depth: 32,
            max_aliases: 1_000,
            max_anchors: 1_000,
            max_documents: 200_000,
            max_nodes: 8_000_000,
            max_events: 24_000_000,
        },
        // Treat `no` as a string, since it is a valid name.
        strict_booleans: true,
        // A snippet could reveal a secret.
        with_snippet: false,
    }
}

/// A YAML parse error, with its line if known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct YamlSyntaxError {
    pub(super) line: Option<u64>,
    pub(super) cause: String,
}

impl YamlSyntaxError {
    pub(super) fn at(line: u64, cause: impl Into<String>) -> Self {
        Self { line: Some(line), cause: cause.into() }
    }
}

/// Parses the documents in `text`. Each item of a top-level list counts as a document.
pub(super) fn read(text: &str) -> Result<Vec<YamlNode>, YamlSyntaxError> {
    let read: Result<Vec<YamlNode>, _> =
        serde_saphyr::from_multiple_with_options(&with_standard_tags(text), options());
    if (read.is_err() || !has_block_scalars(text))
        && let Some((line, cause)) = find_unusual_space(text)
    {
        return Err(YamlSyntaxError::at(line, cause));
    }
    let nodes = read.map_err(|error| YamlSyntaxError {
        line: error.location().map(|at| at.line()).filter(|line| *line > 0),
        cause: error.without_snippet().render_with_formatter(&UserMessageFormatter),
    })?;
    let mut documents = Vec::new();
    for node in nodes {
        match node.content {
            YamlContent::List(items) => documents.extend(items),
            _ => documents.push(node),
        }
    }
    Ok(documents)
}

impl YamlNode {
    /// Converts to JSON, dropping line numbers.
    pub(super) fn value(&self) -> Value {
        match &self.content {
            YamlContent::Scalar(value) => value.clone(),
            YamlContent::List(items) => items.iter().map(Self::value).collect(),
            YamlContent::Map(fields) => {
                let fields = fields.iter().map(|(key, _, node)| (key.clone(), node.value()));
                Value::Object(fields.collect::<Map<_, _>>())
            }
        }
    }

    /// The string in the field `key`.
    pub(super) fn text(&self, key: &str) -> Option<&str> {
        match &self.step(key)?.0.content {
            YamlContent::Scalar(value) => value.as_str(),
            _ => None,
        }
    }

    /// The list in the field `items`. For kubectl, it makes an object of any kind a list.
    pub(super) fn items_mut(&mut self) -> Option<&mut Vec<Self>> {
        let YamlContent::Map(fields) = &mut self.content else { return None };
        match &mut fields.iter_mut().find(|(key, ..)| key == "items")?.2.content {
            YamlContent::List(items) => Some(items),
            _ => None,
        }
    }

    /// The line of the node at `path` (`spec.to[1]`), or of its closest existing ancestor.
    pub(super) fn line_of(&self, path: &str) -> u64 {
        let mut node = self;
        let mut line = self.line;
        let mut rest = path;
        while !rest.is_empty() {
            let Some((further, at, left)) = node.step(rest) else { break };
            node = further;
            line = at;
            rest = left;
        }
        line
    }

    /// Follows the first segment of `path`. Returns the child, its line and the remaining path.
    fn step<'a, 'p>(&'a self, path: &'p str) -> Option<(&'a Self, u64, &'p str)> {
        match &self.content {
            YamlContent::Scalar(_) => None,
            YamlContent::List(items) => {
                let (index, rest) = path.strip_prefix('[')?.split_once(']')?;
                let node = items.get(index.parse::<usize>().ok()?)?;
                Some((node, node.line, rest))
            }
            YamlContent::Map(fields) => {
                let path = path.strip_prefix('.').unwrap_or(path);
                // A key may itself contain dots.
                let ends = |key: &str| {
                    let rest = path.strip_prefix(key)?;
                    (rest.is_empty() || rest.starts_with(['.', '['])).then_some(rest)
                };
                fields.iter().find_map(|(key, line, node)| Some((node, *line, ends(key)?)))
            }
        }
    }
}

impl<'de> Deserialize<'de> for YamlNode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Spanned { value, referenced, .. } = Spanned::<YamlContent>::deserialize(deserializer)?;
        Ok(Self { line: referenced.line(), content: value })
    }
}

impl<'de> Deserialize<'de> for YamlContent {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(YamlContentVisitor)
    }
}

struct YamlContentVisitor;

impl<'de> Visitor<'de> for YamlContentVisitor {
    type Value = YamlContent;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a document")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<YamlContent, E> {
        Ok(YamlContent::Scalar(value.into()))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<YamlContent, E> {
        Ok(YamlContent::Scalar(value.into()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<YamlContent, E> {
        Ok(YamlContent::Scalar(value.into()))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<YamlContent, E> {
        let number =
            Number::from_f64(value).ok_or_else(|| E::custom("expected a finite number"))?;
        Ok(YamlContent::Scalar(number.into()))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<YamlContent, E> {
        Ok(YamlContent::Scalar(value.into()))
    }

    fn visit_unit<E: Error>(self) -> Result<YamlContent, E> {
        Ok(YamlContent::Scalar(Value::Null))
    }

    fn visit_none<E: Error>(self) -> Result<YamlContent, E> {
        Ok(YamlContent::Scalar(Value::Null))
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<YamlContent, D::Error> {
        deserializer.deserialize_any(Self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<YamlContent, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element()? {
            items.push(item);
        }
        Ok(YamlContent::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<YamlContent, A::Error> {
        let mut fields = Vec::new();
        while let Some(Spanned { value: key, referenced, .. }) =
            map.next_key::<Spanned<String>>()?
        {
            fields.push((key, referenced.line(), map.next_value()?));
        }
        Ok(YamlContent::Map(fields))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    #[test]
    fn an_error_does_not_name_the_options_of_the_parser() {
        let error = read("a: 1\na: 2\n").unwrap_err();
        assert_eq!(error.line, Some(2));
        assert!(error.cause.starts_with("duplicate mapping key `a` is not allowed"), "{error:?}");
    }

    const TWO: &str = "\
# comment
apiVersion: causeway/v1
kind: Export
metadata: { name: orders.shop }
spec:
  to:
    - phx
    - PHX
  a.b: no
---
kind: Link
spec:
  mergeNamespaces: '*'
  transit: true
  big: 18446744073709551615
  port: 80
";

    #[test]
    fn documents_are_read_with_their_lines() {
        let [export, link] = &read(TWO).unwrap()[..] else { panic!() };
        assert_eq!(export.value()["spec"], json!({ "to": ["phx", "PHX"], "a.b": "no" }));
        let spec = json!({ "mergeNamespaces": "*", "transit": true, "big": u64::MAX, "port": 80 });
        assert_eq!(link.value()["spec"], spec);
        for (path, line) in [
            ("", 2),
            ("kind", 3),
            ("metadata.name", 4),
            ("spec.to", 6),
            ("spec.to[1]", 8),
            ("spec.to[7]", 6),
            ("spec.a.b", 9),
            ("spec.missing", 5),
        ] {
            assert_eq!(export.line_of(path), line, "{path}");
        }
        assert_eq!((link.line_of("spec.transit"), link.line_of("metadata.name")), (14, 11));
    }

    #[test]
    fn lists_json_and_empty_documents_are_accepted() {
        let values =
            |text: &str| read(text).unwrap().iter().map(YamlNode::value).collect::<Vec<_>>();
        assert_eq!(
            values("[{\"kind\": \"A\"}, {\"kind\": \"B\"}]"),
            [json!({ "kind": "A" }), json!({ "kind": "B" })]
        );
        assert_eq!(values("---\n---\nkind: A\n---\n# nothing\n"), [json!({ "kind": "A" })]);
        assert!(values("").is_empty());
    }

    #[test]
    fn invalid_yaml_is_refused_with_its_line() {
        for (text, line) in [("a: 1\nb: [\n", 2), ("a: 1\na: 2\n", 2), ("a:\n\t- b\n", 2)] {
            let error = read(text).unwrap_err();
            assert!(error.line.is_some_and(|found| found >= line), "{text:?}: {error:?}");
        }
        let laughs = format!(
            "a: &a [{}]\nb: &b [{}]\nc: [{}]\n",
            "x,".repeat(100),
            "*a,".repeat(100),
            "*b,".repeat(500)
        );
        assert!(read(&laughs).is_err());
        assert!(read(&"[".repeat(100)).is_err());
        let copied = read("a: 1\nb:\u{a0}2\n").unwrap_err();
        assert!(
            copied.line == Some(2) && copied.cause.contains("non-breaking space"),
            "{copied:?}"
        );
        assert!(read("a: |\n  \u{a0}b\n").is_ok());
        let secret = read("token: cwl1_secret\ntoken: [\n").unwrap_err();
        assert!(!secret.cause.contains("cwl1_secret"), "{secret:?}");
    }

    proptest! {
        #[test]
        fn arbitrary_input_never_panics(
            text in "[-a-c:\\[\\]{}&*#'\"|> \n\t0-9.,!?%@`]{0,200}"
        ) {
            if let Ok(nodes) = read(&text) {
                for node in nodes {
                    node.value();
                    node.line_of("a.b[1]");
                }
            }
        }
    }
}
