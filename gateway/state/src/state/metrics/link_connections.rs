//! The open connections to linked gateways, whose path statistics are read at scrape time.

use causeway_model::{ClusterId, NodeId};
use causeway_transport::Connection;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// By linked gateway and connection id.
#[derive(Clone, Debug, Default)]
pub(super) struct LinkConnectionTable(Arc<Mutex<BTreeMap<LinkConnectionKey, Connection>>>);

type LinkConnectionKey = ((ClusterId, NodeId), usize);

struct LinkConnectionEntry {
    table: LinkConnectionTable,
    key: LinkConnectionKey,
}

impl LinkConnectionTable {
    /// Lists `connection` until the result is dropped.
    pub(super) fn track(
        &self,
        gateway: (ClusterId, NodeId),
        connection: &Connection,
    ) -> impl Send + use<> {
        let key = (gateway, connection.stable_id());
        self.0.lock().insert(key, connection.clone());
        LinkConnectionEntry { table: self.clone(), key }
    }

    /// One connection for each linked gateway.
    pub(super) fn by_gateway(&self) -> BTreeMap<(ClusterId, NodeId), Connection> {
        self.0.lock().iter().map(|(key, connection)| (key.0, connection.clone())).collect()
    }
}

impl Drop for LinkConnectionEntry {
    fn drop(&mut self) {
        self.table.0.lock().remove(&self.key);
    }
}
