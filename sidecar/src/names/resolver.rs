//! Resolves mesh names for the DNS server, which starts before the sidecar has joined.

use super::NameTable;
use super::addresses::KnownAddresses;
use super::members::{self, MemberClaim};
use crate::egress::ResolvedHosts;
use causeway_dns::{ClustersetAnswer, MeshNameError, MeshNames, ResolvedVip};
use causeway_model::{MemberName, Vip, VipName};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::{Semaphore, SetOnce};

type ResolveFuture<T> = Pin<Box<dyn Future<Output = Result<T, MeshNameError>> + Send>>;

/// Answers the DNS server's lookups of mesh names. Lookups wait for the sidecar to join, up to the
/// DNS server's timeout, so that an application that starts at the same time gets no false negative
/// answer.
#[derive(Clone)]
pub(crate) struct MeshNameResolver {
    names: Arc<SetOnce<Arc<NameTable>>>,
    addresses: KnownAddresses,
    pub(crate) hosts: ResolvedHosts,
    /// Limits concurrent prefetches.
    prefetch_permits: Arc<Semaphore>,
}

/// Maximum number of concurrent prefetches.
const MAX_PREFETCHES: usize = 64;

impl Default for MeshNameResolver {
    fn default() -> Self {
        Self {
            names: Arc::default(),
            addresses: KnownAddresses::default(),
            hosts: ResolvedHosts::default(),
            prefetch_permits: Arc::new(Semaphore::new(MAX_PREFETCHES)),
        }
    }
}

impl MeshNameResolver {
    /// Starts answering from `names`.
    pub(crate) fn set_table(&self, names: &Arc<NameTable>) {
        // a process has only one table
        let _ = self.names.set(Arc::clone(names));
    }

    /// The address of a caller, once its claim is confirmed. `None` without virtual addresses.
    pub(crate) async fn address_of(&self, claim: MemberClaim<'_>) -> Option<Vip> {
        claim.verify(self.names.get()?).await
    }

    /// The Kubernetes addresses of services.
    pub(crate) fn addresses(&self) -> KnownAddresses {
        self.addresses.clone()
    }

    #[cfg(test)]
    pub(super) fn of(names: &Arc<NameTable>) -> Self {
        let resolver = Self::default();
        resolver.set_table(names);
        resolver
    }
}

impl MeshNames for MeshNameResolver {
    fn cached(&self, name: &VipName) -> Option<ResolvedVip> {
        let names = self.names.get()?;
        let known = names.table().by_name(&names.answering(name))?;
        let ports = known.ports()?;
        // the slow path reports the reason
        if known.unavailable_reason().is_some() {
            return None;
        }
        names.warm(&known);
        let details = if has_details(name) {
            members::cached_details(names, &known)?
        } else {
            ClustersetAnswer::default()
        };
        Some(ResolvedVip { vip: known.vip, ports, is_local: known.is_local(), details })
    }

    fn has_appeared(&self, name: &VipName) -> bool {
        self.names.get().is_some_and(|names| names.table().has_appeared(&names.answering(name)))
    }

    fn prefetch(&self, name: &VipName) {
        let Some(names) = self.names.get() else { return };
        let known = names.table().by_name(name);
        if let Some(known) = known {
            return names.warm(&known);
        }
        // if too many are pending, the first connection does the lookup
        let Ok(permit) = Arc::clone(&self.prefetch_permits).try_acquire_owned() else { return };
        let names = Arc::clone(names);
        let name = name.clone();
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

    fn observe_host(&self, host: &str, target: Option<&str>, ips: &[IpAddr]) {
        self.hosts.insert(self.hosts.search.answered_name(host, target), ips.iter().copied());
    }

    fn name_of(&self, vip: Vip) -> Option<VipName> {
        self.names.get()?.table().by_vip(vip).map(|name| name.name.clone())
    }

    fn resolve(&self, name: VipName) -> ResolveFuture<ResolvedVip> {
        let names = Arc::clone(&self.names);
        Box::pin(async move {
            let names = names.wait().await;
            let mut found = names.find(names.answering(&name)).await?;
            if found.name != names.answering(&name) {
                // the cluster's defaults have arrived meanwhile
                found = names.find(names.answering(&name)).await?;
            }
            // a service in use that has lost all offers no longer exists
            let ports = found.ports().ok_or(MeshNameError::Unknown)?;
            if let Some(why) = found.unavailable_reason() {
                return Err(MeshNameError::Unavailable(why.to_string()));
            }
            names.warm(&found);
            let details = if has_details(&name) {
                members::details(names, &found).await?
            } else {
                ClustersetAnswer::default()
            };
            Ok(ResolvedVip { vip: found.vip, ports, is_local: found.is_local(), details })
        })
    }

    fn resolve_name_of(&self, vip: Vip) -> ResolveFuture<VipName> {
        let names = Arc::clone(&self.names);
        Box::pin(async move {
            let names = names.wait().await;
            let name = names.name_of(vip).await?;
            if name.is_member() {
                names.find(name.clone()).await?;
            }
            Ok(name)
        })
    }

    fn member_of(&self, name: &VipName) -> Option<MemberName> {
        let known = self.names.get()?.table().by_name(name)?;
        members::member_of(&known)
    }
}

fn has_details(name: &VipName) -> bool {
    name.is_clusterset() || name.is_member()
}
