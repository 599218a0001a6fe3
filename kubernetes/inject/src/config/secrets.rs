//! Finds the files that settings refer to. In a pod, they come from Secrets.

use super::{items, lookup};
use crate::sidecar_keys;
use toml::{Table, Value};

/// The file `NAME/KEY` in this directory is that key of the Secret `NAME`.
pub(crate) const SECRETS_DIR: &str = "/etc/causeway/secrets";
/// The files that a sidecar's container has without a Secret.
pub(super) const CONTAINER_FILES: [&str; 2] = ["/etc/resolv.conf", "/dev/null"];

/// The key and path of each file in `table`.
pub(super) fn files(table: &Table) -> impl Iterator<Item = (&'static str, &str)> {
    let texts =
        |key: &str| lookup(table, key).into_iter().flat_map(items).filter_map(Value::as_str);
    let headers = texts("otlp-header")
        .filter_map(|header| Some(("otlp-header", header.split_once('=')?.1.strip_prefix('@')?)));
    sidecar_keys::files()
        .into_iter()
        .flat_map(move |key| texts(key).map(move |path| (key, path)))
        .chain(headers)
}

/// The Secret that provides `path`.
pub(super) fn secret_name(path: &str) -> Option<&str> {
    let (name, key) = path.strip_prefix(SECRETS_DIR)?.strip_prefix('/')?.split_once('/')?;
    let is_name = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '-' | '.'));
    let is_key = !matches!(key, "" | "." | "..")
        && key.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    (is_name && is_key).then_some(name)
}
