//! Carries out plans on this host, or in the network namespace of the calling thread: installs, removes, and looks at what is
//! there. What to do is the plan's; this is the part that needs privilege.

mod leftover;
mod record;
mod resolv_conf;
mod tools;
mod unprivileged_ports;

use crate::config::CaptureConfig;
use crate::error::CaptureError;
use crate::plan::{CapturePlan, LocalRoute, TABLE};
use leftover::Leftover;
use record::InstallRecord;
use rustix::thread::{CapabilitySet, capabilities};
use tools::{ToolOutput, run};

/// One thing that a plan installs, or that another one has left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaptureFinding {
    /// What it is.
    pub what: String,
    /// Whether it belongs to the configuration.
    pub wanted: bool,
    /// Whether it is installed.
    pub installed: bool,
}

/// What an installation has changed, a line each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CaptureChanges {
    /// What an earlier configuration had installed, and this one does not need.
    pub removed: Vec<String>,
    /// What is there now; it may have been before.
    pub installed: Vec<String>,
}

/// Installs what `config` needs, and removes what it does not need of an earlier installation; what is there already is replaced.
///
/// # Errors
/// The caller may not, a tool or a feature of the kernel is missing, or a file cannot be changed. What was done until then stays;
/// [`remove`] takes it away.
pub fn install(config: &CaptureConfig) -> Result<CaptureChanges, CaptureError> {
    let plan = CapturePlan::new(config);
    if !plan.nft_script.is_empty() || !plan.commands.is_empty() {
        require_net_admin()?;
    }
    if !plan.nft_script.is_empty() {
        tools::find("nft")?;
    }
    if !plan.commands.is_empty() {
        tools::find("ip")?;
    }
    let removed = match remove_leftovers(&plan) {
        // who may not install rules and needs none has none to remove
        Err(CaptureError::NotPermitted { .. }) => Vec::new(),
        removed => removed?,
    };
    Ok(CaptureChanges { removed, installed: apply_plan(&plan)? })
}

fn apply_plan(plan: &CapturePlan) -> Result<Vec<String>, CaptureError> {
    let mut done = Vec::new();
    // routes first: with rules and without them, virtual addresses would be unreachable for a moment
    for (command, route) in plan.commands.iter().zip(&plan.routes) {
        run(command, None)?.or_failed(command)?;
        done.push(route_name(route));
    }
    if !plan.nft_script.is_empty() {
        tools::nft(&plan.nft_script)?;
        done.push(table_name());
        if let Err(error) = tools::nft(&plan.nft_optional_script) {
            tracing::warn!(%error, "the sidecar's own traffic cannot be tracked apart from the application's: now and then a DNS question goes the other's way");
        }
    }
    if plan.unprivileged_ports || plan.resolv_conf.is_some() {
        let mut record = InstallRecord::load()?;
        if plan.unprivileged_ports {
            unprivileged_ports::open(&mut record)?;
            done.push(unprivileged_ports::NAME.to_owned());
        }
        if let Some(conf) = &plan.resolv_conf {
            resolv_conf::install(conf, &mut record)?;
            done.push(resolv_conf::name(conf));
        }
    }
    Ok(done)
}

/// Removes what [`install`] has installed, with whatever configuration. Returns what was removed, a line each; nothing if there was
/// nothing.
///
/// # Errors
/// The caller may not, or the system refuses. It goes as far as it gets, and can be called again.
pub fn remove() -> Result<Vec<String>, CaptureError> {
    remove_leftovers(&CapturePlan::default())
}

/// Removes what is installed and not in `plan`.
fn remove_leftovers(plan: &CapturePlan) -> Result<Vec<String>, CaptureError> {
    require_net_admin()?;
    let mut record = InstallRecord::load()?;
    let mut done = Vec::new();
    for leftover in leftover::find(plan, &record)? {
        if leftover.remove(&mut record)? {
            done.push(leftover.to_string());
        }
    }
    Ok(done)
}

/// Everything that `config` needs, and whether it is there; and what is there, but not needed, as far as the caller may see that.
/// Changes nothing.
///
/// # Errors
/// The caller may not look, or a tool is missing.
pub fn inspect(config: &CaptureConfig) -> Result<Vec<CaptureFinding>, CaptureError> {
    let plan = CapturePlan::new(config);
    let mut findings = Vec::new();
    let mut found = |what: String, installed| findings.push(CaptureFinding { what, wanted: true, installed });
    for route in &plan.routes {
        found(route_name(route), is_routed(route)?);
    }
    if !plan.nft_script.is_empty() {
        require_net_admin()?;
        let table = table()?.unwrap_or_default();
        for mark in &plan.rule_comments {
            found(format!("rule: {mark}"), table.contains(&format!("comment \"{mark}\"")));
        }
    }
    if plan.unprivileged_ports {
        found(unprivileged_ports::NAME.to_owned(), unprivileged_ports::is_open()?);
    }
    if let Some(conf) = &plan.resolv_conf {
        found(resolv_conf::name(conf), resolv_conf::is_installed(conf)?);
    }
    let left = match leftover::find(&plan, &InstallRecord::load()?) {
        Err(CaptureError::NotPermitted { .. }) => Vec::new(),
        left => left?,
    };
    let left = left.iter().filter(|leftover| leftover.is_in_use()).map(Leftover::to_string);
    findings.extend(left.map(|what| CaptureFinding { what, wanted: false, installed: true }));
    Ok(findings)
}

fn table_name() -> String {
    format!("nftables table {TABLE}")
}

fn route_name(route: &LocalRoute) -> String {
    format!("local route {}", route.network())
}

fn is_routed(route: &LocalRoute) -> Result<bool, CaptureError> {
    let output = run(&route.show_command(), None)?;
    Ok(output.ok && !output.stdout.trim().is_empty())
}

/// The listing of our table; `None` if there is none.
fn table() -> Result<Option<String>, CaptureError> {
    let mut command = vec!["nft".to_owned(), "list".to_owned(), "table".to_owned()];
    command.extend(TABLE.split(' ').map(str::to_owned));
    match run(&command, None)? {
        ToolOutput { ok: true, stdout, .. } => Ok(Some(stdout)),
        output if is_not_found(&output.stderr) => Ok(None),
        output => Err(tools::nft_error(&output.stderr)),
    }
}

/// Whether a program says that what it was to remove or show is not there.
fn is_not_found(stderr: &str) -> bool {
    // a kernel without IPv6 has no such routes either, and one without nf_tables no such table
    let needles =
        ["No such file or directory", "No such process", "Operation not supported", "Protocol not supported"];
    needles.iter().any(|needles| stderr.contains(needles))
}

/// The tools say the same, but each in its own words, and some only half way through.
fn require_net_admin() -> Result<(), CaptureError> {
    let mine = capabilities(None).map(|sets| sets.effective).unwrap_or(CapabilitySet::empty());
    if mine.contains(CapabilitySet::NET_ADMIN) {
        return Ok(());
    }
    Err(CaptureError::NotPermitted { stderr: String::new() })
}
