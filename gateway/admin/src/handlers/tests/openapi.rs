//! Generates the OpenAPI description from the table of operations and the handlers' signatures.

use crate::authorize::required_role;
use crate::extract::{AuditActor, JsonBody, PathParam, QueryParams};
use crate::request_limits::WATCH_CONTENT_TYPE;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::Method;
use axum::response::Response;
use axum::{Extension, Json};
use causeway_api as api;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};

const JSON: &str = "application/json";
const INTRODUCTION: &str = "\
Every gateway serves this API over HTTPS. A context file has its address (`admin`), the root
certificates to verify it with (`ca`) and a credential. Send the credential in the header
`Authorization: Bearer CREDENTIAL`.

Each operation names the lowest role that may use it. Lower roles get status 403. Applying changes
needs `operator`. Changing Link and Attestor documents, and creating tokens for gateways and
forwarders, needs `admin`. A credential that is limited to namespaces gets filtered lists, and
status 403 for anything else outside them.

Success has status 200. A failure has a 4xx or 5xx status, and a body with a stable `reason`. Later
releases may add fields to responses.";

/// Collects operations and the schemas that they refer to.
pub(crate) struct OpenApiBuilder {
    schemas: SchemaGenerator,
    paths: Value,
    /// The operation that is being added.
    operation: Value,
}

impl OpenApiBuilder {
    pub(crate) fn add<A, H>(&mut self, method: &str, path: &str, summary: &str, _handler: H)
    where
        H: DescribedHandler<A>,
    {
        let words = path.split(['/', '{', '}', '-']).filter(|word| !word.is_empty());
        let words: Vec<&str> = words.skip(1).collect();
        let role = required_role(&method.to_uppercase().parse().unwrap(), path);
        self.operation = json!({
            "operationId": format!("{method}_{}", words.join("_")),
            "summary": summary,
            "security": [{ "credential": [role.to_string()] }],
            "parameters": path.split('/').filter_map(path_parameter).collect::<Value>(),
            "responses": {
                "200": { "description": "Success" },
                "default": { "description": "Failure" },
            },
        });
        self.response::<api::ApiProblem>("default", JSON);
        H::describe(self);
        self.add_raw_bodies(method, path);
        let bodies = [self.operation.get("requestBody"), self.operation.pointer("/responses/200")];
        let is_complete = bodies.iter().flatten().all(|body| body.get("content").is_some());
        assert!(is_complete, "add the types of {method} {path} to add_raw_bodies");
        self.paths[path][method] = self.operation.take();
    }

    /// Adds the bodies that handlers decode or encode themselves, to bound their memory.
    fn add_raw_bodies(&mut self, method: &str, path: &str) {
        match (method, path) {
            ("get", "/v1/services") => {
                self.response::<api::ServicePage>("200", JSON);
                self.response::<api::ServiceEvent>("200", WATCH_CONTENT_TYPE);
            }
            ("get", "/v1/backup") => {
                let file = json!({ "application/octet-stream": {} });
                self.operation["responses"]["200"]["content"] = file;
            }
            ("post", "/v1/apply") => {
                self.request::<api::ApplyRequest>();
                self.response::<api::ApplyResponse>("200", JSON);
                self.response::<api::ApplyProblem>("default", JSON);
            }
            ("post", "/v1/undo") => {
                self.response::<api::ApplyResponse>("200", JSON);
                self.response::<api::ApplyProblem>("default", JSON);
            }
            ("put" | "patch", "/v1/ingresses") => {
                self.request::<api::ingresses::IngressesRequest>()
            }
            ("put" | "patch", "/v1/assignments") => self.request::<api::AssignmentsRequest>(),
            ("put", "/v1/descriptions") => self.request::<api::DescriptionsRequest>(),
            ("get", "/v1/descriptions") => self.response::<api::PeerDescriptions>("200", JSON),
            ("get", "/v1/resources/{kind}") => self.response::<api::ResourcePage>("200", JSON),
            _ => {}
        }
    }

    fn request<T: JsonSchema>(&mut self) {
        let content = json!({ JSON: { "schema": self.schemas.subschema_for::<T>() } });
        self.operation["requestBody"] = json!({ "required": true, "content": content });
    }

    fn response<T: JsonSchema>(&mut self, status: &str, media_type: &str) {
        self.operation["responses"][status]["content"][media_type]["schema"] =
            self.schemas.subschema_for::<T>().to_value();
    }

    /// Adds each field of the schema `query` as a parameter.
    fn query(&mut self, query: &Value) {
        for (name, field) in query["properties"].as_object().unwrap() {
            // An optional parameter is left out, and never null.
            let mut schema = field.pointer("/anyOf/0").unwrap_or(field).clone();
            if let Some(kind) = field.pointer("/type/0") {
                schema["type"] = kind.clone();
            }
            let keywords = schema.as_object_mut().unwrap();
            keywords.retain(|key, value| key != "description" && !value.is_null());
            self.operation["parameters"].as_array_mut().unwrap().push(json!({
                "name": name, "in": "query", "description": field["description"], "schema": schema,
                "required": super::reference_page::is_required(query, name),
            }));
        }
    }
}

