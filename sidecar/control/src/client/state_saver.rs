//! Saves the cached state to disk shortly after it changes, and new configuration immediately.

use super::shared_state::ClientState;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

/// How long to collect changes before saving.
const DEBOUNCE: Duration = Duration::from_secs(1);
/// The same for configuration, of which one change arrives as several messages.
const URGENT_DEBOUNCE: Duration = Duration::from_millis(50);
/// Minimum time between saves. Services change constantly, and each save rewrites the file and
/// syncs twice.
const MIN_SAVE_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between warnings while a write is blocked.
const BLOCKED_WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Saves changes until `token` is cancelled, then saves one last time.
pub(super) async fn run(shared: Arc<ClientState>, token: CancellationToken) {
    let mut not_before = Instant::now();
    loop {
        let due = async {
            shared.storage.wait_changed().await;
            sleep_until(not_before.max(Instant::now()) + DEBOUNCE).await;
        };
        let urgent = async {
            shared.storage.wait_urgent().await;
            sleep(URGENT_DEBOUNCE).await;
        };
        tokio::select! {
            () = token.cancelled() => break,
            () = urgent => {}
            () = due => {}
        }
        save(&shared).await;
        not_before = Instant::now() + MIN_SAVE_INTERVAL;
    }
    save(&shared).await;
}

/// Saves the state, then acknowledges its roots. A failed write is retried, but its roots are
/// acknowledged too: one full disk must not block a root rotation for the whole cluster.
async fn save(shared: &ClientState) {
    let Some(state) = shared.storage.dir.clone() else { return };
    let known = shared.snapshot();
    let own = known.bundles.iter().find(|bundle| bundle.trust_domain == known.cluster.trust_domain);
    let roots = own.map(|bundle| bundle.roots.clone()).unwrap_or_default();
    let mut write = tokio::task::spawn_blocking(move || state.save_snapshot(&known));
    let saved = loop {
        match timeout(BLOCKED_WARNING_INTERVAL, &mut write).await {
            Ok(saved) => break saved,
            Err(_) => tracing::warn!(
                "a write to the state directory is blocked: root rotations wait until it ends"
            ),
        }
    };
    if let Ok(Err(error)) = saved {
        shared.metrics.save_errors.inc();
        shared.storage.save_later();
        tracing::warn!(
            %error, reason = error.reason(),
            "cannot save the cached state, retrying: if this sidecar restarts after a root \
             rotation, it may need a new token"
        );
    }
    shared.config.read(|store| shared.identity.on_save_attempted(roots, store.trust_revision()));
}
