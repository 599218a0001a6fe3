//! The `--check` tour: tests the mesh's failover guarantees step by step.
//!
//! The tour continues after a failed step, so that one run shows all failures.

mod federation_and_evacuation;
mod overflow;

use super::apps::DemoApp;
use super::cluster::DemoCluster;
use super::http_client;
use super::load::{self, DemoLoad};
use super::mesh::DemoMesh;
use super::report::{TourReport, ms};
use super::run_command::{describe, offer};
use super::stall::FailoverStall;
use super::topology::{DemoGateway, DemoIngress, DemoSidecar};
use super::wait::{self, UnmetCondition};
use crate::output;
use anyhow::{Context, Result, bail, ensure};
use causeway_api::OfferOrigin;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long the load runs before the first kill.
const BEFORE_KILL: Duration = Duration::from_millis(1500);
/// Time between kills. Longer than the window in which a stall is measured.
const BETWEEN_KILLS: Duration = Duration::from_millis(2500);
/// Time within which every gateway must drop a dead endpoint.
const ENDPOINT_REMOVAL_LIMIT: Duration = Duration::from_secs(2);
/// Time within which a write must be refused when the registry has no quorum.
const NO_QUORUM_LIMIT: Duration = Duration::from_secs(5);
/// Timeout for waits without a specific limit.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of requests, each on a new connection, that verify a dead endpoint is not used.
const FRESH_REQUESTS: usize = 50;
/// The sidecar that is killed and restarted.
const KILLED_SIDECAR: DemoSidecar = DemoSidecar { app: DemoApp::Payments, number: 2 };

/// A running tour.
pub(super) struct Tour<'a> {
    mesh: &'a mut DemoMesh,
    report: TourReport,
}

/// Runs the tour with `rounds` rounds of kills. Returns whether it passed, and the summary.
pub(super) async fn run(mesh: &mut DemoMesh, rounds: u8) -> Result<(bool, String)> {
    let mut tour = Tour { mesh, report: TourReport::new(output::print) };
    tour.step("curl in both directions", Tour::curl).await?;
    tour.step("curl from outside the mesh", Tour::ingress).await?;
    tour.step("causeway services --context iad", Tour::services).await?;
    tour.step("the federation", Tour::federation).await?;
    tour.step("evacuate a zone of phx, and restore it", Tour::evacuation).await?;
    for round in 1..=rounds {
        tour.round(round, 1).await?;
        if round == 1 {
            tour.without_voters().await?;
        }
        tour.step("restart the voters", async |tour| tour.restart(1).await).await?;
        tour.round(round, 2).await?;
        tour.step("restart the learners", async |tour| tour.restart(2).await).await?;
    }
    tour.step("overflow to another region, and back", Tour::overflow).await?;
    Ok((tour.report.has_passed(), tour.report.summary()))
}

