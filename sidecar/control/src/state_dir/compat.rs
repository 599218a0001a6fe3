//! Reads a state file from an older or newer release, skipping what this release cannot parse.
//!
//! Gateways resend the skipped parts. The cluster, bundles and gateways are required, because no
//! gateway can be contacted without them.

use super::{SavedAddresses, SavedStore, StateFile, StateSnapshot};
use crate::access_policies::ServedPolicies;
use crate::routes::RouteCache;
use causeway_model::{Vip, VipName};
use causeway_wire::control::Assigned;
use causeway_wire::view::ServiceView;
use serde::de::DeserializeOwned;
use serde_json::{Error, Map, Value};
use std::path::Path;

/// Parses `bytes`, read from `path`. If the access policies are skipped, the served services refuse
/// all traffic until a gateway resends them.
pub(super) fn read(bytes: &[u8], path: &Path) -> Result<StateSnapshot, Error> {
    let StateFile { mut known, .. } =
        serde_json::from_slice::<StateFile<Map<String, Value>>>(bytes)?;
    if let Some(access) = known.get_mut("access") {
        restore_jwks_uris(access);
    }
    drop_if_invalid::<ServedPolicies>(&mut known, "access", path);
    drop_if_invalid::<RouteCache>(&mut known, "routes", path);
    drop_if_invalid::<Assigned>(&mut known, "assigned", path);
    drop_if_invalid::<Vec<ServiceView>>(&mut known, "services", path);
    drop_if_invalid::<Vec<(VipName, Vip)>>(&mut known, "vips", path);
    drop_if_invalid::<causeway_wire::control::EgressPolicies>(&mut known, "egress", path);
    drop_if_invalid::<SavedAddresses>(&mut known, "addresses", path);
    drop_if_invalid::<SavedStore>(&mut known, "store", path);
    let has_routes = known.contains_key("routes");
    let mut snapshot: StateSnapshot = serde_json::from_value(Value::Object(known))?;
    if !has_routes {
        snapshot.drop_routes();
    }
    Ok(snapshot)
}

/// Removes `field` from `known` if it does not parse as `T`.
fn drop_if_invalid<T: DeserializeOwned>(known: &mut Map<String, Value>, field: &str, path: &Path) {
    let Some(Err(error)) = known.get(field).map(T::deserialize) else { return };
    tracing::warn!(
        path = %path.display(),
        field,
        %error,
        "cannot parse part of the state saved by another release; a gateway will resend it"
    );
    known.remove(field);
}

/// Releases without `jwksUri` saved the URI in `jwks`. Moves it back.
fn restore_jwks_uris(access: &mut Value) {
    match access {
        Value::Array(items) => items.iter_mut().for_each(restore_jwks_uris),
        Value::Object(fields) => {
            let is_uri =
                |keys: &Value| keys.as_str().is_some_and(|keys| keys.starts_with("https://"));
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
