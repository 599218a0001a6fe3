//! search.shop, which only the tour runs: a small replica in iad, a large one in phx, and a caller
//! in iad.

use super::cluster::DemoCluster;
use super::topology::TELEMETRY_PORT;
use anyhow::{Context, Result};
use axum::Router;
use axum::extract::State;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

pub(super) const SERVICE: &str = "search.shop";
/// How long a request occupies a worker. Long, so that the delays of a busy machine matter little.
const WORK_MS: u32 = 200;

/// A sidecar that serves or calls the service.
#[derive(Clone, Copy, Debug)]
pub(super) struct SearchSidecar {
    pub(super) name: &'static str,
    pub(super) cluster: DemoCluster,
    host: u8,
}

impl SearchSidecar {
    pub(super) const CALLER: Self =
        Self { name: "search-caller", cluster: DemoCluster::Iad, host: 17 };
    pub(super) const REPLICAS: [Self; 2] = [
        Self { name: "search-iad", cluster: DemoCluster::Iad, host: 18 },
        Self { name: "search-phx", cluster: DemoCluster::Phx, host: 18 },
    ];

    pub(super) fn telemetry(self) -> SocketAddr {
        (self.cluster.host(self.host), TELEMETRY_PORT).into()
    }
}

/// The address at which the caller's sidecar accepts requests.
pub(super) fn listen_addr() -> SocketAddr {
    (SearchSidecar::CALLER.telemetry().ip(), 8080).into()
}

/// Requests per second that a cluster's replica can serve. Further ones wait.
pub(super) fn capacity(cluster: DemoCluster) -> u32 {
    if cluster == DemoCluster::Iad { 20 } else { 100 }
}

struct SearchReplica {
    cluster: DemoCluster,
    workers: Semaphore,
}

/// Starts a cluster's replica in `tasks`. It responds with the cluster's name.
pub(super) async fn serve(
    cluster: DemoCluster,
    tasks: &mut JoinSet<std::io::Result<()>>,
) -> Result<SocketAddr> {
    let listener =
        TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.context("cannot serve on 127.0.0.1")?;
    let addr = listener.local_addr()?;
    let workers = Semaphore::new(usize::try_from(capacity(cluster) * WORK_MS / 1000)?);
    let replica = Arc::new(SearchReplica { cluster, workers });
    let app: Router = Router::new().fallback(respond).with_state(replica);
    tasks.spawn(async move { axum::serve(listener, app).await });
    Ok(addr)
}

async fn respond(State(replica): State<Arc<SearchReplica>>) -> &'static str {
    let _worker = replica.workers.acquire().await;
    tokio::time::sleep(Duration::from_millis(WORK_MS.into())).await;
    replica.cluster.name()
}
