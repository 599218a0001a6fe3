//! Ordered service names and a log of recent changes.
//!
//! Lets a service list start at any name without scanning earlier ones, and lets a watch find the
//! services to re-read. `service_views` builds the service details.

mod change_log;
mod recent;

use super::ClusterReplica;
use causeway_catalog::{Catalog, CatalogEvent, EventReplay};
use causeway_links::PeerImports;
use causeway_model::{NodeId, Revision, ServiceName};
use causeway_presence::Incarnation;
use change_log::ServiceChangeLog;
use parking_lot::Mutex;
use recent::{RETENTION, RecentChanges};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fmt;
use std::ops::Bound;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Instant;

/// Up to `limit` local or imported service names in order, starting at `from`. Merges the sorted
/// catalog and imports without scanning earlier names.
pub fn names_from(
    catalog: &Catalog,
    peers: &[&PeerImports],
    from: Bound<&ServiceName>,
    limit: usize,
) -> Vec<ServiceName> {
    let mut names: Vec<ServiceName> = Vec::with_capacity(limit);
    let after = match from {
        Bound::Unbounded => None,
        Bound::Excluded(name) => Some(name),
        Bound::Included(name) => {
            let imported = || peers.iter().any(|imports| imports.by_name(name).is_some());
            if catalog.service(name).is_some() || imported() {
                names.push(name.clone());
            }
            Some(name)
        }
    };
    let local = catalog.services_after(after).map(|service| service.name.clone());
    let mut sources: Vec<Box<dyn Iterator<Item = ServiceName> + '_>> = vec![Box::new(local)];
    for imports in peers {
        sources.push(Box::new(imports.after(after).map(|import| import.name())));
    }
    let mut heads: BinaryHeap<Reverse<(ServiceName, usize)>> =
        BinaryHeap::with_capacity(sources.len());
    heads.extend(
        sources
            .iter_mut()
            .enumerate()
            .filter_map(|(index, names)| Some(Reverse((names.next()?, index)))),
    );
    while names.len() < limit
        && let Some(Reverse((name, index))) = heads.pop()
    {
        heads.extend(sources[index].next().map(|next| Reverse((next, index))));
        if names.last() != Some(&name) {
            names.push(name);
        }
    }
    names
}

/// A position in the stream of service changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchCursor {
    /// Registry revision, valid on every gateway of the cluster.
    pub revision: Revision,
    /// The gateway and process that counted the changes.
    node: NodeId,
    incarnation: Incarnation,
    /// Number of offer and endpoint changes seen.
    changes: u64,
}

/// `REVISION.NODE.INCARNATION.CHANGES`, hexadecimal.
impl fmt::Display for WatchCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:x}.{:x}.{:x}.{:x}",
            self.revision.0, self.node.0, self.incarnation.0, self.changes
        )
    }
}

/// The text is not a valid cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid watch cursor: pass the last cursor the watch returned, or omit it to start over")]
pub struct ParseCursorError;

impl FromStr for WatchCursor {
    type Err = ParseCursorError;

    fn from_str(text: &str) -> Result<Self, ParseCursorError> {
        let mut parts = text.split('.').map(|part| {
            let digits =
                (1..=16).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_hexdigit());
            if !digits {
                return Err(ParseCursorError);
            }
            u64::from_str_radix(part, 16).map_err(|_| ParseCursorError)
        });
        let mut next = || parts.next().ok_or(ParseCursorError)?;
        let cursor = Self {
            revision: Revision(next()?),
            node: NodeId(next()?),
            incarnation: Incarnation(next()?),
            changes: next()?,
        };
        if parts.next().is_some() { Err(ParseCursorError) } else { Ok(cursor) }
    }
}

/// What changed since a [`WatchCursor`].
#[derive(Debug, PartialEq, Eq)]
pub enum ChangedServices {
    /// Only these services may have changed.
    Only(Vec<ServiceName>),
    /// Any service may have changed. The list includes all removed ones.
    Any(Vec<ServiceName>),
    /// The history is unavailable: services may have been added, changed or removed.
    Unknown,
}

/// Recent changes to the offers and endpoints of services.
pub struct ServiceIndex {
    replica: Arc<ClusterReplica>,
    log: Mutex<ServiceChangeLog>,
    recent: Mutex<RecentChanges>,
    incarnation: Incarnation,
}

impl ServiceIndex {
    pub(super) fn new(replica: Arc<ClusterReplica>) -> Self {
        Self {
            log: Mutex::default(),
            recent: Mutex::default(),
            incarnation: Incarnation(replica.node.incarnation()),
            replica,
        }
    }

