//! Adjusts a catalog that is restored from a backup.

use crate::catalog::CommandContext;
use crate::{AuditEntry, Catalog, CommandName};
use causeway_model::{GatewayFacts, Revision};

impl Catalog {
    /// Advances the catalog to `revision` and marks all trust data as changed there. Does nothing
    /// if the catalog is not older.
    ///
    /// Otherwise, sidecars and linked clusters that saw later revisions of the lost registry would
    /// ignore the restored trust data, and earlier confirmations would still count. Other records
    /// keep their revisions. The log must continue after `revision`.
    pub fn rebase(&mut self, revision: Revision) {
        if revision <= self.revision {
            return;
        }
        self.revision = revision;
        self.mark_own_trust_changed(revision);
        if let Some(cluster) = &mut self.cluster {
            cluster.ca.roots_changed = revision;
        }
        self.links.update_where(|_| true, |link| link.trust_changed = revision);
    }

    /// Adds an audit entry for a restore `at` a time, from the state that was `taken_at` an earlier
    /// one. Both are in seconds since the Unix epoch.
    pub fn record_restore(&mut self, from: Revision, taken_at: u64, at: u64) {
        let context = CommandContext { revision: self.revision, at, by: "restore" };
        let subject = format!("revision {from}, from {} s earlier", at.saturating_sub(taken_at));
        self.push_audit(context, CommandName::Restore.as_str(), &subject, None);
    }

    /// The latest restore that the audit log still has.
    pub fn last_restore(&self) -> Option<&AuditEntry> {
        self.audit().filter(|entry| entry.command == CommandName::Restore.as_str()).last()
    }

    /// Replaces all gateways with `gateway`. The others are permanently removed at `at` (seconds
    /// since the Unix epoch), because their replicas belong to the lost Raft group.
    pub fn replace_gateways(&mut self, gateway: GatewayFacts, at: u64) {
        self.draining.clear();
        self.gateway_names.retain(|node, _| *node == gateway.node);
        let old = std::mem::take(&mut self.gateways);
        self.removed
            .extend(old.into_keys().filter(|node| *node != gateway.node).map(|node| (node, at)));
        self.gateways.insert(gateway.node, gateway);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, CommandBody, EstablishLink, InitCluster, MergeRule};
    use causeway_model::{ClusterFacts, ClusterId, Epoch, GatewayRole, Locality, NodeId};

    #[test]
    fn the_revision_never_goes_back() {
        let mut catalog = Catalog::new();
        catalog.rebase(Revision(9));
        catalog.rebase(Revision(3));
        assert_eq!(catalog.revision(), Revision(9));
    }

    fn facts(name: &str, id: u32) -> ClusterFacts {
        ClusterFacts {
            name: name.parse().unwrap(),
            id: ClusterId::new(id).unwrap(),
            trust_domain: format!("{name}.mesh").parse().unwrap(),
            locality: Locality { region: name.into(), zone: "AD-1".into() },
        }
    }

    fn gateway(node: u64) -> GatewayFacts {
        GatewayFacts {
            node: NodeId(node),
            role: GatewayRole::Gateway,
            locality: Locality { region: "iad".into(), zone: "AD-1".into() },
            cluster_addrs: vec!["10.0.0.1:7443".parse().unwrap()],
            link_addrs: vec!["10.0.0.1:7443".parse().unwrap()],
        }
    }

    #[test]
    fn published_revisions_are_newer_than_all_earlier_ones() {
        let mut catalog = Catalog::new();
        let commands: [CommandBody; 2] = [
            InitCluster {
                facts: facts("iad", 1),
                root_der: vec![1],
                sealed_ca: vec![2],
                chain: Vec::new(),
                cid_key: (Epoch(1), [1; 16].into()),
                probe_key: (Epoch(1), [1; 32].into()),
                gateway: gateway(1),
            }
            .into(),
            EstablishLink {
                invite: None,
                peer: facts("phx", 2),
                gateways: vec![gateway(9)],
                roots: vec![vec![3]],
                key: [4; 32].into(),
                merge_namespaces: MergeRule::None,
            }
            .into(),
        ];
        for (revision, body) in (1..).zip(commands) {
            let command = Command { at: 1_700_000_000, by: "test".into(), body };
            let applied = catalog.apply(Revision(revision), &command);
            assert!(applied.outcome.is_ok(), "{:?}", applied.outcome);
        }
        let backup = catalog.clone();
        // The lost cluster reached this revision and changed its trust bundle after the backup.
        let seen = Revision(1_000);
        let start = Revision(1_000_000);
        catalog.rebase(start);
        assert_eq!((catalog.trust_revision(), backup.trust_revision()), (start, Revision(2)));
        assert!(
            catalog.cluster().unwrap().ca.roots_changed > seen,
            "what was confirmed to it does not count"
        );
        let link = catalog.links().next().unwrap();
        assert!(
            link.trust_changed > seen
                && link.confirmed < catalog.cluster().unwrap().ca.roots_changed
        );
        assert_eq!(
            link.established,
            backup.links().next().unwrap().established,
            "the order of the links stays"
        );
    }
}
