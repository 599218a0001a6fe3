//! The tour's step for overflow: what iad cannot serve goes to phx, and returns afterwards.
//!
//! The step waits for each state and prints how long that took. It sets no tight limits, because
//! they would measure the machine.

use super::Tour;
use crate::demo::cluster::DemoCluster;
use crate::demo::http_client;
use crate::demo::run_command::offer;
use crate::demo::search::{self, SERVICE, SearchSidecar};
use crate::demo::wait::{self, UnmetCondition};
use anyhow::{Result, ensure};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Time allowed for each state.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// A batch has the requests of so many seconds.
const BATCH_SECONDS: u32 = 2;

/// How a batch of consecutive requests ended.
#[derive(Clone, Copy, Debug, Default, derive_more::Display)]
#[display("iad served {local}, phx {remote}, {failed} failed")]
struct SearchBatch {
    local: u32,
    remote: u32,
    failed: u32,
}

impl SearchBatch {
    fn record(&mut self, response: &Result<String>) {
        match response {
            Ok(cluster) if cluster == DemoCluster::Iad.name() => self.local += 1,
            Ok(_) => self.remote += 1,
            Err(_) => self.failed += 1,
        }
    }

    fn total(self) -> u32 {
        self.local + self.remote + self.failed
    }

    fn is_local(self) -> bool {
        self.local == self.total()
    }

    /// Whether each cluster serves roughly half.
    fn is_shared(self) -> bool {
        self.failed == 0 && self.remote * 5 >= self.total() * 2 && self.local * 4 >= self.total()
    }
}

impl Tour<'_> {
    pub(super) async fn overflow(&mut self) -> Result<()> {
        let _replicas = self.start_search().await?;
        let [local, remote] = DemoCluster::BOTH.map(search::capacity);
        self.report.log(&format!(
            "{SERVICE} can serve {local} requests/s in iad and {remote} in phx; the mesh is not \
             told that"
        ))?;
        self.search_until(local / 2, SearchBatch::is_local).await?;
        self.search_until(local * 2, SearchBatch::is_shared).await?;
        self.search_until(local / 2, SearchBatch::is_local).await
    }

    /// Starts the service and its caller. The replicas run until the result is dropped.
    async fn start_search(&mut self) -> Result<JoinSet<std::io::Result<()>>> {
        let mut replicas = JoinSet::new();
        let port = format!("{SERVICE}:80/http");
        for sidecar in SearchSidecar::REPLICAS {
            let upstream = search::serve(sidecar.cluster, &mut replicas).await?;
            let serve = format!("--serve={port}={upstream}");
            self.mesh.start_search_sidecar(sidecar, &["--service", &port], &serve).await?;
        }
        self.mesh.env.run_ok(&["export", SERVICE, "--to", "iad", "--context", "phx"]).await?;
        // In a federation, services of the same name are separate by default.
        self.mesh.env.run_ok(&["federation", "set", "--merge", "shop", "--context", "iad"]).await?;
        self.allow_search_failover().await?;
        wait::until("iad lists both replicas", SETTLE_TIMEOUT, async || {
            let services = self.mesh.env.services(DemoCluster::Iad.name()).await?;
            for cluster in DemoCluster::BOTH {
                if offer(&services, SERVICE, cluster.name()).is_none_or(|offer| offer.healthy == 0)
                {
                    return Err(UnmetCondition::Pending(format!("none in {cluster}")));
                }
            }
            Ok(())
        })
        .await?;
        let identity = ["--namespace", "shop", "--account", SearchSidecar::CALLER.name];
        let listen = format!("--listen={}={SERVICE}:80", search::listen_addr());
        self.mesh.start_search_sidecar(SearchSidecar::CALLER, &identity, &listen).await?;
        Ok(replicas)
    }

    async fn allow_search_failover(&self) -> Result<()> {
        let file = self.mesh.env.dir.join("search.yaml");
        let document = format!(
            "apiVersion: causeway/v1\nkind: Service\nmetadata: {{ name: {SERVICE} }}\n\
             spec: {{ ports: [80/http], failover: true }}\n"
        );
        std::fs::write(&file, document)?;
        self.mesh.env.run_ok(&["apply", "-f", &file.to_string_lossy(), "--context", "iad"]).await?;
        Ok(())
    }

    /// Starts `rate` requests per second, however long they take, until a batch is as expected.
    async fn search_until(&self, rate: u32, is_expected: fn(SearchBatch) -> bool) -> Result<()> {
        let start = Instant::now();
        let mut ticks = tokio::time::interval(Duration::from_secs(1) / rate);
        // a burst after a stall would overflow
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        let mut requests = JoinSet::new();
        loop {
            let mut batch = SearchBatch::default();
            while batch.total() < rate * BATCH_SECONDS {
                tokio::select! {
                    _ = ticks.tick() => {
                        requests.spawn(http_client::text(search::listen_addr(), "/"));
                    }
                    Some(response) = requests.join_next() => batch.record(&response?),
                }
            }
            let seconds = start.elapsed().as_secs_f64();
            self.report.log(&format!("{rate} requests/s from iad, {seconds:.0} s: {batch}"))?;
            if is_expected(batch) {
                break;
            }
            ensure!(
                start.elapsed() < SETTLE_TIMEOUT,
                "the requests did not follow the capacity within {SETTLE_TIMEOUT:?}"
            );
        }
        // Abandoned requests would count against their replica.
        requests.join_all().await;
        Ok(())
    }
}
