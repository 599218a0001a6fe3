//! Installs, removes and inspects capture in the calling thread's network namespace. The plan
//! decides what to do; this is the privileged part that does it.

mod leftover;
mod record;
mod resolv_conf;
mod tools;
mod unprivileged_ports;

use crate::config::CaptureConfig;
use crate::error::CaptureError;
use crate::plan::{CapturePlan, LocalRoute, OptionalRules, TABLE};
use leftover::Leftover;
use record::InstallRecord;
use rustix::thread::{CapabilitySet, capabilities};
use tools::{ToolOutput, run};

/// One item that a plan needs, or that an earlier plan left behind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaptureFinding {
    /// A description of the item.
    pub what: String,
    /// Whether the configuration needs it.
    pub wanted: bool,
    /// Whether it is installed.
    pub installed: bool,
}

/// The changes that an installation made, one line each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CaptureChanges {
    /// Items of an earlier configuration that were removed.
    pub removed: Vec<String>,
    /// Items that are installed, including those that already were.
    pub installed: Vec<String>,
}

/// Installs what `config` needs, replacing existing items and removing obsolete ones.
///
/// # Errors
/// A privilege, tool or kernel feature is missing, or a file cannot be changed. Completed steps are
/// not rolled back; [`remove`] undoes them.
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
        // Without the privilege, and with a plan that needs none, there is nothing to remove.
        Err(CaptureError::NotPermitted { .. }) => Vec::new(),
        removed => removed?,
    };
    Ok(CaptureChanges { removed, installed: apply_plan(&plan)? })
}

/// Like [`install`], but never changes the settings of installed rules. The node agent uses it,
/// because it cannot tell a pod's sidecar, which asks first, from its application.
///
/// # Errors
/// As for [`install`], or rules with other settings are installed.
pub fn install_once(config: &CaptureConfig) -> Result<CaptureChanges, CaptureError> {
    require_net_admin()?;
    let Some(table) = table()? else { return install(config) };
    // The first comment has a hash of the settings. It could be forged, so a match changes nothing.
    match CapturePlan::new(config).rule_comments.first() {
        Some(first) if has_rule(&table, first) => {
            Ok(CaptureChanges { removed: Vec::new(), installed: vec![table_name()] })
        }
        _ => Err(CaptureError::AlreadyInstalled),
    }
}

/// Installs the rules, in one transaction if the kernel supports all optional ones.
fn apply_rules(plan: &CapturePlan) -> Result<(), CaptureError> {
    match tools::nft(&plan.nft_scripts().collect::<String>()) {
        Ok(()) => return Ok(()),
        Err(error) => tracing::debug!(%error, "installing the optional rules one by one"),
    }
    tools::nft(&plan.nft_script)?;
    for OptionalRules { script, warning } in &plan.optional_rules {
        if let Err(error) = tools::nft(script) {
            tracing::warn!(%error, "{warning}");
        }
    }
    Ok(())
}

fn apply_plan(plan: &CapturePlan) -> Result<Vec<String>, CaptureError> {
    let mut done = Vec::new();
    // Add routes first. With rules but no routes, virtual addresses would briefly be unreachable.
    for (command, route) in plan.commands.iter().zip(&plan.routes) {
        run(command, None)?.or_failed(command)?;
        done.push(route_name(route));
    }
    if !plan.nft_script.is_empty() {
        apply_rules(plan)?;
        done.push(table_name());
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

/// Removes everything that [`install`] installed, for any configuration. Returns one line per
/// removed item.
///
/// # Errors
/// A privilege is missing or a step fails. It is safe to call again.
pub fn remove() -> Result<Vec<String>, CaptureError> {
    remove_leftovers(&CapturePlan::default())
}

/// Removes installed items that are not in `plan`.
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

/// Reports whether each item that `config` needs is installed, and which obsolete items the caller
/// can see. Changes nothing.
///
/// # Errors
/// A privilege or tool is missing.
pub fn inspect(config: &CaptureConfig) -> Result<Vec<CaptureFinding>, CaptureError> {
    let plan = CapturePlan::new(config);
    let mut findings = Vec::new();
    let mut found =
        |what: String, installed| findings.push(CaptureFinding { what, wanted: true, installed });
    for route in &plan.routes {
        found(route_name(route), installed_routes()?.contains(route));
    }
    if !plan.nft_script.is_empty() {
        require_net_admin()?;
        let table = table()?.unwrap_or_default();
        for mark in &plan.rule_comments {
            found(format!("rule: {mark}"), has_rule(&table, mark));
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

fn installed_routes() -> Result<Vec<LocalRoute>, CaptureError> {
    let mut listing = String::new();
    for command in LocalRoute::commands_for_all("show") {
        listing += &run(&command, None)?.stdout;
    }
    Ok(LocalRoute::parse_listing(&listing))
}

fn has_rule(table: &str, comment: &str) -> bool {
    table.contains(&format!("comment \"{comment}\""))
}

/// Lists Causeway's nftables table; `None` if it does not exist.
fn table() -> Result<Option<String>, CaptureError> {
    let mut command = vec!["nft".to_owned(), "list".to_owned(), "table".to_owned()];
    command.extend(TABLE.split(' ').map(str::to_owned));
    match run(&command, None)? {
        ToolOutput { ok: true, stdout, .. } => Ok(Some(stdout)),
        output if is_not_found(&output.stderr) => Ok(None),
        output => Err(tools::nft_error(&output.stderr)),
    }
}

/// Whether a program's error output means that the object does not exist.
fn is_not_found(stderr: &str) -> bool {
    // A kernel without IPv6 has no such routes, and one without nf_tables has no such table.
    let needles = [
        "No such file or directory",
        "No such process",
        "Operation not supported",
        "Protocol not supported",
    ];
    needles.iter().any(|needles| stderr.contains(needles))
}

/// Checks up front, because the tools report a missing privilege inconsistently, and some only
/// after partial changes.
fn require_net_admin() -> Result<(), CaptureError> {
    let mine = capabilities(None).map(|sets| sets.effective).unwrap_or(CapabilitySet::empty());
    if mine.contains(CapabilitySet::NET_ADMIN) {
        return Ok(());
    }
    Err(CaptureError::NotPermitted { stderr: String::new() })
}
