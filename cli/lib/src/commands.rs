//! One module per command. `gateway` and `sidecar` run a process; most others call the admin API
//! and print the response.

pub(crate) mod apply;
pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod ca;
pub(crate) mod check;
pub(crate) mod completions;
pub(crate) mod credential;
pub(crate) mod dashboard;
pub(crate) mod delete;
#[cfg(target_os = "linux")]
mod detach;
pub(crate) mod diagnose;
pub(crate) mod diff;
pub(crate) mod edges;
pub(crate) mod egress;
pub(crate) mod evacuate;
pub(crate) mod explain;
pub(crate) mod export;
pub(crate) mod federation;
#[cfg(target_os = "linux")]
pub(crate) mod gateway;
pub(crate) mod gateways;
pub(crate) mod get;
pub(crate) mod history;
pub(crate) mod import_config;
#[cfg(target_os = "linux")]
pub(crate) mod ingress;
pub(crate) mod inject;
pub(crate) mod link;
pub(crate) mod log_level;
pub(crate) mod man;
pub(crate) mod policy;
pub(crate) mod resolve;
#[cfg(target_os = "linux")]
pub(crate) mod restore;
pub(crate) mod revoke;
pub(crate) mod services;
#[cfg(target_os = "linux")]
pub(crate) mod sidecar;
pub(crate) mod stat;
pub(crate) mod status;
pub(crate) mod support_bundle;
pub(crate) mod tap;
pub(crate) mod token;
pub(crate) mod top;
pub(crate) mod trace_path;
pub(crate) mod undo;
pub(crate) mod workloads;

mod documents;
#[cfg(not(target_os = "linux"))]
pub(crate) mod linux_only;
#[cfg(target_os = "linux")]
mod process_config;
mod query;
mod token_syntax;
mod traffic;

#[cfg(not(target_os = "linux"))]
pub(crate) use {
    linux_only as gateway, linux_only as ingress, linux_only as restore, linux_only as sidecar,
};

use crate::error::usage_error;
use causeway_runtime::ConfigDuration;

/// Converts the value of `flag` to whole seconds for the admin API. Rejects less than 1 s.
fn whole_seconds(flag: &str, duration: ConfigDuration) -> anyhow::Result<u64> {
    match duration.as_secs() {
        0 => Err(usage_error(format!("{flag} {duration} is too short: use at least 1s"))),
        seconds => Ok(seconds),
    }
}
