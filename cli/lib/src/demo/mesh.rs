//! Starts, inspects and stops the demo's clusters, using regular CLI commands.

use super::apps::DemoApp;
use super::child::{DemoEnvironment, DemoProcess};
use super::cluster::DemoCluster;
use super::reaper::ProcessReaper;
use super::run_command::offer;
use super::search::SearchSidecar;
use super::service::DemoServices;
use super::topology::{DemoGateway, DemoIngress, DemoPlan, DemoSidecar};
use super::wait::{self, UnmetCondition};
use super::{http_client, ports};
use anyhow::{Context, Result};
use causeway_api::ServiceInfo;
use causeway_api::context::{ContextFile, context_path};
use causeway_api::text::pluralize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Time allowed for every gateway to learn every endpoint.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(15);
/// The same with a third cluster or with traffic, which add processes.
const LARGE_CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time allowed for processes to exit after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);
/// Number of gateways a sidecar attaches to, if that many exist.
const ATTACHMENTS: usize = 2;
/// Lines shown from each log after a failure.
const LOG_TAIL_LINES: usize = 8;

/// The demo's processes. Dropping it kills them.
#[derive(Debug)]
pub(super) struct DemoMesh {
    pub(super) plan: DemoPlan,
    pub(super) env: DemoEnvironment,
    pub(super) gateways: Vec<(DemoGateway, DemoProcess)>,
    pub(super) sidecars: Vec<(DemoSidecar, DemoProcess)>,
    pub(super) ingress: DemoProcess,
    pub(super) services: DemoServices,
    /// Empty until the tour starts them.
    search_sidecars: Vec<DemoProcess>,
    reaper: Arc<ProcessReaper>,
}

impl DemoMesh {
    /// Prepares the clusters with state in `dir`. Only the sample services are started.
    pub(super) fn new(dir: PathBuf, plan: DemoPlan) -> Result<Self> {
        let exe = std::env::current_exe().context("cannot find the path of this executable")?;
        let reaper = Arc::new(ProcessReaper::start(&exe)?);
        let gateways = plan.gateways();
        let sidecars = plan.sidecars();
        let services = DemoServices::start(sidecars.clone())?;
        let child = |name, telemetry| DemoProcess::new(name, telemetry, &dir, reaper.clone());
        let gateways: Vec<_> =
            gateways.into_iter().map(|plan| (plan, child(plan.name(), plan.telemetry()))).collect();
        let sidecars: Vec<_> =
            sidecars.into_iter().map(|plan| (plan, child(plan.name(), plan.telemetry()))).collect();
        let ingress = child(DemoIngress::NAME.to_owned(), DemoIngress::telemetry());
        ports::check(plan)?;
        Ok(Self {
            plan,
            env: DemoEnvironment { exe, dir },
            gateways,
            sidecars,
            ingress,
            services,
            search_sidecars: Vec::new(),
            reaper,
        })
    }

    /// Starts all processes, links the clusters and exports their services. Returns once requests
    /// work in both directions.
    pub(super) async fn bring_up(&mut self) -> Result<()> {
        self.start_gateways(DemoGateway::is_voter).await?;
        self.start_gateways(|plan| !plan.is_voter()).await?;
        for app in self.plan.apps() {
            self.start_sidecars(app).await?;
        }
        self.start_ingress().await?;
        self.federate().await?;
        for cluster in self.plan.clusters() {
            let others = self.plan.clusters().filter(|other| *other != cluster);
            let to = others.map(DemoCluster::name).collect::<Vec<_>>().join(",");
            let service = DemoApp::exported_by(cluster).service();
            self.env.run_ok(&["export", service, "--to", &to, "--context", cluster.name()]).await?;
        }
        for (_, child) in &mut self.sidecars {
            child.wait_ready().await?;
        }
        self.ingress.wait_ready().await?;
        self.wait_converged().await?;
        for cluster in self.plan.clusters() {
            let service = DemoApp::exported_by(cluster.other()).service();
            let what = format!("{service} responds in {cluster}");
            wait::until(&what, CONVERGENCE_TIMEOUT, async || {
                Ok(http_client::text(cluster.listen_addr(), "/").await?)
            })
            .await?;
        }
        Ok(())
    }

