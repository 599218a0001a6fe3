//! Reads the operator's credential from Kubernetes Secrets.

use super::client::KubeClient;
use super::kubectl::Kubectl;
use super::object::name_of;
use crate::error::CliError;
use anyhow::Result;
use causeway_api::context::ContextFile;
use futures_util::future::join_all;
use k8s_openapi::api::core::v1::Secret;
use std::path::Path;

/// Roles that have a Secret, most privileged first.
const ROLES: [&str; 3] = ["admin", "operator", "viewer"];

/// Returns the most privileged credential the user can read.
pub(super) async fn read(client: &KubeClient<'_>, prefix: &str) -> Result<ContextFile> {
    let Kubectl { context, namespace } = client.kubectl;
    let names = ROLES.map(|role| format!("{prefix}-{role}"));
    let found = join_all(names.iter().map(|name| client.get(Some(namespace), name))).await;
    if let Some((name, text)) = found.iter().flatten().find_map(stored_context) {
        return Ok(ContextFile::parse(Path::new(name), &String::from_utf8_lossy(text))?);
    }
    let what =
        format!("no readable credential in namespace {namespace} of Kubernetes context {context}");
    Err(CliError::new("credential-unreadable", what)
        .causes(found.into_iter().filter_map(Result::err).map(|error| error.to_string()))
        .fix("if Causeway was just installed, wait for the gateways to start")
        .fix(format!(
            "ask for the Role {prefix}-viewer, {prefix}-operator or {prefix}-admin in {namespace}"
        ))
        .into())
}

/// The name of `secret` and the context in it, unless that is not written yet.
fn stored_context(secret: &Secret) -> Option<(&str, &[u8])> {
    let context = secret.data.as_ref()?.get("context").filter(|bytes| !bytes.0.is_empty())?;
    Some((name_of(secret), &context.0))
}
