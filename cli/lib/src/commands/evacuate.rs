//! `causeway evacuate` and `evacuations`: move traffic away from a zone or cluster, and back.

use super::query::QueryArgs;
use super::traffic::cells::scaled;
use super::traffic::seconds_in;
use crate::api::{AdminClient, AdminRequest};
use crate::output::{self, OutputFormat, TextTable, instant, optional, with_progress};
use crate::value_parsers::integer_in;
use anyhow::{Context, Result, ensure};
use causeway_api::text::{join_limited, pluralize};
use causeway_api::{
    EvacuateRequest, EvacuationEffect, EvacuationInfo, EvacuationPreview, EvacuationProgress,
    EvacuationState,
};
use std::time::{Duration, Instant};

const PATH: &str = "/v1/evacuations";
const DAY: u32 = 86_400;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long `--wait` tolerates an overdue step, as during a restart of the gateways.
const MAX_STALL: Duration = Duration::from_secs(30);
/// Maximum number of services in the table. Those that stay come first.
const MAX_ROWS: usize = 100;

const AFTER_HELP: &str = "New requests, connections and UDP flows go elsewhere; open ones \
    continue. A service without another working copy is still served. A service whose moved \
    calls fail is rolled back, and one that overloads its destinations is held. Repeating the \
    command replaces its settings.\n\nExamples:\n  \
    causeway evacuate --zone AD-1 --dry-run\n  \
    causeway evacuate --zone AD-1 --ramp 5m --for 2h --wait\n  \
    causeway evacuate --zone AD-1 --wait-safe 10m\n  \
    causeway evacuate --cluster iad --context iad\n  \
    causeway evacuate --cluster phx --ramp 0s --context iad\n  \
    causeway evacuate --zone AD-1 --undo";

#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
#[command(group = clap::ArgGroup::new("scope").required(true).multiple(true))]
pub(crate) struct EvacuateArgs {
    /// This cluster, which all callers leave, or a linked one, which this cluster's callers avoid
    #[arg(long, value_name = "CLUSTER", group = "scope")]
    cluster: Option<String>,
    /// A zone of this cluster, or of the one in --cluster
    #[arg(long, value_name = "ZONE", group = "scope")]
    zone: Option<String>,
    /// Only show the load that would move and the services that would stay
    #[arg(long, conflicts_with = "undo")]
    dry_run: bool,
    /// The time in which the traffic moves [default: 30s; with --undo, that of the evacuation]
    #[arg(long, value_name = "DURATION", value_parser = seconds_in(0..=DAY))]
    ramp: Option<u32>,
    /// Let the traffic return after this time [default: never]
    #[arg(long = "for", value_name = "DURATION", value_parser = seconds_in(1..=365 * DAY))]
    duration: Option<u32>,
    /// The added share of a service's moved calls that may fail or be shed [default: 5]
    #[arg(long, value_name = "PERCENT", value_parser = integer_in(1..=99_u8))]
    max_error_increase: Option<u8>,
    /// Do not roll back or hold any service
    #[arg(long, conflicts_with = "max_error_increase")]
    no_rollback: bool,
    /// Let the traffic return
    #[arg(long, conflicts_with_all = ["duration", "max_error_increase", "no_rollback"])]
    undo: bool,
    /// Wait for the end of the ramp, and fail if it is reversed or a service remains behind
    #[arg(long)]
    wait: bool,
    /// Wait until the workloads there can be stopped, and fail after this time
    #[arg(long, value_name = "DURATION", value_parser = seconds_in(1..=DAY))]
    #[arg(conflicts_with_all = ["undo", "dry_run", "wait"])]
    wait_safe: Option<u32>,
    #[command(flatten)]
    query: QueryArgs,
}

impl EvacuateArgs {
    pub(crate) fn run(&self) -> Result<()> {
        let api = self.query.api()?;
        let out = self.query.output;
        if self.dry_run {
            let request = self.with_scope(AdminRequest::get("/v1/evacuations/preview"));
            return out.show(&api.send(&request)?, preview_table);
        }
        if self.undo {
            let ramp = self.ramp.map(|seconds| seconds.to_string());
            let request = AdminRequest::delete(PATH).query("ramp_seconds", ramp.as_deref());
            return out.show(&self.follow(&api, api.send(&self.with_scope(request))?)?, summary);
        }
        let request = EvacuateRequest {
            cluster: self.cluster.clone(),
            zone: self.zone.clone(),
            ramp_seconds: self.ramp.map(u64::from),
            duration_seconds: self.duration.map(u64::from),
            max_error_increase: self.max_error_increase,
            no_rollback: self.no_rollback,
        };
        let mut preview = match self.running_to_wait_for(&api)? {
            Some(preview) => preview,
            None => api.post(PATH, &request)?,
        };
        if out.format == OutputFormat::Table {
            output::print(&preview_table(&preview))?;
        }
        let lagging =
            "the evacuation has started, but the gateway lags: see `causeway evacuations`";
        let evacuation = self.follow(&api, preview.evacuation.context(lagging)?)?;
        preview.evacuation = Some(evacuation.clone());
        out.show(&preview, |_| report(&evacuation))
    }

