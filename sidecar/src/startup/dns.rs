//! Starts the DNS server before the sidecar has joined. Outside names resolve immediately; mesh
//! names once a gateway is reachable.

use super::data_thread::DataThread;
use crate::config::CaptureSpec;
use crate::names::MeshNameResolver;
use crate::socket_ownership::SocketOwnership;
use causeway_dns::{ClusterIpLookup, DnsMetrics, DnsServer, DnsSockets};
use causeway_runtime::{Metrics, Tasks};
use std::io;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Starts the server on the data thread. Returns the reverse lookup for Kubernetes Service
/// addresses.
///
/// # Errors
/// The DNS settings are invalid.
pub(super) fn start(
    sockets: DnsSockets,
    spec: &CaptureSpec,
    resolver: MeshNameResolver,
    (data, tasks, ownership): (&DataThread, &Tasks, &SocketOwnership),
    all: &Metrics,
) -> anyhow::Result<ClusterIpLookup> {
    let metrics = DnsMetrics::default();
    all.registry(|registry| metrics.register(registry));
    let server = DnsServer::from_sockets(sockets, &spec.dns(), Arc::new(resolver), metrics)?;
    let cluster_ips = server.cluster_ips();
    let (ownership, end) = (ownership.clone(), tasks.token());
    tasks.spawn_on(data.handle(), "dns", async move {
        match ownership.acquired(&end).await {
            true => serve_while_owner(server, &ownership, &end).await,
            false => Ok(()),
        }
    });
    Ok(cluster_ips)
}

/// Serves DNS while this process owns the sockets. With `--capture vip`, names resolved by an
/// exiting process would have no listeners.
async fn serve_while_owner(
    server: DnsServer,
    ownership: &SocketOwnership,
    end: &CancellationToken,
) -> io::Result<()> {
    let stop = end.child_token();
    let mut serving = std::pin::pin!(server.serve(stop.clone()));
    let ended = tokio::select! {
        ended = &mut serving => ended,
        () = ownership.released() => {
            stop.cancel();
            serving.await
        }
    };
    ended.map_err(|error| io::Error::other(error.to_string()))
}
