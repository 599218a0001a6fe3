//! The tour of `--check`: what the mesh promises, tried out step by step.
//!
//! A step that fails is told and the tour goes on, so that one run shows everything that is wrong.

use super::http_client;
use super::load::{self, DemoLoad};
use super::mesh::DemoMesh;
use super::report::{TourReport, ms};
use super::run_command::{describe, offer};
use super::stall::FailoverStall;
use super::topology::{DemoCluster, DemoGateway, DemoSidecar};
use super::wait::{self, UnmetCondition};
use crate::output;
use anyhow::{Context, Result, bail, ensure};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long the load runs before the first kill.
const BEFORE_KILL: Duration = Duration::from_millis(1500);
/// How long after one kill the next comes: more than a stall is looked for.
const BETWEEN_KILLS: Duration = Duration::from_millis(2500);
/// How soon a dead endpoint must have left every answer.
const ENDPOINT_REMOVAL_LIMIT: Duration = Duration::from_secs(2);
/// How soon a change must be refused when the registry has no quorum.
const NO_QUORUM_LIMIT: Duration = Duration::from_secs(5);
/// How long is waited for what has no limit of its own.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// How many requests are made, each over a new connection, to see that an endpoint is used or not.
const FRESH_REQUESTS: usize = 50;
/// The endpoint that is lost and comes back.
const KILLED_SIDECAR: DemoSidecar = DemoSidecar { cluster: DemoCluster::Phx, number: 2 };

/// A tour that goes on.
pub(super) struct Tour<'a> {
    mesh: &'a mut DemoMesh,
    report: TourReport,
}

/// Makes the tour, with so many rounds of kills; returns whether all was as it should be, and the summary.
pub(super) async fn run(mesh: &mut DemoMesh, rounds: u8) -> Result<(bool, String)> {
    let mut tour = Tour { mesh, report: TourReport::new(output::print) };
    tour.step("curl both ways", Tour::curl).await?;
    tour.step("causeway services --context iad", Tour::services).await?;
    for round in 1..=rounds {
        tour.round(round, 1).await?;
        if round == 1 {
            tour.without_voters().await?;
        }
        tour.step("the voters start again", async |tour| tour.restart(1).await).await?;
        tour.round(round, 2).await?;
        tour.step("the learners start again", async |tour| tour.restart(2).await).await?;
    }
    Ok((tour.report.has_passed(), tour.report.summary()))
}

