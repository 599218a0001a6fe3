//! Checks settings with the sidecar's own parser, and against the rules for pods.

use super::lookup;
use super::secrets::{CONTAINER_FILES, SECRETS_DIR, files, secret_name};
use crate::sidecar_keys;
use causeway_runtime::logs::check_filter;
use causeway_runtime::{ConfigError, ConfigReader, LogError};
use causeway_sidecar_config::SidecarConfig;
use std::path::Path;
use toml::{Table, Value};

/// The limit for each level. All levels together must fit into one argument of a process.
const MAX_TEXT_BYTES: usize = 16 << 10;

/// Parses the text of one level, or returns its mistakes.
pub(super) fn parse(text: &str) -> Result<Table, Vec<String>> {
    if text.len() > MAX_TEXT_BYTES {
        return Err(vec![format!("{} bytes, at most {MAX_TEXT_BYTES} are allowed", text.len())]);
    }
    if let Err(errors) = ConfigReader::parse("", text) {
        let with_line = |error: &ConfigError| format!("line {}: {error}", error.line.unwrap_or(1));
        return Err(errors.errors.iter().map(with_line).collect());
    }
    let table = text.parse::<Table>().map_err(|error| vec![error.message().to_owned()])?;
    // The sidecar checks its log filter only when it starts logging.
    match table.get("log").and_then(Value::as_str).map(check_filter) {
        Some(Err(LogError::Filter { filter, problem, .. })) => {
            Err(vec![format!("log = {filter:?}: {problem}")])
        }
        _ => Ok(table),
    }
}

/// The reasons why a sidecar in a pod would not work with `table`.
pub(super) fn problems(table: &Table) -> Vec<String> {
    let reserved_keys = sidecar_keys::reserved();
    let reserved = reserved_keys.iter().filter(|key| lookup(table, key).is_some());
    let mut problems: Vec<String> = reserved
        .map(|key| format!("{key}: the injector determines this setting in pods, so remove it"))
        .collect();
    if lookup(table, "inbound.plaintext").and_then(Value::as_str) == Some("ignore") {
        let problem = "inbound.plaintext = \"ignore\": pods always capture inbound TCP, so use \
            dry-run or the annotation causeway.mesh/exclude-inbound-ports";
        problems.push(problem.to_owned());
    }
    let is_missing = |path| secret_name(path).is_none() && !CONTAINER_FILES.contains(&path);
    problems.extend(files(table).filter(|(_, path)| is_missing(*path)).map(|(key, path)| {
        format!("{key}: {path:?} is not a file of a Secret: expected {SECRETS_DIR}/SECRET/KEY")
    }));
    let mut example = table.clone();
    example.retain(|key, _| !reserved_keys.contains(&key));
    for (key, value) in &mut example {
        substitute(key, value, &mut problems);
    }
    problems.extend(sidecar_problems(&example));
    problems
}

/// Replaces what only the pod knows with examples: its node's address, and the contents of files.
fn substitute(key: &str, value: &mut Value, problems: &mut Vec<String>) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| substitute(key, item, problems)),
        Value::Table(table) => {
            for (inner, value) in table {
                substitute(&format!("{key}.{inner}"), value, problems);
            }
        }
        Value::String(text) => {
            *text =
                text.replace("[$(HOST_IP)]", "[2001:db8::1]").replace("$(HOST_IP)", "192.0.2.1");
            let is_header = key == "otlp-header";
            if text.contains("$(") || text.contains("$$") {
                let is_secret = key.starts_with("otlp-header") || text.contains(['@', '?']);
                let shown = if is_secret { key.to_owned() } else { format!("{key} = {text:?}") };
                problems.push(format!("{shown}: expected no $$ and no variable but $(HOST_IP)"));
            }
            if is_header {
                // The parser would otherwise read the file, with the controller's privileges.
                *text = text.replace("=@", "=file:");
            }
        }
        _ => {}
    }
}

fn sidecar_problems(table: &Table) -> Vec<String> {
    let flags = [("state-dir", "state"), ("instance", "pod"), ("capture", "redirect")].into();
    let errors = SidecarConfig::from_toml(Path::new(""), &table.to_string(), flags).err();
    errors.iter().flat_map(|errors| &errors.errors).map(ToString::to_string).collect()
}