    /// The running evacuation, if `--wait-safe` has no settings. Starting it again would reset its
    /// settings, and retry the services that were rolled back.
    fn running_to_wait_for(&self, api: &AdminClient) -> Result<Option<EvacuationPreview>> {
        let has_settings = self.ramp.is_some()
            || self.duration.is_some()
            || self.max_error_increase.is_some()
            || self.no_rollback;
        if self.wait_safe.is_none() || has_settings {
            return Ok(None);
        }
        let request = self.with_scope(AdminRequest::get("/v1/evacuations/preview"));
        let mut preview: EvacuationPreview = api.send(&request)?;
        preview.evacuation = preview.current.take().filter(|info| info.ended_at.is_none());
        Ok(preview.evacuation.is_some().then_some(preview))
    }

    fn with_scope(&self, request: AdminRequest) -> AdminRequest {
        request.query("cluster", self.cluster.as_deref()).query("zone", self.zone.as_deref())
    }

    /// With `--wait`, polls until the ramp has ended. With `--wait-safe`, until nothing remains.
    fn follow(&self, api: &AdminClient, mut latest: EvacuationInfo) -> Result<EvacuationInfo> {
        if let Some(seconds) = self.wait_safe {
            return wait_until_safe(api, latest, Duration::from_secs(seconds.into()));
        }
        if !self.wait {
            return Ok(latest);
        }
        let (ramping, end) = if self.undo {
            (EvacuationState::Restoring, 0)
        } else {
            (EvacuationState::Evacuating, 100)
        };
        let patience = MAX_STALL + Duration::from_secs(latest.ramp_seconds.unwrap_or(0) / 10);
        let mut changed_at = Instant::now();
        with_progress(ramping.as_str(), || {
            while latest.state == ramping && changed_at.elapsed() < patience {
                let Some(new) = poll(api, &latest) else { continue };
                if new.percent != latest.percent || new.services != latest.services {
                    changed_at = Instant::now();
                }
                latest = new;
            }
        });
        let text = report(&latest);
        ensure!(
            latest.state != ramping,
            "{}, and makes no progress: run `causeway check`",
            summary(&latest)
        );
        ensure!(latest.state != EvacuationState::Partial, "{text}");
        ensure!(latest.percent == end && latest.ended_at.is_some() == self.undo, "{text}");
        Ok(latest)
    }
}

/// The next state of the evacuation, if the gateway answers.
fn poll(api: &AdminClient, known: &EvacuationInfo) -> Option<EvacuationInfo> {
    std::thread::sleep(POLL_INTERVAL);
    let mut all = api.get::<Vec<EvacuationInfo>>(PATH).into_iter().flatten();
    all.find(|info| {
        info.origin == known.origin && info.cluster == known.cluster && info.zone == known.zone
    })
}

fn wait_until_safe(
    api: &AdminClient,
    mut latest: EvacuationInfo,
    limit: Duration,
) -> Result<EvacuationInfo> {
    let is_safe = |info: &EvacuationInfo| {
        info.progress.as_ref().is_some_and(|progress| progress.safe_to_stop)
    };
    let began = Instant::now();
    with_progress("evacuating", || {
        while !is_safe(&latest) && latest.ended_at.is_none() && began.elapsed() < limit {
            if let Some(new) = poll(api, &latest) {
                latest = new;
            }
        }
    });
    let text = report(&latest);
    ensure!(
        latest.progress.is_some() || latest.ended_at.is_some(),
        "{text}, but what remains is unknown: the registry needs a leader of release 0.3 or later"
    );
    ensure!(is_safe(&latest), "{text}");
    Ok(latest)
}

fn place(cluster: &str, zone: Option<&String>) -> String {
    let zone = zone.map(|zone| format!("zone {zone} of ")).unwrap_or_default();
    format!("{zone}cluster {cluster}")
}

