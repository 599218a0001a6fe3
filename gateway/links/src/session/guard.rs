//! Registers an open link connection in the gateway state.

use super::LinkedGateway;
use causeway_gateway_state::LinkTable;
use causeway_gateway_state::link_health::HealthFeed;
use causeway_model::{ClusterId, Epoch, NodeId, Revision};
use causeway_wire::link::IDLE_HEARTBEATS;
use causeway_wire::view::VersionInfo;
use std::time::Instant;

/// Counts a connection until dropped.
pub(super) struct LinkSessionGuard<'h> {
    links: &'h LinkTable,
    cluster: ClusterId,
    node: NodeId,
    /// Whether the peer's exports are imported over this connection.
    imports: bool,
    /// Whether the hello exchange completed, so that link health counts the connection.
    hello_done: bool,
}

impl<'h> LinkSessionGuard<'h> {
    /// Registers a connection with `peer` and returns the position of our copy of its exports.
    /// `None` if its cluster is not linked.
    pub(super) fn new(
        links: &'h LinkTable,
        peer: &LinkedGateway,
    ) -> Option<(Self, Option<(Epoch, Revision)>)> {
        let cluster = peer.cluster.id;
        let node = peer.node;
        let opened = links.with_peer_mut(cluster, |linked| {
            *linked.sessions.entry(node).or_insert(0) += 1;
            linked.imports.handle_open(Instant::now(), node)
        })?;
        let (imports, have) = match opened {
            Ok(have) => (true, have),
            Err(error) => {
                tracing::info!(
                    cluster = %peer.cluster.name, %node,
                    reason = error.reason(),
                    "{error}"
                );
                (false, None)
            }
        };
        Some((Self { links, cluster, node, imports, hello_done: false }, have))
    }

    /// Whether the peer's exports are imported over this connection.
    pub(super) fn holds_imports(&self) -> bool {
        self.imports
    }

    /// Records the peer's hello, with its clock `skew` seconds ahead. Returns the connection's
    /// health feed, or `None` if the link is gone.
    pub(super) fn hello_done(&mut self, version: &VersionInfo, skew: i64) -> Option<HealthFeed> {
        let now = Instant::now();
        let feed = self.links.update_imports(self.cluster, |linked| {
            linked.release = Some(version.release.clone());
            linked.clock_skew = Some((self.node, skew));
            let feed = linked.health.handle_open(now, self.node);
            if version.protocol >= IDLE_HEARTBEATS {
                linked.health.allow_idle(self.node);
            }
            (feed, linked.imports.handle_activity(now))
        })?;
        self.hello_done = true;
        self.links.pair_reports.wake();
        Some(feed)
    }
}

impl Drop for LinkSessionGuard<'_> {
    fn drop(&mut self) {
        self.links.update_imports(self.cluster, |linked| {
            if let Some(count) = linked.sessions.get_mut(&self.node) {
                *count = count.saturating_sub(1);
                if *count == 0 {
                    linked.sessions.remove(&self.node);
                }
            }
            if self.hello_done {
                linked.health.handle_closed(Instant::now(), self.node);
            }
            let closed =
                self.imports.then(|| linked.imports.handle_closed(Instant::now(), self.node));
            ((), closed.unwrap_or_default())
        });
        self.links.pair_reports.wake();
    }
}
