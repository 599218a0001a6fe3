//! Reads the operator's credential from Kubernetes Secrets.

use super::kubectl::Kubectl;
use super::object::{items, text};
use crate::error::CliError;
use anyhow::{Context, Result};
use causeway_api::context::ContextFile;
use serde_json::Value;
use std::path::Path;

/// Roles that have a Secret, most privileged first.
const ROLES: [&str; 3] = ["admin", "operator", "viewer"];

/// Returns the most privileged credential the user can read.
pub(super) fn read(kubectl: Kubectl<'_>, prefix: &str) -> Result<ContextFile> {
    let secrets = ROLES.map(|role| format!("{prefix}-{role}"));
    let [admin, operator, viewer] = &secrets;
    let command = kubectl.start(&["get", "secrets", admin, operator, viewer, "--output=json"]);
    // kubectl prints the Secrets it could read, even if it fails on the others.
    let output =
        command.output().map_err(|error| kubectl.explain(&error, "cannot read a credential"))?;
    let found: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    if let Some((name, encoded)) = most_privileged(&found, &secrets) {
        let decoded = data_encoding::BASE64.decode(encoded.as_bytes());
        let decoded = decoded.with_context(|| format!("cannot decode Secret {name}"))?;
        return Ok(ContextFile::parse(Path::new(name), &String::from_utf8_lossy(&decoded))?);
    }
    let Kubectl { context, namespace } = kubectl;
    let what =
        format!("no readable credential in namespace {namespace} of Kubernetes context {context}");
    Err(CliError::new("credential-unreadable", what)
        .causes(String::from_utf8_lossy(&output.stderr).lines())
        .fix("if Causeway was just installed, wait for the gateways to start")
        .fix(format!(
            "ask for the Role {prefix}-viewer, {prefix}-operator or {prefix}-admin in {namespace}"
        ))
        .into())
}

/// Returns the name and encoded context of the first of `secrets` present in `found`.
fn most_privileged<'a>(found: &'a Value, secrets: &'a [String]) -> Option<(&'a str, &'a str)> {
    secrets.iter().find_map(|name| {
        let secret =
            items(found, "/items").find(|secret| text(secret, "/metadata/name") == name)?;
        Some((name.as_str(), text(secret, "/data/context")))
            .filter(|(_, context)| !context.is_empty())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_most_privileged_secret_is_used() {
        let secrets = ROLES.map(|role| format!("mesh-causeway-{role}"));
        let secret = |role: &str, context: &str| {
            json!({
                "apiVersion": "v1", "kind": "Secret", "type": "Opaque",
                "metadata": {
                    "name": format!("mesh-causeway-{role}"), "namespace": "causeway-system"
                },
                "data": { "context": context },
            })
        };
        let list = |items: &[Value]| json!({ "apiVersion": "v1", "kind": "List", "items": items });
        let both = list(&[secret("viewer", "dg=="), secret("operator", "bw==")]);
        assert_eq!(most_privileged(&both, &secrets), Some(("mesh-causeway-operator", "bw==")));
        assert_eq!(
            most_privileged(&list(&[secret("viewer", "")]), &secrets),
            None,
            "it is not written yet"
        );
        assert_eq!(most_privileged(&json!(null), &secrets), None);
    }
}
