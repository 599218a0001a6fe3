//! A cluster that lost the majority of its voters, started again from what one of its gateways has on its disk.

use super::{RestoreError, Restored, write_data_dir};
use crate::node::GatewayDataDir;
use causeway_model::GatewayRole;
use causeway_runtime::DiskError;
use std::path::{Path, PathBuf};

/// The folder in the data directory in which the new gateway is made.
const STAGING_DIR: &str = "recovered";
/// What is replaced in a data directory. `node.json` first: without it no gateway starts from what is half done.
const REPLACED: [&str; 3] = ["node.json", "identity.pem", "registry"];

/// What was done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The new gateway, and those that are no more: the one of this directory is among them.
    pub restored: Restored,
    /// Where the files are that were replaced.
    pub kept: PathBuf,
}

/// Makes the gateway of `data_dir`, which must be stopped, the first gateway of its cluster anew, with everything that is in its registry. The
/// cluster's key is in `seal_key_file`, else in the data directory. Blocks.
///
/// # Errors
/// See [`RestoreError`]; before the new files are complete, nothing of the old ones is touched.
pub fn recover(data_dir: &Path, seal_key_file: Option<&Path>) -> Result<Recovered, RestoreError> {
    let no_gateway = || RestoreError::NoGateway { path: data_dir.to_owned() };
    // a directory that does not exist would be made
    let files = if data_dir.is_dir() { GatewayDataDir::open(data_dir)? } else { return Err(no_gateway()) };
    let node = files.load_node()?.filter(|file| file.role == GatewayRole::Gateway).ok_or_else(no_gateway)?;
    let backup = causeway_store::salvage(&files.registry_dir())?;
    let staging = data_dir.join(STAGING_DIR);
    if staging.exists() {
        // of an attempt that was interrupted
        std::fs::remove_dir_all(&staging).map_err(|error| disk_error("remove", &staging, error))?;
    }
    let seal = seal_key_file.map_or_else(|| data_dir.join("seal.key"), Path::to_owned);
    let restored = write_data_dir(&GatewayDataDir::open(&staging)?, backup, &seal)?;
    let kept = data_dir.join(format!("replaced-{}", node.node));
    std::fs::create_dir(&kept).map_err(|error| disk_error("create folder", &kept, error))?;
    let moved = |from: PathBuf, to: PathBuf| {
        std::fs::rename(&from, to).map_err(|error| disk_error("move", &from, error))
    };
    for name in REPLACED {
        moved(data_dir.join(name), kept.join(name))?;
    }
    for name in REPLACED.iter().rev() {
        moved(staging.join(name), data_dir.join(name))?;
    }
    std::fs::remove_dir_all(&staging).map_err(|error| disk_error("remove", &staging, error))?;
    Ok(Recovered { restored, kept })
}

fn disk_error(action: &'static str, path: &Path, error: std::io::Error) -> RestoreError {
    crate::node::NodeError::from(DiskError::new(action, path, error)).into()
}
