//! Reads the CA certificates in a ConfigMap.

use causeway_identity::ClientAuthorities;
use causeway_model::ingress::MAX_ENTRY_BYTES;
use kube::core::DynamicObject;
use std::sync::Arc;

/// An entry also needs room for certificates with their keys.
pub(super) const MAX_BYTES: usize = MAX_ENTRY_BYTES / 4;

/// The size of `pem` in an entry. Text around the PEM blocks can grow sixfold in JSON.
pub(super) fn encoded_size(pem: &str) -> usize {
    serde_json::to_string(pem).map_or(0, |json| json.len())
}

/// The PEM under `ca.crt` of a ConfigMap, or why it is unusable.
pub(super) fn bundle(map: &DynamicObject) -> Result<Arc<str>, String> {
    let pem = map.data["data"]["ca.crt"].as_str().ok_or("it has no key ca.crt")?;
    if encoded_size(pem) > MAX_BYTES {
        return Err(format!("ca.crt has more than {MAX_BYTES} bytes: keep only the needed CAs"));
    }
    ClientAuthorities::from_pem(pem, false).map_err(|error| error.to_string())?;
    Ok(pem.into())
}
