//! Key rotation.

use crate::catalog::{CommandEffect, done};
use crate::{
    Catalog, CatalogEvent, CatalogLimit, ClusterState, CommandRefusal, DropKeys, RotateKeys,
};
use causeway_model::Epoch;
use std::collections::{BTreeMap, BTreeSet};

impl Catalog {
    pub(crate) fn rotate_keys(&mut self, c: &RotateKeys) -> Result<CommandEffect, CommandRefusal> {
        let cluster = self.cluster.as_mut().ok_or(CommandRefusal::NotInitialised)?;
        if c.cid.is_none() && c.probe.is_none() {
            return Err(CommandRefusal::invalid(
                "rotation",
                "no key",
                "specify a connection ID key, a probe key or both",
            ));
        }
        c.cid.map_or(Ok(()), |(epoch, _)| check_new_epoch(&cluster.cid_keys, epoch))?;
        c.probe.map_or(Ok(()), |(epoch, _)| check_new_epoch(&cluster.probe_keys, epoch))?;
        cluster.cid_keys.extend(c.cid);
        cluster.probe_keys.extend(c.probe);
        Ok(done([CatalogEvent::KeysChanged]))
    }

    pub(crate) fn drop_keys(&mut self, c: &DropKeys) -> Result<CommandEffect, CommandRefusal> {
        let cluster: &mut ClusterState =
            self.cluster.as_mut().ok_or(CommandRefusal::NotInitialised)?;
        if c.cid.is_empty() && c.probe.is_empty() {
            return Err(CommandRefusal::invalid("epochs", "none", "specify the epochs to drop"));
        }
        check_droppable(&cluster.cid_keys, &c.cid)?;
        check_droppable(&cluster.probe_keys, &c.probe)?;
        cluster.cid_keys.retain(|epoch, _| !c.cid.contains(epoch));
        cluster.probe_keys.retain(|epoch, _| !c.probe.contains(epoch));
        Ok(done([CatalogEvent::KeysChanged]))
    }
}

/// Refuses an epoch that is not the newest, collides with a live one in connection IDs, or exceeds
/// the limit. The oldest epoch is never evicted, because sidecars may still use it.
fn check_new_epoch<K>(keys: &BTreeMap<Epoch, K>, asked: Epoch) -> Result<(), CommandRefusal> {
    if let Some((&newest, _)) = keys.last_key_value().filter(|(newest, _)| **newest >= asked) {
        return Err(CommandRefusal::EpochNotNewer { newest, asked });
    }
    if let Some(&live) = keys.keys().find(|live| live.low_bits() == asked.low_bits()) {
        return Err(CommandRefusal::EpochClash { live, asked });
    }
    CatalogLimit::Epochs.check(keys.len() + 1)
}

/// Refuses to drop an unknown epoch or the newest one.
fn check_droppable<K>(
    keys: &BTreeMap<Epoch, K>,
    epochs: &BTreeSet<Epoch>,
) -> Result<(), CommandRefusal> {
    if let Some(&epoch) = epochs.iter().find(|epoch| !keys.contains_key(epoch)) {
        return Err(CommandRefusal::EpochUnknown { epoch });
    }
    match keys.last_key_value() {
        Some((&epoch, _)) if epochs.contains(&epoch) => Err(CommandRefusal::EpochNewest { epoch }),
        _ => Ok(()),
    }
}
