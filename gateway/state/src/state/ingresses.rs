//! The configuration of ingresses that the platform's controller has sent to this gateway.
//!
//! It is not replicated or stored, because the platform is its source and it has private keys.

use crate::RequestError;
use causeway_model::ingress::{
    self, IngressChanges, IngressEntries, MAX_ENTRY_BYTES, MAX_TOTAL_BYTES,
};
use causeway_model::{ReasonCode, ServiceName};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The entries of each ingress, by its account and namespace.
#[derive(Clone, Default)]
pub struct IngressTable {
    /// The platform's revision.
    pub revision: u64,
    /// Unchanged entries keep their `Arc`.
    pub entries: BTreeMap<ServiceName, Arc<IngressEntries>>,
}

impl IngressTable {
    /// Applies the changes to an ingress, or removes it.
    pub fn apply(&mut self, name: ServiceName, changes: Option<IngressChanges>) {
        match changes {
            Some(changes) if changes.is_empty() => _ = self.entries.entry(name).or_default(),
            Some(changes) => {
                ingress::apply(Arc::make_mut(self.entries.entry(name).or_default()), changes)
            }
            None => drop(self.entries.remove(&name)),
        }
    }

    /// Checks the limits on sizes.
    ///
    /// # Errors
    /// One is exceeded.
    pub fn check(&self) -> Result<(), RequestError> {
        let mut total = 0;
        for (name, entries) in &self.entries {
            for (key, entry) in entries.iter() {
                let size = ingress::entry_size(key, Some(entry));
                if size > MAX_ENTRY_BYTES {
                    let what = format!("entry {key:.100} of {name}");
                    return Err(too_large(&what, size, MAX_ENTRY_BYTES));
                }
                total += size;
            }
        }
        // ingresses without entries count too
        let total = total.max(self.entries.len() * size_of::<(ServiceName, IngressEntries)>());
        if total > MAX_TOTAL_BYTES {
            return Err(too_large("the configuration of all ingresses", total, MAX_TOTAL_BYTES));
        }
        Ok(())
    }
}

fn too_large(what: &str, size: usize, limit: usize) -> RequestError {
    RequestError::new(ReasonCode::Invalid, format!("{what} has {size} bytes; the limit is {limit}"))
}
