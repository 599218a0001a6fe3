//! Renders the OpenAPI description as Markdown.

use serde_json::Value;

pub(super) fn render(document: &Value) -> String {
    let mut index = Vec::new();
    let mut sections = String::new();
    for (path, methods) in entries(&document["paths"]) {
        for (method, operation) in entries(methods) {
            let title = format!("`{} {path}`", method.to_uppercase());
            let anchor = format!("{method}-{}", path.replace(['/', '{', '}'], ""));
            let summary = text(&operation["summary"]);
            let role = text(&operation["security"][0]["credential"][0]);
            index.push([format!("[{title}](#{anchor})"), summary.to_owned(), role.to_owned()]);
            sections += &format!("\n### {title}\n\n{summary}.\n\n{}", describe(operation));
        }
    }
    sections += "\n## Types\n";
    for (name, schema) in entries(&document["components"]["schemas"]) {
        sections += &format!("\n### {name}\n\n{}\n", text(&schema["description"]));
        sections += &members(schema);
    }
    format!(
        "# Admin API\n\n\
         <!-- Generated: UPDATE_GOLDEN=1 cargo test -p causeway-gateway-admin openapi -->\n\n\
         {}\n\n\
         [openapi.json](openapi.json) describes the same in OpenAPI 3.1. See also\n\
         [credentials](../credentials.md) and [limits](admin-limits.md).\n\n\
         ## Operations\n{}{sections}",
        text(&document["info"]["description"]),
        table(["Request", "Purpose", "Role"], index),
    )
}

/// The bodies and parameters of an operation.
fn describe(operation: &Value) -> String {
    let mut list = String::new();
    for (label, body) in [
        ("Body", &operation["requestBody"]),
        ("Response", &operation["responses"]["200"]),
        ("Failure", &operation["responses"]["default"]),
    ] {
        for (media_type, content) in entries(&body["content"]) {
            let kind = content.get("schema").map_or_else(|| "a file".to_owned(), type_name);
            list += &match media_type.as_str() {
                "application/json" => format!("- {label}: {kind}\n"),
                _ => format!("- {label} as `{media_type}`: {kind}\n"),
            };
        }
    }
    let parameters = items(&operation["parameters"]).map(|parameter| {
        field_row(
            text(&parameter["name"]),
            &parameter["schema"],
            parameter["required"] == true,
            &parameter["description"],
        )
    });
    list + &table(["Parameter", "Type", "Meaning"], parameters)
}

/// The fields of a structure, or the variants of an enumeration.
fn members(schema: &Value) -> String {
    let fields = entries(&schema["properties"]).map(|(name, field)| {
        field_row(name, field, is_required(schema, name), &field["description"])
    });
    let variants = items(&schema["oneOf"])
        .map(|variant| [type_name(variant), text(&variant["description"]).to_owned()]);
    table(["Field", "Type", "Meaning"], fields) + &table(["Value", "Meaning"], variants)
}

pub(super) fn is_required(schema: &Value, field: &str) -> bool {
    items(&schema["required"]).any(|name| name == field)
}

fn field_row(name: &str, schema: &Value, required: bool, description: &Value) -> [String; 3] {
    let kind = type_name(schema) + if required { "" } else { ", optional" };
    [format!("`{name}`"), kind, text(description).to_owned()]
}

/// Names the type of a schema, apart from null.
fn type_name(schema: &Value) -> String {
    let schema = schema.pointer("/anyOf/0").unwrap_or(schema);
    if let Some((_, name)) = text(&schema["$ref"]).rsplit_once('/') {
        return format!("[{name}](#{})", name.to_lowercase());
    }
    if let Some(value) = schema.get("const") {
        return format!("`{value}`");
    }
    let fields: Vec<String> = entries(&schema["properties"])
        .map(|(name, field)| format!("`{name}`: {}", type_name(field)))
        .collect();
    let tuple: Vec<String> = items(&schema["prefixItems"]).map(type_name).collect();
    let values = &schema["additionalProperties"];
    match text(schema.pointer("/type/0").unwrap_or(&schema["type"])) {
        "array" if !tuple.is_empty() => format!("list ({})", tuple.join(", ")),
        "array" => format!("list of {}", type_name(&schema["items"])),
        "object" if !fields.is_empty() => format!("{{ {} }}", fields.join(", ")),
        "object" if values.is_object() => format!("map of {}", type_name(values)),
        "" => "any".to_owned(),
        kind => kind.to_owned(),
    }
}

/// A table after an empty line, or nothing if there are no rows.
fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line = |cells: [String; N]| {
        format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|")).join(" | "))
    };
    let rows: String = rows.into_iter().map(line).collect();
    if rows.is_empty() {
        return rows;
    }
    format!("\n| {} |\n|{}\n{rows}", head.join(" | "), " --- |".repeat(N))
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
