//! Delays the start of a gateway while the file of `--wait-file` exists.

use causeway_runtime::Readiness;
use std::path::Path;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A file that cannot be checked counts as present.
pub(crate) fn is_present(file: &Path) -> bool {
    file.try_exists().unwrap_or(true)
}

pub(crate) async fn wait_until_deleted(file: &Path, readiness: &Readiness) {
    let _waiting = readiness.block("wait-file");
    tracing::warn!(
        file = %file.display(),
        error = file.try_exists().err().map(tracing::field::display),
        "serving only the admin API: delete the wait-file to accept sidecars and gateways"
    );
    while is_present(file) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
