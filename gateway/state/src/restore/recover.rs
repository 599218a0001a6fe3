//! Recovers a cluster that lost its quorum from one gateway's data directory.

use super::{RestoreError, Restored, write_data_dir};
use crate::node::GatewayDataDir;
use causeway_model::GatewayRole;
use causeway_runtime::DiskError;
use std::path::{Path, PathBuf};

/// Subdirectory in which the new gateway's files are prepared.
const STAGING_DIR: &str = "recovered";
/// The entries that are replaced. `node.json` goes first, so that no gateway starts from a partial
/// result.
const REPLACED: [&str; 3] = ["node.json", "identity.pem", "registry"];

/// The result of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The new gateway and the removed ones, which include this directory's previous gateway.
    pub restored: Restored,
    /// Where the replaced files were moved.
    pub kept: PathBuf,
}

/// Turns the stopped gateway in `data_dir` into the only gateway of its cluster, keeping its
/// registry contents. The seal key comes from `seal_key_file` or the data directory. Blocks.
///
/// # Errors
/// See [`RestoreError`]. The old files are untouched until the new ones are complete.
pub fn recover(data_dir: &Path, seal_key_file: Option<&Path>) -> Result<Recovered, RestoreError> {
    let no_gateway = || RestoreError::NoGateway { path: data_dir.to_owned() };
    // Opening would create a missing directory.
    let files =
        if data_dir.is_dir() { GatewayDataDir::open(data_dir)? } else { return Err(no_gateway()) };
    let node = files
        .load_node()?
        .filter(|file| file.role == GatewayRole::Gateway)
        .ok_or_else(no_gateway)?;
    let backup = causeway_store::salvage(&files.registry_dir())?;
    let staging = data_dir.join(STAGING_DIR);
    if staging.exists() {
        // Left over from an interrupted attempt.
        std::fs::remove_dir_all(&staging).map_err(|error| disk_error("remove", &staging, error))?;
    }
    let seal = files.seal_key_file(seal_key_file);
    let keys = files.load_seal(seal_key_file, node.role)?;
    let restored = write_data_dir(&GatewayDataDir::open(&staging)?, backup, &keys, &seal)?;
    let kept = data_dir.join(format!("replaced-{}", node.node));
    std::fs::create_dir(&kept).map_err(|error| disk_error("create directory", &kept, error))?;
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
