//! Operator commands. Most call the admin API and print the response.

pub(crate) mod apply;
pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod ca;
pub(crate) mod check;
pub(crate) mod credential;
pub(crate) mod delete;
pub(crate) mod diff;
pub(crate) mod explain;
pub(crate) mod export;
pub(crate) mod gateways;
pub(crate) mod get;
pub(crate) mod import_config;
pub(crate) mod inject;
pub(crate) mod link;
pub(crate) mod policy;
pub(crate) mod resolve;
pub(crate) mod revoke;
pub(crate) mod services;
pub(crate) mod status;
pub(crate) mod token;
pub(crate) mod workloads;

mod documents;
mod listing;
mod spec;

use clap::error::ErrorKind;

/// A usage error for flag combinations that clap cannot check.
fn usage_error(message: impl std::fmt::Display) -> anyhow::Error {
    clap::Command::new("causeway").error(ErrorKind::ArgumentConflict, message).into()
}
