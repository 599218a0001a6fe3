//! Platform descriptions of exported services, from the local controller and from linked gateways.
//!
//! This is soft state: the platform is the source of truth, and its controller sends every gateway
//! the full set. The texts are opaque to gateways.

use causeway_model::{ClusterId, NodeId, ServiceName};
use causeway_wire::link::{Descriptions, MAX_DESCRIPTION};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum size of the descriptions stored per linked gateway.
const MAX_BYTES: usize = 8 << 20;

/// Services with their descriptions.
pub type DescriptionMap = BTreeMap<ServiceName, Arc<str>>;

#[derive(Debug, Default)]
pub struct DescriptionStore {
    /// Local descriptions and their platform revision. `None` until the controller sends them.
    own: Option<(u64, DescriptionMap)>,
    peers: BTreeMap<ClusterId, BTreeMap<NodeId, ReceivedDescriptions>>,
}

/// Descriptions received from one gateway of a linked cluster.
#[derive(Debug, Default)]
struct ReceivedDescriptions {
    revision: u64,
    bytes: usize,
    texts: DescriptionMap,
}

impl DescriptionStore {
    /// Replaces the local descriptions and returns whether they changed.
    pub fn set_own(&mut self, revision: u64, texts: DescriptionMap) -> bool {
        let changed = self.own.as_ref().is_none_or(|(_, known)| *known != texts);
        self.own = Some((revision, texts));
        changed
    }

    pub fn own(&self) -> Option<(u64, &DescriptionMap)> {
        self.own.as_ref().map(|(revision, texts)| (*revision, texts))
    }

    /// Applies an update from `node` of `cluster`. A full update also drops the data of gateways
    /// that are not `connected`. Returns how many descriptions exceeded the size limits.
    pub fn handle_update(
        &mut self,
        cluster: ClusterId,
        node: NodeId,
        update: Descriptions,
        connected: impl Fn(NodeId) -> bool,
    ) -> usize {
        let gateways = self.peers.entry(cluster).or_default();
        if update.anew {
            gateways.retain(|known, _| *known != node && connected(*known));
        }
        let received = gateways.entry(node).or_default();
        received.revision = update.revision;
        let mut dropped = 0;
        for description in update.services {
            let len = description.text.len();
            if let Some(old) = received.texts.remove(&description.service) {
                received.bytes -= old.len();
            }
            if len > MAX_DESCRIPTION || received.bytes + len > MAX_BYTES {
                dropped += 1;
            } else if len > 0 {
                received.bytes += len;
                received.texts.insert(description.service, description.text.into());
            }
        }
        dropped
    }

    /// The descriptions of `cluster`, from its gateway with the newest platform revision.
    pub fn for_cluster(&self, cluster: ClusterId) -> Option<&DescriptionMap> {
        let gateways = self.peers.get(&cluster)?.values();
        gateways.max_by_key(|received| received.revision).map(|received| &received.texts)
    }

    /// Drops clusters that are no longer linked.
    pub(crate) fn retain(&mut self, is_linked: impl Fn(ClusterId) -> bool) {
        self.peers.retain(|cluster, _| is_linked(*cluster));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_wire::link::Description;

    fn update(revision: u64, anew: bool, services: &[(&str, &str)]) -> Descriptions {
        let description = |(service, text): &(&str, &str)| Description {
            service: service.parse().unwrap(),
            text: (*text).to_owned(),
        };
        Descriptions { revision, anew, services: services.iter().map(description).collect() }
    }

    #[test]
    fn the_gateway_with_the_newest_revision_wins() {
        let mut known = DescriptionStore::default();
        let phx = ClusterId::new(2).unwrap();
        let a = NodeId(1);
        let b = NodeId(2);
        let texts = |known: &DescriptionStore| -> String {
            known
                .for_cluster(phx)
                .into_iter()
                .flatten()
                .map(|(name, text)| format!("{name}={text} "))
                .collect()
        };
        assert_eq!(
            known.handle_update(
                phx,
                a,
                update(5, true, &[("web.shop", "1"), ("pay.shop", "1")]),
                |_| true
            ),
            0
        );
        known.handle_update(phx, b, update(4, true, &[("web.shop", "0")]), |_| true);
        assert_eq!(texts(&known), "pay.shop=1 web.shop=1 ");
        known.handle_update(
            phx,
            b,
            update(6, false, &[("web.shop", "2"), ("pay.shop", "")]),
            |_| true,
        );
        assert_eq!(texts(&known), "web.shop=2 ");
        // A platform restored from a backup restarts at a lower revision.
        known.handle_update(phx, a, update(1, true, &[("web.shop", "3")]), |_| false);
        assert_eq!(texts(&known), "web.shop=3 ");
        known.retain(|_| false);
        assert_eq!(texts(&known), "");
    }

    #[test]
    fn stored_descriptions_are_bounded() {
        let mut known = DescriptionStore::default();
        let phx = ClusterId::new(2).unwrap();
        let long = "x".repeat(MAX_DESCRIPTION);
        let names: Vec<String> =
            (0..=MAX_BYTES / MAX_DESCRIPTION).map(|n| format!("s{n}.shop")).collect();
        let services: Vec<(&str, &str)> =
            names.iter().map(|name| (name.as_str(), long.as_str())).collect();
        assert_eq!(known.handle_update(phx, NodeId(1), update(1, true, &services), |_| true), 1);
        assert_eq!(
            known.handle_update(phx, NodeId(1), update(1, false, &[("s0.shop", "")]), |_| true),
            0
        );
        assert_eq!(
            known.handle_update(phx, NodeId(1), update(1, false, &[("new.shop", &long)]), |_| {
                true
            }),
            0
        );
        assert_eq!(
            known.handle_update(
                phx,
                NodeId(1),
                update(1, false, &[("a.shop", &format!("{long}x"))]),
                |_| true
            ),
            1
        );
    }
}
