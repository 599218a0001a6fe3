//! The tour's steps for the federation and for evacuation.

use super::{DEFAULT_TIMEOUT, FRESH_REQUESTS, Tour};
use crate::demo::apps::DemoApp;
use crate::demo::cluster::DemoCluster;
use crate::demo::load::fresh_requests;
use crate::demo::topology::DemoSidecar;
use crate::demo::wait::{self, UnmetCondition};
use anyhow::{Result, ensure};
use std::cell::Cell;

/// The only endpoint in the zone that is evacuated.
const EVACUATED: DemoSidecar = DemoSidecar { app: DemoApp::Payments, number: 2 };

impl Tour<'_> {
    pub(super) async fn federation(&mut self) -> Result<()> {
        let members = self.show("federation list --context phx").await?;
        for cluster in DemoCluster::BOTH {
            let is_listed = members.lines().any(|line| line.starts_with(cluster.name()));
            ensure!(is_listed, "{cluster} is not listed");
        }
        Ok(())
    }

    pub(super) async fn evacuation(&mut self) -> Result<()> {
        let evacuate = format!("evacuate --zone {} --ramp 2s --wait", EVACUATED.zone());
        self.wait_for_share(|served| served > 0).await?;
        self.show_under_load(&format!("{evacuate} --context phx")).await?;
        self.wait_for_share(|served| served == 0).await?;
        self.show_under_load(&format!("{evacuate} --undo --context phx")).await?;
        self.wait_for_share(|served| served > 0).await
    }

    /// Prints and runs a command. Returns its output.
    async fn show(&self, line: &str) -> Result<String> {
        self.report.log(&format!("$ causeway {line}"))?;
        let output = self.mesh.env.run_ok(&line.split(' ').collect::<Vec<_>>()).await?;
        self.report.log(&output)?;
        Ok(output)
    }

    /// Sends requests from iad while the command runs. None of them may fail.
    async fn show_under_load(&self, line: &str) -> Result<()> {
        let is_done = Cell::new(false);
        let command = async { self.show(line).await.map(|_| is_done.set(true)) };
        let load = async {
            let mut count = 0;
            while !is_done.get() {
                count += fresh_requests(DemoCluster::Iad.load_listen_addr(), 1).await?.len();
            }
            Ok(count)
        };
        let ((), count) = tokio::try_join!(command, load)?;
        self.report.log(&format!("meanwhile: {count} requests from iad, 0 failed"))
    }

    /// Waits until the zone serves the expected number of a batch of requests.
    async fn wait_for_share(&self, is_expected: fn(usize) -> bool) -> Result<()> {
        let (seen, _) = wait::until("the traffic moves", DEFAULT_TIMEOUT, async || {
            let answered = fresh_requests(DemoCluster::Iad.load_listen_addr(), FRESH_REQUESTS)
                .await
                .map_err(|error| UnmetCondition::Impossible(format!("{error:#}")))?;
            let served = answered.iter().filter(|name| **name == EVACUATED.name()).count();
            let seen = format!("{} served {served} of {FRESH_REQUESTS} requests", EVACUATED.zone());
            if is_expected(served) { Ok(seen) } else { Err(UnmetCondition::Pending(seen)) }
        })
        .await?;
        self.report.log(&seen)
    }
}
