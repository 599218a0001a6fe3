//! Starts the DNS server before the sidecar has joined. Outside names resolve immediately; mesh
//! names once a gateway is reachable.

use super::error::SidecarError;
use crate::config::CaptureSpec;
use crate::names::MeshNameResolver;
use crate::socket_ownership::ListenerTasks;
use causeway_dns::{ClusterIpLookup, DnsMetrics, DnsServer, DnsSockets};
use std::io;
use std::sync::Arc;

/// Starts the server on the first worker. Returns the reverse lookup for Kubernetes Service
/// addresses.
///
/// # Errors
/// The DNS settings are invalid.
pub(super) fn start(
    sockets: DnsSockets,
    spec: &CaptureSpec,
    resolver: MeshNameResolver,
    runtime: &ListenerTasks,
    metrics: DnsMetrics,
) -> Result<ClusterIpLookup, SidecarError> {
    let server = DnsServer::from_sockets(sockets, &spec.dns(), Arc::new(resolver), metrics)?;
    let cluster_ips = server.cluster_ips();
    let ownership = runtime.ownership.clone();
    let end = runtime.tasks.token();
    runtime.spawn("dns", async move {
        // with `--capture vip`, names resolved by an exiting process would have no listeners
        let ended = ownership.serve_until_released(&end, |stop| server.serve(stop)).await;
        ended.map_err(|error| io::Error::other(error.to_string()))
    });
    Ok(cluster_ips)
}