fn path_parameter(segment: &str) -> Option<Value> {
    let name = segment.strip_prefix('{')?.strip_suffix('}')?;
    let description = match name {
        "service" => "`SERVICE.NAMESPACE`.",
        "node" => "The gateway's node ID.",
        "cluster" => "The linked cluster's name.",
        "root" => "The root's SHA-256 fingerprint.",
        "kind" => "A document kind, such as `route`.",
        "id" => "Its ID.",
        "name" => "Its name.",
        _ => panic!("describe the path parameter {name}"),
    };
    Some(json!({
        "name": name, "in": "path", "required": true, "description": description,
        "schema": { "type": "string" },
    }))
}

/// An argument or result of a handler. Most add nothing to the description.
pub(crate) trait OperationPart {
    fn describe(_: &mut OpenApiBuilder) {}
}

impl<T> OperationPart for State<T> {}
impl<T> OperationPart for Extension<T> {}
impl<T> OperationPart for Path<T> {}
impl OperationPart for PathParam {}
impl OperationPart for AuditActor {}
impl OperationPart for Method {}
impl OperationPart for Response {}

impl OperationPart for Bytes {
    fn describe(api: &mut OpenApiBuilder) {
        api.operation["requestBody"] = json!({});
    }
}

impl<T: JsonSchema> OperationPart for JsonBody<T> {
    fn describe(api: &mut OpenApiBuilder) {
        api.request::<T>();
    }
}

impl<T: JsonSchema> OperationPart for QueryParams<T> {
    fn describe(api: &mut OpenApiBuilder) {
        let query = T::json_schema(&mut api.schemas);
        api.query(query.as_value());
    }
}

impl<T: JsonSchema> OperationPart for Json<T> {
    fn describe(api: &mut OpenApiBuilder) {
        api.response::<T>("200", JSON);
    }
}

impl<T: OperationPart, E> OperationPart for Result<T, E> {
    fn describe(api: &mut OpenApiBuilder) {
        T::describe(api);
    }
}

/// A handler whose arguments have the types in the tuple `A`.
pub(crate) trait DescribedHandler<A> {
    fn describe(api: &mut OpenApiBuilder);
}

macro_rules! describe_handlers {
    ($(($($argument:ident)+))+) => {$(
        impl<H, R, $($argument: OperationPart),+> DescribedHandler<($($argument,)+)> for H
        where
            H: Fn($($argument),+) -> R,
            R: Future<Output: OperationPart>,
        {
            fn describe(api: &mut OpenApiBuilder) {
                $(<$argument as OperationPart>::describe(api);)+
                <R::Output as OperationPart>::describe(api);
            }
        }
    )+};
}

describe_handlers! { (A) (A B) (A B C) (A B C D) (A B C D E) (A B C D E F) }

/// Unwraps the lines of doc comments, and replaces Rust's notation in them.
fn reword_descriptions(value: &mut Value) {
    const REPLACEMENTS: [(&str, &str); 6] =
        [("\n", " "), ("[`", "`"), ("`]", "`"), ("crate::", ""), ("::", "."), ("`None`", "null")];
    if let Some(Value::String(text)) = value.get_mut("description") {
        for (from, to) in REPLACEMENTS {
            *text = text.replace(from, to);
        }
    }
    match value {
        Value::Object(fields) => fields.values_mut().for_each(reword_descriptions),
        Value::Array(items) => items.iter_mut().for_each(reword_descriptions),
        _ => {}
    }
}

fn document() -> Value {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = "/components/schemas".into();
    let schemas = settings.into_generator();
    let mut api = OpenApiBuilder { schemas, paths: Value::Null, operation: Value::Null };
    crate::handlers::describe_operations(&mut api);
    let mut document = json!({
        "openapi": "3.1.0",
        "paths": api.paths,
        "components": {
            "schemas": api.schemas.take_definitions(true),
            "securitySchemes": { "credential": { "type": "http", "scheme": "bearer" } },
        },
    });
    reword_descriptions(&mut document);
    document["info"] =
        json!({ "title": "Causeway admin API", "version": "v1", "description": INTRODUCTION });
    document.sort_all_objects();
    document
}

#[test]
fn the_reference_is_current() {
    let document = document();
    let page = super::reference_page::render(&document);
    for (name, text) in [("openapi.json", format!("{document:#}\n")), ("admin-api.md", page)] {
        let path = format!("{}/../../docs/reference/{name}", env!("CARGO_MANIFEST_DIR"));
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(&path, &text).unwrap();
        }
        let is_current = std::fs::read_to_string(&path).is_ok_and(|stored| stored == text);
        assert!(is_current, "docs/reference/{name} is stale: run this test with UPDATE_GOLDEN=1");
    }
}
