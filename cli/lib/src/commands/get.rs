//! `causeway get`: prints the cluster's resources as documents.

use super::documents::{resource_label, yaml};
use super::usage_error;
use crate::api::{AdminClient, AdminRequest};
use crate::context::ClusterArgs;
use crate::error::{CliError, add_cause};
use crate::output::{self, OutputArgs, OutputFormat, TextTable};
use anyhow::{Context, Result};
use causeway_api::{ResourceDocument, ResourcePage};
use causeway_documents::stored_kinds;
use causeway_model::ReasonCode;
use clap::ValueEnum;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeSet;
use std::str::FromStr;

/// The argument that selects every kind.
const ALL_KINDS: &str = "all";
/// Number of resources requested per page.
const PAGE_SIZE: &str = "1000";

const AFTER_HELP: &str = "KIND is a kind such as service, export or link (`causeway explain` lists \
    them), or all. YAML and JSON output can be applied again, to this cluster or to another in \
    which the names are valid. `spec` is the desired state and `status` the observed state.\n\n\
    Examples:\n  causeway get exports\n  causeway get link phx -o yaml\n  causeway get all -o yaml \
    > iad.yaml";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// The resource kind, or KIND/NAME
    #[arg(value_name = "KIND")]
    kind: ResourceArg,
    /// The resource name; lists all of the kind if omitted
    #[arg(value_name = "NAME")]
    name: Option<UrlSegment>,
    /// Output format
    #[arg(short = 'o', long = "output", value_enum, value_name = "FORMAT", default_value_t)]
    format: GetFormat,
    #[command(flatten)]
    target: ClusterArgs,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum GetFormat {
    /// Plain columns
    #[default]
    Table,
    /// A list of documents
    Json,
    /// Documents separated by ---
    Yaml,
    /// KIND/NAME, one per line
    Name,
}

/// A URL path segment of letters, digits, hyphens and dots.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub(super) struct UrlSegment(String);

impl FromStr for UrlSegment {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
        if !text.is_empty()
            && text.len() <= 256
            && text.chars().all(plain)
            && !text.starts_with('.')
        {
            Ok(Self(text.to_owned()))
        } else {
            Err("expected letters, digits, hyphens and dots, for example orders.shop")
        }
    }
}

/// A `KIND` or `KIND/NAME` argument.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ResourceArg {
    pub(super) kind: UrlSegment,
    pub(super) name: Option<UrlSegment>,
}

impl FromStr for ResourceArg {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('/') {
            Some((kind, name)) => Ok(Self { kind: kind.parse()?, name: Some(name.parse()?) }),
            None => Ok(Self { kind: text.parse()?, name: None }),
        }
    }
}

/// Returns the name from `KIND/NAME` or from the separate argument. Fails if both are given.
pub(super) fn resource_name(
    resource: &ResourceArg,
    name: Option<&UrlSegment>,
) -> Result<Option<UrlSegment>> {
    match (&resource.name, name) {
        (Some(_), Some(_)) => {
            Err(usage_error("the name is given twice: use KIND NAME or KIND/NAME"))
        }
        (inline, separate) => Ok(inline.as_ref().or(separate).cloned()),
    }
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        let name = resource_name(&self.kind, self.name.as_ref())?;
        let all = self.kind.kind.0.eq_ignore_ascii_case(ALL_KINDS);
        if all && name.is_some() {
            return Err(usage_error("a name requires a specific kind: use KIND NAME"));
        }
        let mut clusters = Vec::new();
        for (context, target) in self.target.each() {
            let fetch = || {
                let api = AdminClient::for_target(&target)?;
                match &name {
                    Some(name) => {
                        Ok(vec![api.get(&format!("/v1/resources/{}/{name}", self.kind.kind))?])
                    }
                    None if all => fetch_all_kinds(&api),
                    None => fetch_all(&api, &self.kind.kind.0),
                }
            };
            let Some(context) = context else {
                return output::print(&render(&fetch()?, self.format)?);
            };
            let cause = format!("this concerns {context}");
            let documents = fetch().map_err(|error| add_cause(error, cause))?;
            clusters.push(ClusterDocuments { context, documents });
        }
        print_several(&clusters, self.format)
    }
}