    /// Lets the context that is named after each cluster fail over to its other gateways.
    pub(super) fn add_fallback_gateways(&self) -> Result<()> {
        for cluster in self.plan.clusters() {
            let path = context_path(&self.env.contexts(), cluster.name())?;
            let others = self.running_gateways().filter(|of| of.cluster == cluster).skip(1);
            let also = others.map(|gateway| format!("https://{}", gateway.admin())).collect();
            ContextFile { also, ..ContextFile::read(&path)? }.write(&path)?;
        }
        Ok(())
    }

    /// Starts the selected gateways and waits until they are ready.
    pub(super) async fn start_gateways(
        &mut self,
        which: impl Fn(DemoGateway) -> bool,
    ) -> Result<()> {
        for (plan, child) in self.gateways.iter_mut().filter(|(plan, _)| which(*plan)) {
            let create = ["token", "create", "--role", "gateway", "--context", plan.cluster.name()];
            // A gateway that has a data directory needs no token.
            let joins = !plan.is_voter() && !self.env.dir.join(plan.name()).exists();
            let token = if joins { Some(self.env.run_ok(&create).await?) } else { None };
            let mut command = self.env.command();
            command.args(plan.args(&self.env.dir, token.as_deref()));
            child.start(command)?;
        }
        for (_, child) in self.gateways.iter_mut().filter(|(plan, _)| which(*plan)) {
            child.wait_ready().await?;
        }
        Ok(())
    }

    async fn start_sidecars(&mut self, app: DemoApp) -> Result<()> {
        let cluster = app.cluster();
        let [http_port, load] = app.service_specs();
        let uses = app.endpoints().to_string();
        let services = ["--service", &http_port, "--service", &load];
        let create =
            [&["token", "create", "--uses", &uses, "--context", cluster.name()][..], &services]
                .concat();
        let token = self.env.run_ok(&create).await?;
        for sidecar in DemoSidecar::all_of(app) {
            self.start_sidecar(sidecar, Some(&token))?;
        }
        Ok(())
    }

    /// Starts a sidecar. Without a token it uses its stored certificate.
    pub(super) fn start_sidecar(
        &mut self,
        sidecar: DemoSidecar,
        token: Option<&str>,
    ) -> Result<()> {
        let mut command = self.env.command();
        command.args(sidecar.args(&self.env.dir, self.services.addr(sidecar)?));
        for call in self.plan.calls().filter(|call| (call.from, 1) == (sidecar.app, sidecar.number))
        {
            command.args(["--listen", &call.listener()]);
        }
        if let Some(token) = token {
            command.env("CAUSEWAY_TOKEN", token);
        }
        self.sidecar(sidecar)?.start(command)
    }

    async fn start_ingress(&mut self) -> Result<()> {
        let create = ["token", "create", "--context", DemoIngress::CLUSTER.name()];
        let identity = ["--namespace", "edge", "--account", DemoIngress::NAME];
        let token = self.env.run_ok(&[create, identity].concat()).await?;
        let mut command = self.env.command();
        command.args(DemoIngress::args()).env("CAUSEWAY_TOKEN", token);
        self.ingress.start(command)
    }

