//! The names as the DNS server asks for them, from before there is anybody to ask.

use super::{KnownAddresses, NameTable, NameTableError};
use causeway_dns::{MeshNameError, MeshNames, ResolvedVip};
use causeway_model::{Vip, VipName};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::{Semaphore, SetOnce};

type ResolveFuture<T> = Pin<Box<dyn Future<Output = Result<T, MeshNameError>> + Send>>;

/// Questions for names. They wait until the sidecar is a member of its cluster, as long as the DNS server lets them: an application
/// that starts beside it must not be told that there is no such name, and what it asks for outside the mesh needs nobody.
#[derive(Clone)]
pub(crate) struct MeshNameResolver {
    names: Arc<SetOnce<Arc<NameTable>>>,
    addresses: KnownAddresses,
    /// One permit for each name that may be looked up ahead of a connection.
    prefetch_permits: Arc<Semaphore>,
}

/// How many names may be looked up ahead of a connection at once.
const MAX_PREFETCHES: usize = 64;

impl Default for MeshNameResolver {
    fn default() -> Self {
        Self {
            names: Arc::default(),
            addresses: KnownAddresses::default(),
            prefetch_permits: Arc::new(Semaphore::new(MAX_PREFETCHES)),
        }
    }
}

impl MeshNameResolver {
    /// From now on `names` answers them.
    pub(crate) fn set_table(&self, names: &Arc<NameTable>) {
        // there is one table for the life of a process
        let _ = self.names.set(Arc::clone(names));
    }

    /// What services of the Kubernetes cluster have for addresses.
    pub(crate) fn addresses(&self) -> KnownAddresses {
        self.addresses.clone()
    }

    #[cfg(test)]
    pub(super) fn of(names: &Arc<NameTable>) -> Self {
        let questions = Self::default();
        questions.set_table(names);
        questions
    }
}

impl MeshNames for MeshNameResolver {
    fn cached(&self, name: &VipName) -> Option<ResolvedVip> {
        let names = self.names.get()?;
        let known = names.table().by_name(name)?;
        let ports = known.ports()?;
        // why is said to who waits for it
        if known.unavailable_reason().is_some() {
            return None;
        }
        names.warm(&known);
        Some(ResolvedVip { vip: known.vip, ports, is_local: known.is_local() })
    }

    fn prefetch(&self, name: &VipName) {
        let Some(names) = self.names.get() else { return };
        let known = names.table().by_name(name);
        if let Some(known) = known {
            return names.warm(&known);
        }
        // when many are looked up, the first connection does it
        let Ok(permit) = Arc::clone(&self.prefetch_permits).try_acquire_owned() else { return };
        let (names, name) = (Arc::clone(names), name.clone());
        tokio::spawn(async move {
            if let Ok(found) = names.find(name).await {
                names.warm(&found);
            }
            drop(permit);
        });
    }

    fn observe_addresses(&self, service: &VipName, ips: &[IpAddr], are_pods: bool) {
        self.addresses.learn(&service.service, ips, are_pods);
    }

    fn name_of(&self, vip: Vip) -> Option<VipName> {
        self.names.get()?.table().by_vip(vip).map(|name| name.name.clone())
    }

    fn resolve(&self, name: VipName) -> ResolveFuture<ResolvedVip> {
        let names = Arc::clone(&self.names);
        Box::pin(async move {
            let names = names.wait().await;
            let found = names.find(name).await.map_err(name_error)?;
            // a service in use that nobody offers any more is gone
            let ports = found.ports().ok_or(MeshNameError::Unknown)?;
            if let Some(why) = found.unavailable_reason() {
                return Err(MeshNameError::Unavailable(why.to_string()));
            }
            names.warm(&found);
            Ok(ResolvedVip { vip: found.vip, ports, is_local: found.is_local() })
        })
    }

    fn resolve_name_of(&self, vip: Vip) -> ResolveFuture<VipName> {
        let names = Arc::clone(&self.names);
        Box::pin(async move { names.wait().await.name_of(vip).await.map_err(name_error) })
    }
}

fn name_error(error: NameTableError) -> MeshNameError {
    match error {
        NameTableError::Unknown => MeshNameError::Unknown,
        NameTableError::Unavailable(why) => MeshNameError::Unavailable(why),
    }
}
