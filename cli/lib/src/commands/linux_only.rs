//! Takes the place of the commands that need Linux, on other systems.

use crate::error::linux_only;
use anyhow::Result;
use std::ffi::OsString;

#[derive(Debug, clap::Args)]
#[command(after_help = "This command only runs on Linux.")]
pub(crate) struct Args {
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    ignored: Vec<OsString>,
}

impl Args {
    pub(crate) fn run<T>(&self) -> Result<T> {
        Err(linux_only("this command"))
    }
}