    /// Starts a sidecar with this further flag, and waits until it is ready. `identity` has the
    /// flags for its token.
    pub(super) async fn start_search_sidecar(
        &mut self,
        sidecar: SearchSidecar,
        identity: &[&str],
        flag: &str,
    ) -> Result<()> {
        let create = ["token", "create", "--context", sidecar.cluster.name()];
        let token = self.env.run_ok(&[&create[..], identity].concat()).await?;
        let telemetry = sidecar.telemetry();
        let mut command = self.env.command();
        command.args(["sidecar", flag, "--drain", "2s"]).env("CAUSEWAY_TOKEN", token);
        command.arg("--state-dir").arg(self.env.dir.join(sidecar.name));
        command.arg(format!("--overlay={}:0", telemetry.ip()));
        command.arg(format!("--telemetry={telemetry}"));
        let name = sidecar.name.to_owned();
        let mut child = DemoProcess::new(name, telemetry, &self.env.dir, self.reaper.clone());
        child.start(command)?;
        let ready = child.wait_ready().await;
        self.search_sidecars.push(child);
        ready.map(drop)
    }

    /// Creates a federation in the first cluster, and lets the others join it.
    async fn federate(&self) -> Result<()> {
        let first = DemoCluster::Iad.name();
        let uses = (self.plan.cluster_count - 1).to_string();
        self.env.run_ok(&["federation", "create", "demo", "--context", first]).await?;
        let invite = ["federation", "invite", "--uses", &uses, "--context", first];
        let token = self.env.run_ok(&invite).await?;
        for cluster in self.plan.clusters().skip(1) {
            self.env.run_ok(&["federation", "join", &token, "--context", cluster.name()]).await?;
        }
        Ok(())
    }

    /// Waits until every running gateway lists every running endpoint and all sidecars are
    /// attached. Returns the time taken and the last condition to be met.
    pub(super) async fn wait_converged(&self) -> Result<(Duration, String)> {
        let what = "every gateway lists every endpoint, and every sidecar is attached";
        let mut last = "immediately".to_owned();
        let is_large = self.plan.cluster_count > 2 || self.plan.has_traffic;
        let limit = if is_large { LARGE_CONVERGENCE_TIMEOUT } else { CONVERGENCE_TIMEOUT };
        let ((), took) = wait::until(what, limit, async || {
            for gateway in self.running_gateways() {
                if let Err(UnmetCondition::Pending(missing)) = self.check_converged(gateway).await {
                    last = format!("last waited for {missing}");
                    return Err(UnmetCondition::Pending(missing));
                }
            }
            Ok(())
        })
        .await?;
        Ok((took, last))
    }

    /// Waits until every running gateway lists exactly the running endpoints of `app`.
    pub(super) async fn wait_for_endpoints(
        &self,
        app: DemoApp,
        limit: Duration,
    ) -> Result<Duration> {
        let what = format!(
            "every gateway lists {} of {}",
            pluralize(self.running_sidecars(app), "endpoint"),
            app.service()
        );
        let ((), took) = wait::until(&what, limit, async || {
            for gateway in self.running_gateways() {
                let services = self.env.services(&gateway.context()).await?;
                self.check_endpoints(gateway, &services, app)?;
            }
            Ok(())
        })
        .await?;
        Ok(took)
    }

    async fn check_converged(&self, gateway: DemoGateway) -> Result<(), UnmetCondition> {
        let is_listed = |app: &DemoApp| app.is_exported() || app.cluster() == gateway.cluster;
        let services = self.env.services(&gateway.context()).await?;
        for app in self.plan.apps().filter(is_listed) {
            self.check_endpoints(gateway, &services, app)?;
        }
        let of_cluster =
            self.running_gateways().filter(|other| other.cluster == gateway.cluster).count();
        let wanted = ATTACHMENTS.min(of_cluster);
        let workloads = self.env.workloads(&gateway.context()).await?;
        match workloads.iter().find(|workload| workload.gateways.len() < wanted) {
            None => Ok(()),
            Some(one) => Err(UnmetCondition::Pending(format!(
                "{}: {} is attached to {} of {wanted} gateways",
                gateway.name(),
                one.identity,
                one.gateways.len()
            ))),
        }
    }