/// The documents of one of several clusters.
#[derive(Serialize)]
struct ClusterDocuments<'a> {
    context: &'a str,
    documents: Vec<ResourceDocument>,
}

/// JSON and YAML get a form that cannot be applied to one cluster by mistake.
fn print_several(clusters: &[ClusterDocuments<'_>], format: GetFormat) -> Result<()> {
    let format = match format {
        GetFormat::Json => OutputFormat::Json,
        GetFormat::Yaml => OutputFormat::Yaml,
        GetFormat::Table | GetFormat::Name => {
            return clusters.iter().try_for_each(|ClusterDocuments { context, documents }| {
                output::print(&format!("# {context}\n{}", render(documents, format)?))
            });
        }
    };
    OutputArgs { format }.show(&clusters, |_| String::new())
}

pub(super) fn fetch_all_kinds(api: &AdminClient) -> Result<Vec<ResourceDocument>> {
    collect_kinds(|kind| fetch_all(api, kind))
}

/// Calls `fetch` for each kind. Skips the kinds that a gateway of an older release lacks.
fn collect_kinds<T>(fetch: impl Fn(&str) -> Result<Vec<T>>) -> Result<Vec<T>> {
    let is_unknown = |error: &CliError| error.reason == ReasonCode::KindUnknown;
    let mut documents = Vec::new();
    for kind in stored_kinds() {
        match fetch(kind.plural()) {
            Err(error) if error.downcast_ref().is_some_and(is_unknown) => {}
            fetched => documents.extend(fetched?),
        }
    }
    Ok(documents)
}

/// Fetches all resources of a kind.
pub(super) fn fetch_all(api: &AdminClient, kind: &str) -> Result<Vec<ResourceDocument>> {
    let mut documents = Vec::new();
    let mut after = None::<String>;
    loop {
        let request =
            AdminRequest::get(&format!("/v1/resources/{kind}")).query("limit", Some(PAGE_SIZE));
        let page: ResourcePage = api.send(&request.query("after", after.as_deref()))?;
        let more = !page.items.is_empty();
        documents.extend(page.items);
        // Stop if the cursor does not advance, to avoid an endless loop.
        match page.next.filter(|next| more && after.as_ref() != Some(next)) {
            Some(next) => after = Some(next),
            None => return Ok(documents),
        }
    }
}

fn render(documents: &[ResourceDocument], format: GetFormat) -> Result<String> {
    match format {
        GetFormat::Table => Ok(table(documents)),
        GetFormat::Json => serde_json::to_string_pretty(documents).context("cannot write JSON"),
        GetFormat::Yaml => yaml(documents).context("cannot write YAML"),
        GetFormat::Name => {
            let names: Vec<String> = documents
                .iter()
                .map(|document| resource_label(&document.kind, &document.metadata.name))
                .collect();
            Ok(names.join("\n"))
        }
    }
}

/// Renders one row per document. If all have the same kind, each `spec` field gets a column.
fn table(documents: &[ResourceDocument]) -> String {
    let kinds: BTreeSet<&str> = documents.iter().map(|document| document.kind.as_str()).collect();
    if kinds.len() != 1 {
        let mut table = TextTable::new(["KIND", "NAME", "SPEC"]);
        for document in documents {
            let fields: Vec<String> = document
                .spec
                .iter()
                .map(|(field, value)| format!("{field}={}", cell(value)))
                .collect();
            table.row([&document.kind.to_lowercase(), &document.metadata.name, &fields.join(" ")]);
        }
        return table.to_string();
    }
    let fields: BTreeSet<&String> =
        documents.iter().flat_map(|document| document.spec.keys()).collect();
    let header = std::iter::once("NAME".to_owned()).chain(fields.iter().map(|field| column(field)));
    let mut table = TextTable::without_header();
    table.add(header);
    for document in documents {
        let cells =
            fields.iter().map(|field| document.spec.get(*field).map(cell).unwrap_or_default());
        table.add(std::iter::once(document.metadata.name.clone()).chain(cells));
    }
    table.to_string()
}

/// Converts a field name to a column heading: `mergeNamespaces` becomes `MERGE-NAMESPACES`.
fn column(field: &str) -> String {
    let mut name = String::new();
    for c in field.chars() {
        if c.is_ascii_uppercase() {
            name.push('-');
        }
        name.push(c.to_ascii_uppercase());
    }
    name
}

/// Formats a value as one cell.
fn cell(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(cell).collect::<Vec<_>>().join(","),
        Value::Object(fields) => fields
            .iter()
            .map(|(field, value)| format!("{field}:{}", cell(value)))
            .collect::<Vec<_>>()
            .join(","),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::documents::FileArgs;
    use super::*;
    use causeway_api::ResourceMetadata;
    use serde_json::json;

    #[expect(clippy::needless_pass_by_value, reason = "so that callers can write it in place")]
    fn document(kind: &str, name: &str, spec: Value) -> ResourceDocument {
        ResourceDocument {
            api_version: "causeway/v1".into(),
            kind: kind.into(),
            metadata: ResourceMetadata { name: name.into() },
            spec: spec.as_object().unwrap().clone(),
            status: json!({ "handle": "00ff", "notLinked": ["no"] }).as_object().unwrap().clone(),
        }
    }

    fn documents() -> Vec<ResourceDocument> {
        let spec = json!({
            "mergeNamespaces": "*", "stale": { "ejectAfter": "1m 30s" }, "paused": false,
            "transit": true
        });
        vec![
            document("Service", "orders.shop", json!({ "ports": ["80/http", "443/tcp"] })),
            document("Export", "orders.shop", json!({ "to": ["*"] })),
            document("Export", "idle.shop", json!({ "to": ["no", "phx", "1e3"] })),
            document("Link", "phx", spec),
            document("Link", "lhr", json!({ "mergeNamespaces": [], "stale": "serve-last" })),
        ]
    }

    #[test]
    fn printed_documents_round_trip() {
        #[derive(clap::Parser)]
        struct Read {
            #[command(flatten)]
            files: FileArgs,
        }
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("all.yaml");
        for format in [GetFormat::Yaml, GetFormat::Json] {
            let text = render(&documents(), format).unwrap();
            std::fs::write(&path, &text).unwrap();
            let args = <Read as clap::Parser>::parse_from(["x", "-f", path.to_str().unwrap()]);
            let read: Vec<ResourceDocument> = args
                .files
                .read()
                .unwrap()
                .iter()
                .map(|found| serde_json::from_value(found.value()).unwrap())
                .collect();
            assert_eq!(read, documents(), "{text}");
        }
    }

    #[test]
    fn a_table_of_one_kind_has_a_column_per_field() {
        let all = documents();
        let expected = "\
NAME  MERGE-NAMESPACES  PAUSED  STALE              TRANSIT
phx   *                 false   ejectAfter:1m 30s  true
lhr   -                 -       serve-last         -";
        assert_eq!(table(&all[3..]), expected);
        assert!(table(&all).starts_with(
            "KIND     NAME         SPEC\nservice  orders.shop  ports=80/http,443/tcp\n"
        ));
        assert_eq!(render(&all[1..2], GetFormat::Name).unwrap(), "export/orders.shop");
    }

    #[test]
    fn only_kinds_that_the_gateway_lacks_are_skipped() {
        let refusing_routes = |reason: &str| {
            collect_kinds(|kind| match kind {
                "routes" => Err(CliError::new(reason, "refused").into()),
                _ => Ok(vec![kind.to_owned()]),
            })
        };
        assert_eq!(refusing_routes("kind-unknown").unwrap().len(), stored_kinds().count() - 1);
        assert!(refusing_routes("unauthorized").is_err());
    }

    #[test]
    fn a_name_is_given_once() {
        let which = |text: &str| text.parse::<ResourceArg>().unwrap();
        let word = |text: &str| text.parse::<UrlSegment>().unwrap();
        assert_eq!(resource_name(&which("export/a.b"), None).unwrap(), Some(word("a.b")));
        assert_eq!(resource_name(&which("export"), Some(&word("a.b"))).unwrap(), Some(word("a.b")));
        assert_eq!(resource_name(&which("export"), None).unwrap(), None);
        assert!(resource_name(&which("export/a.b"), Some(&word("a.b"))).is_err());
        for bad in ["", "a b", "../x", "a?b", "a/b/c", "a/"] {
            assert!(bad.parse::<ResourceArg>().is_err(), "{bad}");
        }
    }
}
