//! Saves what was learned, a moment after it changes.

use super::shared_state::ClientState;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const LOG_TARGET: &str = "causeway_client::control::keeper";

/// How long changes are gathered before they are saved.
const DEBOUNCE: Duration = Duration::from_secs(1);
/// The shortest time between two saves: services change all the time, and each save is a whole file and two flushes.
const MIN_SAVE_INTERVAL: Duration = Duration::from_secs(10);

/// Saves until `token` is cancelled, and then once more.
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

/// Whether `wait` went by without a cancellation.
async fn elapsed_or_cancelled(wait: Duration, token: &CancellationToken) -> bool {
    tokio::time::timeout(wait, token.cancelled()).await.is_err()
}

async fn save(shared: &ClientState) {
    let Some(state) = shared.state_dir.clone() else { return };
    let known = shared.snapshot();
    let saved = tokio::task::spawn_blocking(move || state.save_snapshot(&known)).await;
    if let Ok(Err(error)) = saved {
        shared.metrics.save_errors.inc();
        tracing::warn!(target: LOG_TARGET, %error, reason = error.reason(), "what was learned is not saved");
    }
}