/// One line about an evacuation.
pub(super) fn summary(info: &EvacuationInfo) -> String {
    let mut text = format!("{}: {}", place(&info.cluster, info.zone.as_ref()), info.state);
    if info.state.is_any_of(&[
        EvacuationState::Evacuating,
        EvacuationState::Restoring,
        EvacuationState::Partial,
    ]) && (info.percent < 100 || info.services.is_empty())
    {
        text += &format!(", {}% moved", info.percent);
    }
    if info.by.is_none() {
        text += &format!(", started in {}", info.origin);
    }
    if let Some(at) = info.expires_at
        && info.ended_at.is_none()
    {
        text += &format!(", until {}", instant(at));
    }
    if let Some(reason) = &info.reason {
        text += &format!(" because {reason}");
    }
    if !info.services.is_empty() {
        let each =
            info.services.iter().map(|service| format!("{} {}", service.service, service.state));
        text += &format!(" ({})", join_limited(each, 3, ", "));
    }
    text
}

/// The summary, then a line for each service that has become worse, and what remains.
fn report(info: &EvacuationInfo) -> String {
    let mut lines = vec![summary(info)];
    for service in info.services.iter().take(MAX_ROWS) {
        let mut line =
            format!("{}: {}, {}% moved", service.service, service.state, service.percent);
        if let Some(reason) = &service.reason {
            line += &format!(", because {reason}");
        }
        lines.push(line);
    }
    lines.extend(info.progress.as_ref().map(safety));
    lines.join("\n  ")
}

fn safety(progress: &EvacuationProgress) -> String {
    if progress.safe_to_stop {
        return "safe to stop".to_owned();
    }
    let obstacles = progress.obstacles.join("; ");
    format!("keep it running ({:.1} calls/s): {obstacles}", progress.calls_per_second)
}

fn preview_table(preview: &EvacuationPreview) -> String {
    if preview.services.is_empty() {
        let place = place(&preview.cluster, preview.zone.as_ref());
        return format!("no service has endpoints in {place}");
    }
    let mut table = TextTable::new([
        "SERVICE",
        "EFFECT",
        "CALLS/S",
        "DATA",
        "ENDPOINTS",
        "ELSEWHERE",
        "IN",
        "NOTES",
    ]);
    for service in preview.services.iter().take(MAX_ROWS) {
        table.row([
            &service.service,
            &service.effect,
            &format!("{:.1}", service.calls_per_second),
            &scaled(service.bytes_per_second, "B/s"),
            &service.endpoints,
            &service.other_endpoints,
            &join_limited(&service.destinations, 3, ", "),
            &service.notes.join("; "),
        ]);
    }
    let mut lines = vec![table.to_string().trim_end().to_owned()];
    if let more @ 1.. = preview.services.len().saturating_sub(MAX_ROWS) {
        lines.push(format!("and {more} more, which -o json lists"));
    }
    lines.push(String::new());
    let effects = [
        (EvacuationEffect::Moves, "to move"),
        (EvacuationEffect::Partly, "to move partly"),
        (EvacuationEffect::Stays, "still served there"),
    ];
    for (effect, label) in effects {
        let services = preview.services.iter().filter(|service| service.effect == effect);
        let calls: f64 = services.clone().map(|service| service.calls_per_second).sum();
        if let count @ 1.. = services.count() {
            lines.push(format!("{label}: {}, {calls:.1} calls/s", pluralize(count, "service")));
        }
    }
    let open: Vec<String> = preview
        .services
        .iter()
        .filter_map(|service| {
            let count = service.open_connections?;
            (count > 0).then(|| format!("{count} to {}", service.service))
        })
        .collect();
    if !open.is_empty() {
        lines
            .push(format!("open connections, which do not move: {}", join_limited(open, 10, ", ")));
    }
    lines.extend(preview.current.as_ref().map(report));
    lines.join("\n")
}

#[derive(Debug, clap::Args)]
#[command(after_help = "The origin is the cluster that started an evacuation and can undo it.\n\n\
        Examples:\n  causeway evacuations\n  causeway evacuations -o json")]
pub(crate) struct EvacuationListArgs {
    #[command(flatten)]
    query: QueryArgs,
}

impl EvacuationListArgs {
    pub(crate) fn run(&self) -> Result<()> {
        self.query.show(PATH, list_table)
    }
}

fn list_table(all: &[EvacuationInfo]) -> String {
    let mut table = TextTable::new([
        "CLUSTER", "ZONE", "STATE", "MOVED", "ORIGIN", "STARTED", "UNTIL", "BY", "REASON",
    ]);
    for info in all {
        table.row([
            &info.cluster,
            &optional(info.zone.as_ref()),
            &info.state,
            &format!("{}%", info.percent),
            &info.origin,
            &optional(info.started_at.map(instant)),
            &optional(info.ended_at.or(info.expires_at).map(instant)),
            &optional(info.by.as_ref()),
            &optional(info.reason.as_ref()),
        ]);
    }
    let mut text = table.to_string();
    for info in all.iter().filter(|info| info.progress.is_some() || !info.services.is_empty()) {
        text = format!("{}\n\n{}", text.trim_end(), report(info));
    }
    text
}
