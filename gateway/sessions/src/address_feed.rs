//! Decides which messages about addresses one sidecar still needs. No I/O.

use causeway_gateway_state::PlatformView;
use causeway_inventory::InventoryChange;
use causeway_wire::addresses::{
    AddressAnswer, AddressIs, AddressQuery, Placement, SummaryUpdate, WatchAddresses,
};
use causeway_wire::control::ToSidecar;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// A query and the last answer sent.
struct WatchedQuery {
    query: AddressQuery,
    sent: Option<AddressAnswer>,
}

impl WatchedQuery {
    fn is_affected_by(&self, change: &InventoryChange) -> bool {
        match (&self.query, &self.sent) {
            (AddressQuery::Destination(addr), _) => {
                change.addresses.contains(&addr.ip()) || change.ports.contains(&addr.port())
            }
            // The answer about an unconfirmed caller depends on all instances with its identity.
            (_, Some(AddressAnswer::Caller(caller))) if caller.addresses.is_empty() => {
                !change.instances.is_empty()
            }
            (AddressQuery::Caller { ip, .. }, _) => {
                ip.is_some_and(|ip| change.addresses.contains(&ip))
            }
        }
    }
}

/// What one sidecar watches, and what it has been sent.
#[derive(Default)]
pub(crate) struct AddressFeed {
    queries: BTreeMap<u64, WatchedQuery>,
    has_summary: bool,
    closed_sockets: Arc<BTreeSet<SocketAddr>>,
    placement: Option<Placement>,
}

impl AddressFeed {
    /// Changes the watched queries, and returns their number.
    pub(crate) fn watch(&mut self, WatchAddresses { remove, add }: WatchAddresses) -> usize {
        for id in remove {
            self.queries.remove(&id);
        }
        let added = add.into_iter().map(|(id, query)| (id, WatchedQuery { query, sent: None }));
        self.queries.extend(added);
        self.queries.len()
    }

    /// The addresses that the queries are about.
    pub(crate) fn watched_ips(&self) -> impl Iterator<Item = IpAddr> {
        self.queries.values().filter_map(|watched| match &watched.query {
            AddressQuery::Destination(addr) => Some(addr.ip()),
            AddressQuery::Caller { ip, .. } => *ip,
        })
    }

    /// The ports that the queries are about.
    pub(crate) fn watched_ports(&self) -> impl Iterator<Item = u16> {
        self.queries.values().filter_map(|watched| match &watched.query {
            AddressQuery::Destination(addr) => Some(addr.port()),
            AddressQuery::Caller { .. } => None,
        })
    }

    /// Whether a change of other addresses and ports may lead to a message too.
    pub(crate) fn needs_all_changes(&self) -> bool {
        let is_open = |watched: &WatchedQuery| match &watched.sent {
            Some(AddressAnswer::Caller(caller)) => caller.addresses.is_empty(),
            sent => sent.is_none(),
        };
        !self.has_summary || self.queries.values().any(is_open)
    }

    /// What the platform last said about the sidecar's instance.
    pub(crate) fn placement(&self) -> Option<&Placement> {
        self.placement.as_ref()
    }

    /// Makes the next update contain the whole summary.
    pub(crate) fn reset_summary(&mut self) {
        self.has_summary = false;
    }

    /// The ports of instances that were closed or opened since the last call, if any.
    pub(crate) fn socket_changes(&mut self, now: &Arc<BTreeSet<SocketAddr>>) -> Option<ToSidecar> {
        let before = std::mem::replace(&mut self.closed_sockets, Arc::clone(now));
        (before != *now).then(|| {
            ToSidecar::from(SummaryUpdate {
                closed_sockets: now.difference(&before).copied().collect(),
                opened_sockets: before.difference(now).copied().collect(),
                ..SummaryUpdate::default()
            })
        })
    }

    /// The messages to send after `change`. With `checks_all`, anything may have changed.
    pub(crate) fn updates(
        &mut self,
        view: &PlatformView<'_>,
        change: &InventoryChange,
        checks_all: bool,
    ) -> Vec<ToSidecar> {
        let mut messages: Vec<ToSidecar> = Vec::new();
        for (id, watched) in &mut self.queries {
            if (checks_all || watched.sent.is_none() || watched.is_affected_by(change))
                && let Some(answer) = view.answer(&watched.query)
                && watched.sent.as_ref() != Some(&answer)
            {
                watched.sent = Some(answer.clone());
                messages.push(AddressIs { query: *id, revision: view.revision(), answer }.into());
            }
        }
        // After the answers, so that an address that joins the mesh has no outdated one.
        let had_summary = std::mem::replace(&mut self.has_summary, true);
        let summary = match had_summary && !change.has_service_networks {
            true => view.summary().changes(change.blocks.iter().copied(), change.has_ports),
            false => view.summary().snapshot(),
        };
        messages.extend(summary.into_iter().map(Into::into));
        if checks_all && let Some(now) = view.placement() {
            let before = self.placement.replace(now.clone());
            if before.is_none_or(|before| Placement { revision: now.revision, ..before } != now) {
                messages.push(now.into());
            }
        }
        messages
    }
}