impl Tour<'_> {
    /// Runs one step and records any failure.
    async fn step(
        &mut self,
        title: &str,
        step: impl AsyncFnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        self.report.step(title)?;
        match step(self).await {
            Ok(()) => Ok(()),
            // Nobody is reading the output.
            Err(error) if error.is::<output::OutputClosed>() => Err(error),
            Err(error) => {
                self.report.fail(format!("{error:#}"))?;
                let tails = self.mesh.log_tails();
                self.report.log(&tails)
            }
        }
    }

    async fn ingress(&mut self) -> Result<()> {
        let to = DemoIngress::addr();
        let service = DemoIngress::APP.service();
        let response = http_client::text(to, "/").await?;
        self.report.log(&format!("curl http://{to}/\n  {}", response.replace('\n', "\n  ")))?;
        ensure!(response.contains(service), "the response is not from {service}");
        Ok(())
    }

    async fn curl(&mut self) -> Result<()> {
        for cluster in DemoCluster::BOTH {
            let to = cluster.listen_addr();
            let start = Instant::now();
            let response = http_client::text(to, "/").await?;
            let took = ms(start.elapsed());
            self.report.log(&format!(
                "in {cluster}: curl http://{to}/  ({took})\n  {}",
                response.replace('\n', "\n  ")
            ))?;
            let expected = format!(
                "hello from {} in {}",
                DemoApp::exported_by(cluster.other()).service(),
                cluster.other()
            );
            ensure!(
                response.starts_with(&expected),
                "the response does not start with {expected:?}"
            );
        }
        Ok(())
    }

    async fn services(&mut self) -> Result<()> {
        self.check_payments(DemoCluster::Iad.name()).await
    }

    /// Checks payments.shop as reported by a gateway of iad.
    async fn check_payments(&mut self, context: &str) -> Result<()> {
        let phx = DemoCluster::Phx;
        let name = DemoApp::Payments.service();
        let services = self.mesh.env.services(context).await?;
        let offer = offer(&services, name, phx.name())
            .with_context(|| format!("{name} of {phx} is not listed"))?;
        self.report.log(&describe(name, offer))?;
        ensure!(offer.region == phx.region(), "the region is not {}", phx.region());
        let zones: Vec<_> = DemoSidecar::all_of(DemoApp::Payments).map(DemoSidecar::zone).collect();
        ensure!(offer.zones == zones, "the zones are not {}", zones.join(","));
        ensure!(offer.origin == OfferOrigin::Imported, "the origin is not imported");
        let endpoints = u32::from(DemoApp::Payments.endpoints());
        ensure!(
            (offer.healthy, offer.total) == (endpoints, endpoints),
            "not {endpoints}/{endpoints} healthy"
        );
        ensure!(offer.stale_for.is_none(), "the link is stale");
        Ok(())
    }

    /// Kills the gateways with this number while the mesh is under load.
    async fn round(&mut self, round: u8, number: u8) -> Result<()> {
        let who = if number == 1 { "voter" } else { "learner" };
        let title = format!(
            "round {round}: {} concurrent requests (each {} ms at the service) and a download of \
             {} MB (at {} MB/s), while a {who} of each cluster is killed",
            load::CONCURRENT_REQUESTS,
            load::SERVICE_DELAY_MS,
            load::DOWNLOAD_BYTES / 1_000_000,
            load::DOWNLOAD_RATE / 1_000_000
        );
        self.step(&title, async |tour| tour.kill_under_load(number).await).await
    }

    async fn kill_under_load(&mut self, number: u8) -> Result<()> {
        let load = DemoLoad::start().await?;
        let mut kills = Vec::new();
        sleep(BEFORE_KILL).await;
        for cluster in DemoCluster::BOTH {
            let gateway = DemoGateway { cluster, number };
            if !load.is_downloading() {
                self.report
                    .fail(format!("the download finished before {} was killed", gateway.name()))?;
            }
            kills.push((gateway.name(), load.elapsed()));
            self.mesh.gateway(gateway)?.kill()?;
            sleep(BETWEEN_KILLS).await;
        }
        let outcome = load.finish().await;
        self.report.record_outcome(&outcome)?;
        let ticks: Vec<_> = outcome.ticks.into_iter().filter_map(Result::ok).collect();
        let download = outcome.download.unwrap_or_default();
        for (name, at) in kills {
            self.report.record_stall(FailoverStall::measure(name, at, &ticks, &download))?;
        }
        Ok(())
    }

    /// Checks what works, and what is refused, while all voters are down.
    async fn without_voters(&mut self) -> Result<()> {
        let learner = DemoGateway { cluster: DemoCluster::Iad, number: 2 }.context();
        let title = format!("voters down: causeway services --context {learner}");
        self.step(&title, async |tour| {
            tour.mesh.wait_for_endpoints(DemoApp::Payments, DEFAULT_TIMEOUT).await?;
            tour.check_payments(&learner).await?;
            tour.curl().await
        })
        .await?;
        self.step("voters down: a change is refused", async |tour| {
            tour.expect_write_refused(&learner).await
        })
        .await?;
        self.step(
            &format!("voters down: kill endpoint {}", KILLED_SIDECAR.name()),
            Tour::kill_endpoint,
        )
        .await?;
        self.step(
            &format!("voters down: restart {} without a token", KILLED_SIDECAR.name()),
            Tour::restart_endpoint,
        )
        .await
    }

    async fn expect_write_refused(&mut self, context: &str) -> Result<()> {
        let response =
            self.mesh.env.run(&["export", DemoApp::Orders.service(), "--context", context]).await?;
        self.report.log(&format!(
            "{} after {}\n{}",
            describe_exit(response.code),
            ms(response.took),
            response.stderr
        ))?;
        ensure!(response.code == Some(1), "the exit code is not 1");
        ensure!(response.stderr.contains("no-quorum"), "the error does not mention no-quorum");
        ensure!(response.took < NO_QUORUM_LIMIT, "it took longer than {NO_QUORUM_LIMIT:?}");
        Ok(())
    }

    async fn kill_endpoint(&mut self) -> Result<()> {
        self.mesh.sidecar(KILLED_SIDECAR)?.kill()?;
        let took = self.mesh.wait_for_endpoints(KILLED_SIDECAR.app, DEFAULT_TIMEOUT).await?;
        self.report.log(&format!("every gateway dropped the endpoint after {}", ms(took)))?;
        if took > ENDPOINT_REMOVAL_LIMIT {
            bail!("that is longer than {ENDPOINT_REMOVAL_LIMIT:?}");
        }
        let answered =
            load::fresh_requests(DemoCluster::Iad.load_listen_addr(), FRESH_REQUESTS).await?;
        ensure!(!answered.contains(&KILLED_SIDECAR.name()), "a dead endpoint responded");
        self.report.log(&format!(
            "{FRESH_REQUESTS} requests on new connections: all served by the remaining endpoint"
        ))
    }

    async fn restart_endpoint(&mut self) -> Result<()> {
        let start = Instant::now();
        self.mesh.start_sidecar(KILLED_SIDECAR, None)?;
        self.mesh.sidecar(KILLED_SIDECAR)?.wait_ready().await?;
        self.report.log(&format!("ready after {}", ms(start.elapsed())))?;
        self.mesh.wait_for_endpoints(KILLED_SIDECAR.app, DEFAULT_TIMEOUT).await?;
        self.report.log(&format!("listed by every gateway after {}", ms(start.elapsed())))?;
        wait::until(
            &format!("{} serves a request from iad", KILLED_SIDECAR.name()),
            DEFAULT_TIMEOUT,
            async || {
                let answered = load::fresh_requests(DemoCluster::Iad.load_listen_addr(), 5).await?;
                if answered.contains(&KILLED_SIDECAR.name()) {
                    Ok(())
                } else {
                    Err(UnmetCondition::Pending(answered.join(", ")))
                }
            },
        )
        .await?;
        self.report.log(&format!("served a request from iad after {}", ms(start.elapsed())))
    }

    /// Restarts the gateways with this number from their data directories.
    async fn restart(&mut self, number: u8) -> Result<()> {
        let start = Instant::now();
        self.mesh.start_gateways(|plan| plan.number == number).await?;
        self.report.log(&format!("ready after {}", ms(start.elapsed())))?;
        let (_, last) = self.mesh.wait_converged().await?;
        self.report.log(&format!(
            "every gateway lists every endpoint after {} ({last})",
            ms(start.elapsed())
        ))
    }
}

/// Describes a command's exit status.
fn describe_exit(code: Option<i32>) -> String {
    code.map_or_else(|| "killed by a signal".to_owned(), |code| format!("exit code {code}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exit_status_is_described() {
        assert_eq!(describe_exit(Some(1)), "exit code 1");
        assert_eq!(describe_exit(None), "killed by a signal");
    }
}
