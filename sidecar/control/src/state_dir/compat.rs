//! Reads what a sidecar of an earlier or later release has learned, as far as this one understands it.
//!
//! Gateways tell again what is missing. Without the cluster, its bundles and its gateways nobody could be asked, so those must be there.

use super::{StateFile, StateSnapshot};
use crate::client::{RouteCache, ServedPolicies};
use causeway_model::{Vip, VipName};
use causeway_wire::control::Assigned;
use causeway_wire::view::ServiceView;
use serde::de::DeserializeOwned;
use serde_json::{Error, Map, Value};
use std::path::Path;

const LOG_TARGET: &str = "causeway_client::state::other_release";

/// What the file at `path` says, which has these `bytes`. Until a gateway has told the access policies, nobody may use what the workload serves.
pub(super) fn read(bytes: &[u8], path: &Path) -> Result<StateSnapshot, Error> {
    let StateFile { mut known, .. } = serde_json::from_slice::<StateFile<Map<String, Value>>>(bytes)?;
    if let Some(access) = known.get_mut("access") {
        restore_jwks_uris(access);
    }
    drop_if_invalid::<ServedPolicies>(&mut known, "access", path);
    drop_if_invalid::<RouteCache>(&mut known, "routes", path);
    drop_if_invalid::<Assigned>(&mut known, "assigned", path);
    drop_if_invalid::<Vec<ServiceView>>(&mut known, "services", path);
    drop_if_invalid::<Vec<(VipName, Vip)>>(&mut known, "vips", path);
    serde_json::from_value(Value::Object(known))
}

/// Leaves `field` out of what is `known` if it is no `T`.
fn drop_if_invalid<T: DeserializeOwned>(known: &mut Map<String, Value>, field: &str, path: &Path) {
    let Some(Err(error)) = known.get(field).map(T::deserialize) else { return };
    tracing::warn!(
        target: LOG_TARGET,
        path = %path.display(),
        field,
        %error,
        "this release cannot read all that another one has saved: a gateway has to tell it again"
    );
    known.remove(field);
}

/// Whoever knew no `jwksUri` took it for the `jwks`, and wrote it as that.
fn restore_jwks_uris(access: &mut Value) {
    match access {
        Value::Array(items) => items.iter_mut().for_each(restore_jwks_uris),
        Value::Object(fields) => {
            let is_uri = |keys: &Value| keys.as_str().is_some_and(|keys| keys.starts_with("https://"));
            if fields.get("jwks").is_some_and(is_uri)
                && let Some(uri) = fields.remove("jwks")
            {
                fields.insert("jwksUri".to_owned(), uri);
            }
            fields.values_mut().for_each(restore_jwks_uris);
        }
        _ => {}
    }
}