    fn check_endpoints(
        &self,
        gateway: DemoGateway,
        services: &[ServiceInfo],
        app: DemoApp,
    ) -> Result<(), UnmetCondition> {
        let running = self.running_sidecars(app);
        let name = gateway.name();
        let cluster = app.cluster();
        let Some(offer) = offer(services, app.service(), cluster.name()) else {
            return Err(UnmetCondition::Pending(format!(
                "{name} does not list {} of {cluster}",
                app.service()
            )));
        };
        if (offer.healthy, offer.total, offer.stale_for) == (running, running, None) {
            return Ok(());
        }
        Err(UnmetCondition::Pending(format!(
            "{name}: {}",
            super::run_command::describe(app.service(), offer)
        )))
    }

    pub(super) fn running_gateways(&self) -> impl Iterator<Item = DemoGateway> {
        self.gateways.iter().filter(|(_, child)| child.pid().is_some()).map(|(plan, _)| *plan)
    }

    fn running_sidecars(&self, app: DemoApp) -> u32 {
        let running =
            self.sidecars.iter().filter(|(plan, child)| plan.app == app && child.pid().is_some());
        u32::try_from(running.count()).unwrap_or(u32::MAX)
    }

    /// A gateway's process.
    pub(super) fn gateway(&mut self, wanted: DemoGateway) -> Result<&mut DemoProcess> {
        let found = self.gateways.iter_mut().find(|(plan, _)| *plan == wanted);
        found
            .map(|(_, child)| child)
            .with_context(|| format!("there is no gateway {}", wanted.name()))
    }

    /// A sidecar's process.
    pub(super) fn sidecar(&mut self, wanted: DemoSidecar) -> Result<&mut DemoProcess> {
        let found = self.sidecars.iter_mut().find(|(plan, _)| *plan == wanted);
        found
            .map(|(_, child)| child)
            .with_context(|| format!("there is no sidecar {}", wanted.name()))
    }

    /// Every process.
    pub(super) fn children(&mut self) -> impl Iterator<Item = &mut DemoProcess> {
        let gateways = self.gateways.iter_mut().map(|(_, child)| child);
        let sidecars = self.sidecars.iter_mut().map(|(_, child)| child);
        gateways.chain(sidecars).chain(&mut self.search_sidecars).chain([&mut self.ingress])
    }

    /// Sends SIGTERM to all processes, sidecars first. Returns the names of those that had to be
    /// killed.
    pub(super) async fn stop(&mut self) -> Vec<String> {
        let sidecars = self.sidecars.iter_mut().map(|(_, child)| child);
        let sidecars = sidecars.chain(&mut self.search_sidecars);
        let mut killed = stop(sidecars.chain([&mut self.ingress]).collect()).await;
        killed.extend(stop(self.gateways.iter_mut().map(|(_, child)| child).collect()).await);
        killed
    }

    /// The last lines of every log.
    pub(super) fn log_tails(&mut self) -> String {
        let mut text = String::new();
        for child in self.children() {
            let state = child.pid().map_or("not running".to_owned(), |pid| format!("pid {pid}"));
            text.push_str(&format!("--- {} ({state}), last log lines\n", child.name()));
            for line in child.log_tail(LOG_TAIL_LINES) {
                text.push_str(&format!("    {line}\n"));
            }
        }
        text
    }
}

async fn stop(mut children: Vec<&mut DemoProcess>) -> Vec<String> {
    children.retain_mut(|child| child.poll_exit().is_none() && child.pid().is_some());
    for child in &children {
        child.terminate();
    }
    let _ = wait::until("all processes exit", STOP_TIMEOUT, async || {
        children.retain_mut(|child| child.poll_exit().is_none());
        if children.is_empty() {
            Ok(())
        } else {
            Err(UnmetCondition::Pending(format!("{} still running", children.len())))
        }
    })
    .await;
    for child in &mut children {
        let _ = child.kill();
    }
    children.iter().map(|child| child.name().to_owned()).collect()
}
