//! The links by name, with an index by cluster ID that is not stored.

use crate::LinkRecord;
use crate::persistent_map::PersistentMap;
use causeway_model::{ClusterId, ClusterName};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::ops::Deref;

/// The links. The peer of a link must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LinkMap {
    by_name: PersistentMap<ClusterName, LinkRecord>,
    names: PersistentMap<ClusterId, ClusterName>,
}

impl LinkMap {
    pub(crate) fn by_id(&self, id: ClusterId) -> Option<&LinkRecord> {
        self.by_name.get(self.names.get(&id)?)
    }

    pub(crate) fn insert(&mut self, name: ClusterName, link: LinkRecord) {
        self.names.insert(link.peer.id, name.clone());
        self.by_name.insert(name, link);
    }

    pub(crate) fn remove(&mut self, name: &ClusterName) -> Option<LinkRecord> {
        let link = self.by_name.remove(name)?;
        self.names.remove(&link.peer.id);
        Some(link)
    }

    pub(crate) fn get_mut(&mut self, name: &ClusterName) -> Option<&mut LinkRecord> {
        self.by_name.get_mut(name)
    }

    pub(crate) fn update_where(
        &mut self,
        concerned: impl Fn(&LinkRecord) -> bool,
        change: impl FnMut(&mut LinkRecord),
    ) -> bool {
        self.by_name.update_where(concerned, change)
    }
}

impl Deref for LinkMap {
    type Target = PersistentMap<ClusterName, LinkRecord>;

    fn deref(&self) -> &Self::Target {
        &self.by_name
    }
}

impl Serialize for LinkMap {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.by_name.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for LinkMap {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let by_name = PersistentMap::<ClusterName, LinkRecord>::deserialize(deserializer)?;
        let names = by_name.iter().map(|(name, link)| (link.peer.id, name.clone())).collect();
        Ok(Self { by_name, names })
    }
}