impl Tour<'_> {
    /// Does one step; a failure of it is told and counted.
    async fn step(&mut self, title: &str, step: impl AsyncFnOnce(&mut Self) -> Result<()>) -> Result<()> {
        self.report.step(title)?;
        match step(self).await {
            Ok(()) => Ok(()),
            // nobody reads any more
            Err(error) if error.is::<output::OutputClosed>() => Err(error),
            Err(error) => {
                self.report.fail(format!("{error:#}"))?;
                let tails = self.mesh.log_tails();
                self.report.log(&tails)
            }
        }
    }

    async fn curl(&mut self) -> Result<()> {
        for cluster in DemoCluster::BOTH {
            let (to, start) = (cluster.listen_addr(), Instant::now());
            let response = http_client::text(to, "/").await?;
            let took = ms(start.elapsed());
            self.report.log(&format!(
                "in {cluster}: curl http://{to}/  ({took})\n  {}",
                response.replace('\n', "\n  ")
            ))?;
            let expected = format!("hello from {} in {}", cluster.other().service(), cluster.other());
            ensure!(response.starts_with(&expected), "the answer does not begin with {expected:?}");
        }
        Ok(())
    }

    async fn services(&mut self) -> Result<()> {
        self.check_payments(DemoCluster::Iad.name()).await
    }

    /// Looks at payments.shop through a gateway of iad.
    async fn check_payments(&mut self, context: &str) -> Result<()> {
        let (phx, name) = (DemoCluster::Phx, DemoCluster::Phx.service());
        let services = self.mesh.env.services(context).await?;
        let offer =
            offer(&services, name, phx.name()).with_context(|| format!("{name} of {phx} is not listed"))?;
        self.report.log(&describe(name, offer))?;
        ensure!(offer.region == phx.region(), "the region is not {}", phx.region());
        ensure!(offer.zones == [phx.zone()], "the zone is not {}", phx.zone());
        ensure!(offer.origin == "imported", "the origin is not imported");
        let endpoints = u32::from(phx.endpoints());
        ensure!(
            (offer.healthy, offer.total) == (endpoints, endpoints),
            "not {endpoints}/{endpoints} healthy"
        );
        ensure!(offer.stale_for.is_none(), "the link has been silent");
        Ok(())
    }

    /// Load on the mesh, while the gateways with this number are killed.
    async fn round(&mut self, round: u8, number: u8) -> Result<()> {
        let who = if number == 1 { "voter" } else { "learner" };
        let title = format!(
            "round {round}: {} concurrent requests (each {} ms at the service) and a download of {} MB (at {} MB/s), while a {who} \
             of each cluster is killed",
            load::CONCURRENT_REQUESTS,
            load::SERVICE_DELAY_MS,
            load::DOWNLOAD_BYTES / 1_000_000,
            load::DOWNLOAD_RATE / 1_000_000
        );
        self.step(&title, async |tour| tour.kill_under_load(number).await).await
    }

    async fn kill_under_load(&mut self, number: u8) -> Result<()> {
        let load = DemoLoad::start().await?;
        let mut kill_under_load = Vec::new();
        sleep(BEFORE_KILL).await;
        for cluster in DemoCluster::BOTH {
            let gateway = DemoGateway { cluster, number };
            if !load.is_downloading() {
                self.report.fail(format!("the download ended before the kill of {}", gateway.name()))?;
            }
            kill_under_load.push((gateway.name(), load.elapsed()));
            self.mesh.gateway(gateway)?.kill()?;
            sleep(BETWEEN_KILLS).await;
        }
        let outcome = load.finish().await;
        self.report.record_outcome(&outcome)?;
        let ticks: Vec<_> = outcome.ticks.into_iter().filter_map(Result::ok).collect();
        let download = outcome.download.unwrap_or_default();
        for (name, at) in kill_under_load {
            self.report.record_stall(FailoverStall::measure(name, at, &ticks, &download))?;
        }
        Ok(())
    }

    /// What still works, and what does not, while no voter runs.
    async fn without_voters(&mut self) -> Result<()> {
        let learner = DemoGateway { cluster: DemoCluster::Iad, number: 2 }.context();
        let title = format!("no voter runs: causeway services --context {learner}");
        self.step(&title, async |tour| {
            tour.mesh.wait_for_endpoints(DemoCluster::Phx, DEFAULT_TIMEOUT).await?;
            tour.check_payments(&learner).await?;
            tour.curl().await
        })
        .await?;
        self.step("no voter runs: a change is refused", async |tour| {
            tour.expect_write_refused(&learner).await
        })
        .await?;
        self.step(
            &format!("no voter runs: the endpoint {} is killed", KILLED_SIDECAR.name()),
            Tour::kill_endpoint,
        )
        .await?;
        self.step(
            &format!("no voter runs: {} starts again, without a token", KILLED_SIDECAR.name()),
            Tour::restart_endpoint,
        )
        .await
    }

    async fn expect_write_refused(&mut self, context: &str) -> Result<()> {
        let response =
            self.mesh.env.run(&["export", DemoCluster::Iad.service(), "--context", context]).await?;
        self.report.log(&format!(
            "{} after {}\n{}",
            describe_exit(response.code),
            ms(response.took),
            response.stderr
        ))?;
        ensure!(response.code == Some(1), "the exit code is not 1");
        ensure!(response.stderr.contains("no-quorum"), "the error does not say no-quorum");
        ensure!(response.took < NO_QUORUM_LIMIT, "it took longer than {NO_QUORUM_LIMIT:?}");
        Ok(())
    }

    async fn kill_endpoint(&mut self) -> Result<()> {
        self.mesh.sidecar(KILLED_SIDECAR)?.kill()?;
        let took = self.mesh.wait_for_endpoints(KILLED_SIDECAR.cluster, DEFAULT_TIMEOUT).await?;
        self.report.log(&format!("it left every gateway's answers after {}", ms(took)))?;
        if took > ENDPOINT_REMOVAL_LIMIT {
            bail!("that is longer than {ENDPOINT_REMOVAL_LIMIT:?}");
        }
        let answered = load::fresh_requests(DemoCluster::Iad.load_listen_addr(), FRESH_REQUESTS).await?;
        ensure!(!answered.contains(&KILLED_SIDECAR.name()), "a dead endpoint answered");
        self.report
            .log(&format!("{FRESH_REQUESTS} requests over new connections: all answered, by the other one"))
    }

    async fn restart_endpoint(&mut self) -> Result<()> {
        let start = Instant::now();
        self.mesh.start_sidecar(KILLED_SIDECAR, None)?;
        self.mesh.sidecar(KILLED_SIDECAR)?.wait_ready().await?;
        self.report.log(&format!("ready after {}", ms(start.elapsed())))?;
        self.mesh.wait_for_endpoints(KILLED_SIDECAR.cluster, DEFAULT_TIMEOUT).await?;
        self.report.log(&format!("in every gateway's answers after {}", ms(start.elapsed())))?;
        wait::until(
            &format!("{} answers a request from iad", KILLED_SIDECAR.name()),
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
        self.report.log(&format!("answered a request from iad after {}", ms(start.elapsed())))
    }

    /// Starts the gateways with this number again, with what they had on disk.
    async fn restart(&mut self, number: u8) -> Result<()> {
        let start = Instant::now();
        self.mesh.start_gateways(|plan| plan.number == number, false).await?;
        self.report.log(&format!("ready after {}", ms(start.elapsed())))?;
        let (_, last) = self.mesh.wait_converged().await?;
        self.report.log(&format!("every gateway knows every endpoint after {} ({last})", ms(start.elapsed())))
    }
}

/// How a command ended that has this exit code, if any.
fn describe_exit(code: Option<i32>) -> String {
    code.map_or_else(|| "ended by a signal".to_owned(), |code| format!("exit code {code}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_command_is_told_in_words() {
        assert_eq!(describe_exit(Some(1)), "exit code 1");
        assert_eq!(describe_exit(None), "ended by a signal");
    }
}
