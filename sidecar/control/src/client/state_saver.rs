//! Saves the cached state to disk shortly after it changes.

use super::shared_state::ClientState;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const LOG_TARGET: &str = "causeway_client::control::keeper";

/// How long to collect changes before saving.
const DEBOUNCE: Duration = Duration::from_secs(1);
/// Minimum time between saves. Services change constantly, and each save rewrites the file and
/// syncs twice.
const MIN_SAVE_INTERVAL: Duration = Duration::from_secs(10);

/// Saves changes until `token` is cancelled, then saves one last time.
pub(super) async fn run(shared: Arc<ClientState>, token: CancellationToken) {
    if shared.state_dir.is_none() {
        return token.cancelled().await;
    }
    loop {
        tokio::select! {
            () = token.cancelled() => break,
            () = shared.dirty.notified() => {}
        }
        if elapsed_or_cancelled(DEBOUNCE, &token).await {
            save(&shared).await;
            elapsed_or_cancelled(MIN_SAVE_INTERVAL, &token).await;
        }
    }
    save(&shared).await;
}

/// Waits for `wait`. Returns `false` if cancelled first.
async fn elapsed_or_cancelled(wait: Duration, token: &CancellationToken) -> bool {
    tokio::time::timeout(wait, token.cancelled()).await.is_err()
}

async fn save(shared: &ClientState) {
    let Some(state) = shared.state_dir.clone() else { return };
    let known = shared.snapshot();
    let saved = tokio::task::spawn_blocking(move || state.save_snapshot(&known)).await;
    if let Ok(Err(error)) = saved {
        shared.metrics.save_errors.inc();
        tracing::warn!(
            target: LOG_TARGET, %error, reason = error.reason(),
            "cannot save the cached state"
        );
    }
}
