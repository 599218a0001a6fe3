//! `causeway explain`: describes document fields from their schemas, without contacting a gateway.

use crate::error::CliError;
use crate::output::{OutputArgs, TextTable};
use anyhow::Result;
use causeway_api::KindInfo;
use causeway_documents::kinds;
use serde_json::Value;

const AFTER_HELP: &str = "With -o json, prints the kind's JSON Schema (draft 2020-12), for use in \
    editors and CI.\n\nExamples:\n  causeway explain\n  causeway explain link\n  causeway explain \
    export -o json > export.schema.json";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// The kind to describe; lists all kinds if omitted
    #[arg(value_name = "KIND")]
    kind: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        let kinds = kinds();
        let Some(name) = &self.kind else {
            return self.output.show(&kinds, |kinds| list(kinds));
        };
        let same = |known: &str| known.eq_ignore_ascii_case(name);
        match kinds.iter().find(|kind| same(&kind.name) || same(&kind.plural)) {
            Some(kind) => self.output.show(&kind.schema, |_| explain(kind)),
            None => {
                let names: Vec<&str> = kinds.iter().map(|kind| kind.name.as_str()).collect();
                let failure = CliError::new("kind-unknown", format!("unknown kind {name:?}"));
                Err(failure.fix(format!("one of {}", names.join(", "))).into())
            }
        }
    }
}

fn list(kinds: &[KindInfo]) -> String {
    let mut table = TextTable::new(["KIND", "PLURAL", "ABOUT"]);
    for kind in kinds {
        table.row([&kind.name, &kind.plural, &kind.about]);
    }
    table.to_string()
}

/// Renders a kind's description, fields and example.
fn explain(kind: &KindInfo) -> String {
    let heading = wrap(&format!("{}: {}", kind.name, kind.about), 100).join("\n");
    let mut text = format!("{heading}\n\nFields of spec:\n");
    fields(kind.schema.pointer("/properties/spec/properties"), 2, &mut text);
    text.push_str("\nOmitted fields take their defaults. `status` is read-only.\n\nExample:\n");
    for line in kind.example.lines() {
        text.push_str(&format!("  {line}\n"));
    }
    text
}

/// Maximum length of an inline type summary. Longer types list their fields on separate lines.
const MAX_INLINE_TYPE_LEN: usize = 90;

/// Appends each of `properties` at `indent` columns, followed by its description and default.
fn fields(properties: Option<&Value>, indent: usize, text: &mut String) {
    for (name, schema) in properties.and_then(Value::as_object).into_iter().flatten() {
        let inner =
            if type_summary(schema).len() > MAX_INLINE_TYPE_LEN { inner(schema) } else { None };
        let form = if inner.is_some() { outline(schema) } else { type_summary(schema) };
        let below = indent + 4;
        let mut lines = wrap(&form, 100).into_iter();
        text.push_str(&format!("{:indent$}{name}  {}\n", "", lines.next().unwrap_or_default()));
        lines.for_each(|line| text.push_str(&format!("{:1$}{line}\n", "", below + 2)));
        for line in wrap(schema.get("description").and_then(Value::as_str).unwrap_or_default(), 88)
        {
            text.push_str(&format!("{:below$}{line}\n", ""));
        }
        if let Some(default) = schema.get("default").filter(|default| !default.is_null()) {
            text.push_str(&format!("{:below$}default: {default}\n", ""));
        }
        fields(inner, below, text);
    }
}

/// The properties of a mapping, or of a list's items.
fn inner(schema: &Value) -> Option<&Value> {
    schema.get("properties").or_else(|| schema.get("items")?.get("properties"))
}

/// The type summary for a schema whose fields are listed below it.
fn outline(schema: &Value) -> String {
    if schema.get("items").is_some() {
        list_summary(schema, "mappings with")
    } else {
        "mapping with".to_owned()
    }
}

/// Summarizes the type of a schema.
fn type_summary(schema: &Value) -> String {
    let alternatives =
        ["anyOf", "oneOf"].iter().find_map(|key| schema.get(*key)).and_then(Value::as_array);
    if let Some(alternatives) = alternatives {
        return alternatives.iter().map(type_summary).collect::<Vec<_>>().join(" | ");
    }
    if let Some(value) = schema.get("const") {
        return value.to_string();
    }
    if let Some(values) = schema.get("enum").and_then(Value::as_array) {
        return values.iter().map(Value::to_string).collect::<Vec<_>>().join(" | ");
    }
    match schema.get("type") {
        Some(Value::Array(types)) => {
            let named: Vec<&str> =
                types.iter().filter_map(Value::as_str).filter(|name| *name != "null").collect();
            named.join(" | ")
        }
        Some(Value::String(kind)) if kind == "array" => list_summary(
            schema,
            &schema.get("items").map_or_else(|| "anything".to_owned(), type_summary),
        ),
        Some(Value::String(kind)) if kind == "object" && schema.get("properties").is_some() => {
            let fields = schema.get("properties").and_then(Value::as_object);
            let fields: Vec<String> = fields
                .into_iter()
                .flatten()
                .map(|(name, schema)| format!("{name}: {}", type_summary(schema)))
                .collect();
            format!("{{ {} }}", fields.join(", "))
        }
        Some(Value::String(kind)) => {
            schema.get("title").and_then(Value::as_str).unwrap_or(kind).to_owned()
        }
        _ => "anything".to_owned(),
    }
}

fn list_summary(schema: &Value, items: &str) -> String {
    let bound = |name: &str| schema.get(name).and_then(Value::as_u64);
    match (bound("minItems").unwrap_or(0), bound("maxItems")) {
        (0, None) => format!("list of {items}"),
        (0, Some(most)) => format!("list of at most {most} of {items}"),
        (least, Some(most)) => format!("list of {least} to {most} of {items}"),
        (least, None) => format!("list of at least {least} of {items}"),
    }
}

/// Wraps `text` at `width` characters without splitting words.
fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= width => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    mod reference;

    use super::*;

    #[test]
    fn every_kind_is_explained_with_types_defaults_limits_and_an_example() {
        for kind in kinds() {
            let text = explain(&kind);
            // Below the heading, this word is the type of a field without a schema.
            assert!(!text.split_once("Fields of spec:").unwrap().1.contains("anything"), "{text}");
            assert!(text.contains("\nExample:\n  apiVersion: causeway/v1\n"), "{text}");
            assert!(text.lines().all(|line| line.chars().count() <= 140), "{text}");
        }
        let text = |name: &str| explain(kinds().iter().find(|kind| kind.name == name).unwrap());
        for part in [
            "  rules  list of at most 64 of mappings with\n",
            "\n      from  list of 1 to 64 of mappings with\n",
            "\n          spiffeId  SPIFFE ID\n",
            "when  { claims: NAME: list of values, headers: NAME: list of values }\n",
        ] {
            assert!(text("AccessPolicy").contains(part), "{part}: {}", text("AccessPolicy"));
        }
        assert!(
            text("Export").contains("  to  list of 1 to 1000 of cluster name | \"*\"\n"),
            "{}",
            text("Export")
        );
        assert!(
            text("Service").contains("  ports  list of at most 64 of port\n"),
            "{}",
            text("Service")
        );
        for part in [
            "default: \"serve-last\"",
            "default: \"*\"",
            "{ ejectAfter: duration }",
            "\"fence\"",
            "  token  string\n",
        ] {
            assert!(text("Link").contains(part), "{part}: {}", text("Link"));
        }
    }

    #[test]
    fn lines_break_between_words() {
        assert_eq!(wrap("one two three", 7), ["one two", "three"]);
        assert!(wrap("", 7).is_empty());
    }
}
