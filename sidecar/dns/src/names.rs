//! The interface through which the server looks up mesh names.

use causeway_model::{Label, MemberName, PortKey, PortSet, Vip, VipName};
use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;

/// The address and ports of an existing name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedVip {
    /// Its virtual address.
    pub vip: Vip,
    /// The ports of the service.
    pub ports: PortSet,
    /// Whether the service is in this cluster. Kubernetes names refer only to local services.
    pub is_local: bool,
    /// What else the clusterset zone says about it.
    pub details: ClustersetAnswer,
}

/// The ports and members of a name in the clusterset zone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClustersetAnswer {
    /// The ports that have names.
    pub named_ports: Vec<(Label, PortKey)>,
    /// If there are any, their addresses replace that of the name.
    pub members: Vec<ResolvedMember>,
}

/// A member of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolvedMember {
    /// Its name.
    pub name: MemberName,
    /// Its virtual address.
    pub vip: Vip,
    /// If it is the client itself, the addresses that it can bind. They replace `vip`.
    pub own_ips: Vec<IpAddr>,
}

/// Why a name could not be resolved.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MeshNameError {
    /// The name does not exist (NXDOMAIN).
    #[error("nothing in the mesh has that name or address")]
    Unknown,
    /// The lookup failed temporarily for this reason (SERVFAIL, with the reason if the client uses
    /// EDNS).
    #[error("{0}")]
    Unavailable(String),
}

/// Looks up mesh names.
pub trait MeshNames: Send + Sync + 'static {
    /// Returns the name's address if it is cached. Must not block. Called for every query that may
    /// be for a service, so the implementation can start connecting early.
    fn cached(&self, name: &VipName) -> Option<ResolvedVip>;

    /// Resolves a name that is not cached. Concurrent queries for a name share one call, which is
    /// dropped after [`crate::DnsLimits::question_timeout`].
    fn resolve(
        &self,
        name: VipName,
    ) -> Pin<Box<dyn Future<Output = Result<ResolvedVip, MeshNameError>> + Send + 'static>>;

    /// Whether a name that was unknown has been offered since, so that its negative answer is no
    /// longer valid. Must not block. Defaults to `false`.
    fn has_appeared(&self, name: &VipName) -> bool {
        let _ = name;
        false
    }

    /// Hints that a client is resolving `name` through the cluster DNS and may connect next. Must
    /// not block.
    fn prefetch(&self, name: &VipName) {
        let _ = name;
    }

    /// Reports the addresses that the cluster DNS returned for `service` or one of its pods.
    /// `are_pods` is true if they are evidently pod addresses. Must not block.
    fn observe_addresses(&self, service: &VipName, ips: &[IpAddr], are_pods: bool) {
        let _ = (service, ips, are_pods);
    }

    /// Reports the addresses that an upstream resolver returned for `host`, which is in lower case,
    /// before each client gets them. `target` is its CNAME. Must not block.
    fn observe_host(&self, host: &str, target: Option<&str>, ips: &[IpAddr]) {
        let _ = (host, target, ips);
    }

    /// Returns the name of a virtual address if it is cached, for reverse queries. Must not block.
    /// Defaults to `None`.
    fn name_of(&self, vip: Vip) -> Option<VipName> {
        let _ = vip;
        None
    }

    /// The member that `name` stands for, after a reverse lookup has returned it. Must not block.
    fn member_of(&self, name: &VipName) -> Option<MemberName> {
        let _ = name;
        None
    }

    /// Resolves a virtual address that is not cached, with the same timeout as [`Self::resolve`].
    /// The default finds nothing.
    fn resolve_name_of(
        &self,
        vip: Vip,
    ) -> Pin<Box<dyn Future<Output = Result<VipName, MeshNameError>> + Send + 'static>> {
        let _ = vip;
        Box::pin(std::future::ready(Err(MeshNameError::Unknown)))
    }
}
