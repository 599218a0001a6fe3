//! `causeway support-bundle`: saves the state of a cluster in one JSON file, without secrets.

mod masking;

use super::backup::stage_file;
use super::get::fetch_all_kinds;
use super::query::QueryArgs;
use crate::api::{AdminClient, AdminRequest, LiveClient};
use crate::error::CliError;
use crate::output::{self, instant, with_progress};
use anyhow::{Context, Result};
use causeway_api::ServicePage;
use causeway_runtime::logs::escape_invisible;
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

/// The parts that take one request, with their paths.
const PARTS: [(&str, &str); 14] = [
    ("checks", "/v1/check"),
    ("diagnosis", "/v1/diagnose"),
    ("stats", "/v1/stats"),
    ("stats_hour", "/v1/stats?window=3600"),
    ("edges", "/v1/edges"),
    ("workloads", "/v1/workloads"),
    ("sidecars", "/v1/sidecars"),
    ("gateways", "/v1/gateways"),
    ("links", "/v1/links"),
    ("federation", "/v1/federation"),
    ("exports", "/v1/exports"),
    ("ca", "/v1/ca"),
    ("revocations", "/v1/revocations"),
    ("audit", "/v1/audit?limit=1000"),
];

const AFTER_HELP: &str = "The file contains the status, checks, diagnosis, traffic statistics, \
    services, workloads, sidecars, gateways, links, documents and the audit log. Tokens, \
    credentials, and the values of headers, query parameters and claims are masked. Names, \
    addresses and request paths are not, so read the file before you share it. Parts that cannot \
    be read are listed under \"errors\".\n\nExamples:\n  causeway support-bundle\n  causeway \
    support-bundle --context iad --file iad.json";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// The file to create, with mode 0600; must not exist [default: causeway-support-TIME.json]
    #[arg(short = 'f', long, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    query: QueryArgs,
}

/// What the command prints.
#[derive(Debug, Serialize)]
struct BundleSummary {
    file: String,
    bytes: usize,
    parts: Vec<String>,
    errors: BTreeMap<&'static str, String>,
}

impl Args {
    pub(crate) fn run(&self) -> Result<()> {
        let now = instant(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs());
        let default = || format!("causeway-support-{}.json", now.replace([':', '-'], "")).into();
        let path = self.file.clone().unwrap_or_else(default);
        let api = LiveClient::for_target(&self.query.target)?;
        let mut parts = Map::new();
        let mut errors = BTreeMap::new();
        for (name, part) in with_progress("collecting the bundle", || collect(&api))? {
            match part {
                Ok(value) => drop(parts.insert(name.to_owned(), value)),
                Err(error) => drop(errors.insert(name, format!("{error:#}"))),
            }
        }
        let names = parts.keys().cloned().collect();
        let release = causeway_runtime::release::current();
        let mut bundle =
            json!({ "created": now, "client_release": release, "errors": errors, "parts": parts });
        masking::mask(&mut bundle, &api.current().access().file.credential);
        let text = escape_invisible(&format!("{bundle:#}\n"), &["\n"]).into_owned();
        create(&path, text.as_bytes())?;
        errors.iter().for_each(|(name, why)| output::warn(&format!("cannot read {name}: {why}")));
        let file = path.display().to_string();
        let summary = BundleSummary { file, bytes: text.len(), parts: names, errors };
        self.query.output.show(&summary, |BundleSummary { file, bytes, parts, .. }| {
            format!("wrote {} parts ({bytes} bytes) to {file}; secrets are masked", parts.len())
        })
    }
}

/// Reads every part. Fails only if no gateway reports its status.
fn collect(api: &LiveClient) -> Result<Vec<(&'static str, Result<Value>)>> {
    let mut parts = vec![("status", Ok(api.get(&AdminRequest::get("/v1/status"))?))];
    parts.extend(PARTS.map(|(name, path)| (name, api.get(&AdminRequest::get(path)))));
    parts.push(("services", services(&api.current())));
    parts.push(("documents", fetch_all_kinds(&api.current()).map(|documents| json!(documents))));
    Ok(parts)
}

fn services(api: &AdminClient) -> Result<Value> {
    let mut services = Vec::new();
    let mut after = None::<String>;
    loop {
        let request = AdminRequest::get("/v1/services?limit=1000").query("after", after.as_deref());
        let page: ServicePage = api.send(&request)?;
        services.extend(page.services);
        match page.next.filter(|next| after.as_ref() != Some(next)) {
            Some(next) => after = Some(next),
            None => return Ok(json!(services)),
        }
    }
}

/// Creates a private file that appears only once it is complete, and replaces nothing.
fn create(path: &Path, bytes: &[u8]) -> Result<()> {
    match stage_file(path, bytes).and_then(|file| Ok(file.persist_noclobber(path)?)) {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            let what = format!("{} already exists", path.display());
            Err(CliError::new("file_exists", what).fix("remove it, or pass another --file").into())
        }
        Err(error) => Err(error).with_context(|| format!("cannot write {}", path.display())),
    }
}
