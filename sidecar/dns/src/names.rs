//! What the server must be told: which names there are, and where they are reached.

use causeway_model::{PortSet, Vip, VipName};
use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;

/// A name that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedVip {
    /// Its virtual address.
    pub vip: Vip,
    /// The ports of the service.
    pub ports: PortSet,
    /// Whether it is a service of this cluster, which the names of its Kubernetes cluster mean.
    pub is_local: bool,
}

/// Why a name has no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MeshNameError {
    /// There is no such name: the asker is told so (NXDOMAIN).
    Unknown,
    /// It cannot be told now, for this reason: the asker may try again (SERVFAIL, with the reason if it sent EDNS).
    Unavailable(String),
}

/// Who knows the names of the mesh.
pub trait MeshNames: Send + Sync + 'static {
    /// The name, if it is known here and now. Must not block. It is called for every question for a name that may be a
    /// service, so that the implementor can begin a connection to it.
    fn cached(&self, name: &VipName) -> Option<ResolvedVip>;

    /// Finds out about a name that is not known. Questions for the same name wait for one such
    /// call; it is dropped when they have waited for [`crate::DnsLimits::question_timeout`].
    fn resolve(
        &self,
        name: VipName,
    ) -> Pin<Box<dyn Future<Output = Result<ResolvedVip, MeshNameError>> + Send + 'static>>;

    /// Somebody asks for `name` by its name in the Kubernetes cluster, and gets the address that it has there. A connection to it may come next.
    /// Must not block.
    fn prefetch(&self, name: &VipName) {
        let _ = name;
    }

    /// The Kubernetes cluster's own DNS server gives these addresses for `service`, or for a pod of it. Where that shows it, `are_pods` says
    /// that they are those of single pods. Must not block.
    fn observe_addresses(&self, service: &VipName, ips: &[IpAddr], are_pods: bool) {
        let _ = (service, ips, are_pods);
    }

    /// The name of a virtual address, for reverse questions, if it is known here and now. Must not block. The default knows none.
    fn name_of(&self, vip: Vip) -> Option<VipName> {
        let _ = vip;
        None
    }

    /// Finds out about a virtual address that is not known; bounded as [`Self::resolve`] is. The default finds none.
    fn resolve_name_of(
        &self,
        vip: Vip,
    ) -> Pin<Box<dyn Future<Output = Result<VipName, MeshNameError>> + Send + 'static>> {
        let _ = vip;
        Box::pin(std::future::ready(Err(MeshNameError::Unknown)))
    }
}
