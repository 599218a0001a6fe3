//! The task that admits sources, expires idle ones and publishes new forwarding tables.

use super::nat_traversal;
use super::shared::{ForwarderShared, SourceAdmission};
use super::source::SourceClass;
use super::tables::ForwardingTables;
use causeway_runtime::clock::next_tick;
use causeway_transport::tunnel::is_tunnel_addr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Idle time after which a source is removed. Sidecars probe at least once per second.
const SOURCE_EXPIRY_MS: u64 = 3_000;
/// Time without a probe after which a source is suspect. Its packets then take another
/// path if there is one, in time for the retransmission that follows 1.6 s without a response.
pub(super) const SOURCE_SUSPECT_MS: u64 = 1_200;
/// How often to check for idle sources.
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// Table changes within this interval are published together.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(2);

impl ForwarderShared {
    /// Runs until `stop` is cancelled.
    pub(super) async fn maintain_tables(
        self: Arc<Self>,
        mut admissions: mpsc::Receiver<SourceAdmission>,
        stop: CancellationToken,
    ) {
        let mut sweep = pin!(next_tick(SWEEP_INTERVAL));
        loop {
            tokio::select! {
                request = admissions.recv() => match request {
                    Some(request) => self.admit(request),
                    None => return,
                },
                () = self.dirty.notified() => {
                    // drain only what is queued now, so that new admissions cannot delay publishing
                    for _ in 0..admissions.len() {
                        if let Ok(request) = admissions.try_recv() {
                            self.admit(request);
                        }
                    }
                    self.publish();
                    tokio::time::sleep(PUBLISH_INTERVAL).await;
                }
                () = &mut sweep => {
                    sweep.set(next_tick(SWEEP_INTERVAL));
                    self.sweep();
                    if self.is_active() {
                        self.update_return_paths();
                    }
                }
                () = stop.cancelled() => return self.wake_threads(),
            }
        }
    }

    pub(super) fn admit(&self, SourceAdmission { addr, class, arrival }: SourceAdmission) {
        let now_ms = self.millis(Instant::now());
        let mut inputs = self.inputs();
        // under the lock, so that a tunnel that has just closed leaves nothing behind
        if !is_tunnel_addr(addr) || self.tunnels.contains(addr) {
            inputs.admit(addr, class, arrival, now_ms);
        }
        let replaced = inputs.excess_tunnel(class);
        drop(inputs);
        replaced.into_iter().for_each(|addr| self.tunnels.close(addr));
        match class {
            SourceClass::Link(cluster, _) => self.record_path_change(Some(cluster)),
            SourceClass::Sibling(_) => self.record_path_change(None),
            SourceClass::Workload(_) | SourceClass::Control => {}
        }
        self.dirty.notify_one();
    }

    fn sweep(&self) {
        let now_ms = self.millis(Instant::now());
        let Some(since_ms) = now_ms.checked_sub(SOURCE_SUSPECT_MS) else { return };
        self.inputs().sources.mark_suspect(since_ms);
        let Some(since_ms) = now_ms.checked_sub(SOURCE_EXPIRY_MS) else { return };
        if self.inputs().sources.expire(since_ms) {
            self.update_return_paths();
            self.dirty.notify_one();
        }
    }

    fn update_return_paths(&self) {
        let mut inputs = self.inputs();
        let needed = nat_traversal::needed(&self.tables.load(), &inputs);
        if std::mem::replace(&mut inputs.return_paths, needed) != inputs.return_paths {
            self.dirty.notify_one();
        }
    }

    fn publish(&self) {
        let old = self.tables.load_full();
        let tables = ForwardingTables::build(&self.params, &self.inputs(), Some(&old));
        let has_new_targets = !tables.has_same_targets(&old);
        self.tables.store(Arc::new(tables));
        if has_new_targets {
            self.tunnels_changed.notify_one();
            self.record_path_change(None);
            self.wake_threads();
        }
    }
}