    /// Logs that the offers or endpoints of `names` changed, for watches of the admin API.
    pub(super) fn record(&self, names: &[ServiceName]) {
        let now = Instant::now();
        let mut log = self.log.lock();
        let mut recent = self.recent.lock();
        for name in names {
            log.record(name);
            recent.record(now, name);
        }
    }

    /// A cursor at the current position.
    pub fn watch_cursor(&self) -> WatchCursor {
        // Read first, so that a concurrent change is repeated rather than missed.
        let changes = self.log.lock().latest();
        WatchCursor {
            revision: self.replica.registry.revision(),
            node: self.replica.node.id(),
            incarnation: self.incarnation,
            changes,
        }
    }

    /// Returns what changed since `cursor` and advances it.
    pub fn changes_since(&self, watch_cursor: &mut WatchCursor) -> ChangedServices {
        if (watch_cursor.node, watch_cursor.incarnation)
            != (self.replica.node.id(), self.incarnation)
        {
            *watch_cursor = self.watch_cursor();
            return ChangedServices::Unknown;
        }
        let changed = {
            let log = self.log.lock();
            let changed =
                log.since(watch_cursor.changes).map(|names| names.cloned().collect::<Vec<_>>());
            watch_cursor.changes = log.latest();
            changed
        };
        match (changed, self.replica.registry.events_since(watch_cursor.revision)) {
            (Some(mut names), EventReplay::Deltas(deltas)) => {
                watch_cursor.revision =
                    deltas.last().map_or(watch_cursor.revision, |(revision, _)| *revision);
                let any = collect_affected(deltas.into_iter().map(|(_, event)| event), &mut names);
                if any { ChangedServices::Any(names) } else { ChangedServices::Only(names) }
            }
            _ => {
                watch_cursor.revision = self.replica.registry.revision();
                ChangedServices::Unknown
            }
        }
    }

    /// Whether this process has run for a day without seeing the endpoints of `name` change.
    pub fn is_unchanged_for_a_day(&self, name: &ServiceName) -> bool {
        self.replica.uptime() >= RETENTION && !self.recent.lock().contains(Instant::now(), name)
    }
}

/// Adds the services that `events` name. Returns whether any other service may be affected too.
pub(super) fn collect_affected(
    events: impl Iterator<Item = CatalogEvent>,
    names: &mut Vec<ServiceName>,
) -> bool {
    let mut any = false;
    for event in events {
        match event {
            CatalogEvent::ServiceChanged(name)
            | CatalogEvent::ServiceRemoved(name)
            | CatalogEvent::ExportChanged(name) => names.push(name),
            CatalogEvent::LinkChanged(_) | CatalogEvent::LinkRemoved(_) => any = true,
            _ => {}
        }
    }
    any
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> ServiceName {
        text.parse().unwrap()
    }

    #[test]
    fn a_cursor_round_trips() {
        let cursor = WatchCursor {
            revision: Revision(41),
            node: NodeId(u64::MAX),
            incarnation: Incarnation(7),
            changes: 255,
        };
        assert_eq!(cursor.to_string(), "29.ffffffffffffffff.7.ff");
        assert_eq!(cursor.to_string().parse(), Ok(cursor));
        for wrong in
            ["", "1.2.3", "1.2.3.4.5", "1.2.3.", "+1.2.3.4", "1.2.3.00000000000000001", "g.1.1.1"]
        {
            assert_eq!(wrong.parse::<WatchCursor>(), Err(ParseCursorError), "{wrong}");
        }
    }

    #[test]
    fn catalog_events_map_to_the_affected_services() {
        let quiet = [
            CatalogEvent::TokensChanged,
            CatalogEvent::KeysChanged,
            CatalogEvent::GatewaysChanged,
            CatalogEvent::ClusterChanged,
        ];
        let mut names = Vec::new();
        assert!(!collect_affected(quiet.into_iter(), &mut names) && names.is_empty());
        let export = [
            CatalogEvent::ExportChanged(name("a.b")),
            CatalogEvent::TokensChanged,
            CatalogEvent::ServiceRemoved(name("c.d")),
        ];
        assert!(!collect_affected(export.into_iter(), &mut names));
        assert_eq!(names, [name("a.b"), name("c.d")]);
        assert!(collect_affected(
            [CatalogEvent::LinkRemoved("phx".parse().unwrap())].into_iter(),
            &mut names
        ));
    }
}
