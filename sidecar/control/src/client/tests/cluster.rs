//! A model of registries, the platform and gateways. It shares no code with the store.

use super::kinds::{Kind, keys};
use crate::store::GatewayOrigin;
use causeway_model::{
    GatewayFacts, GatewayRole, Incarnation, Lineage, Locality, NodeId, WorkloadId,
};
use causeway_wire::control::{Attached, INCARNATIONS, Keys};
use std::collections::BTreeMap;

/// The value of each kind at each revision. A missing kind has the value 0.
#[derive(Clone)]
pub(super) struct Log(BTreeMap<u64, BTreeMap<Kind, u16>>);

impl Log {
    pub(super) fn new() -> Self {
        Self([(1, BTreeMap::new())].into())
    }

    /// A log that starts at `start` with the state at `backup`.
    pub(super) fn restore(&self, backup: u64, start: u64) -> Self {
        Self([(start, self.0[&backup].clone())].into())
    }

    pub(super) fn first(&self) -> u64 {
        *self.0.keys().next().unwrap()
    }

    pub(super) fn last(&self) -> u64 {
        *self.0.keys().next_back().unwrap()
    }

    pub(super) fn value(&self, kind: Kind, revision: u64) -> u16 {
        self.0[&revision].get(&kind).copied().unwrap_or_default()
    }

    pub(super) fn set(&mut self, kind: Kind, value: u16) {
        let mut state = self.0[&self.last()].clone();
        state.insert(kind, value);
        self.0.insert(self.last() + 1, state);
    }

    /// The revision at which `kind` got the value that it has at `revision`.
    pub(super) fn changed_at(&self, kind: Kind, revision: u64) -> u64 {
        let value = self.value(kind, revision);
        let is_same = |earlier: &u64| self.value(kind, *earlier) == value;
        (self.first()..=revision).rev().take_while(is_same).last().unwrap()
    }
}

/// One incarnation.
pub(super) struct Registry {
    pub(super) lineage: Lineage,
    pub(super) log: Log,
    pub(super) gateways: [Gateway; 3],
}

#[derive(Clone, Copy)]
pub(super) struct Gateway {
    pub(super) node: NodeId,
    pub(super) protocol: u16,
    /// The revision of its replica.
    pub(super) applied: u64,
    /// The revision of its controller.
    pub(super) observed: u64,
}

impl Registry {
    /// Derives its incarnation and node IDs from `id`.
    pub(super) fn new(id: u64, ancestors: Vec<Incarnation>, log: Log) -> Self {
        let gateways = [1, 2, 3].map(|number| Gateway {
            node: NodeId(id ^ number),
            protocol: INCARNATIONS,
            applied: log.first(),
            observed: 1,
        });
        Self { lineage: Lineage { incarnation: Incarnation(id), ancestors }, log, gateways }
    }

    pub(super) fn origin(&self, gateway: usize) -> GatewayOrigin {
        let Gateway { node, protocol, .. } = self.gateways[gateway];
        GatewayOrigin { node, lineage: (protocol >= INCARNATIONS).then(|| self.lineage.clone()) }
    }

    pub(super) fn facts(&self) -> Vec<GatewayFacts> {
        let facts = |gateway: &Gateway| GatewayFacts {
            node: gateway.node,
            role: GatewayRole::Gateway,
            locality: Locality { region: "r".into(), zone: "z".into() },
            cluster_addrs: Vec::new(),
            link_addrs: Vec::new(),
        };
        self.gateways.iter().map(facts).collect()
    }

    pub(super) fn attached(&self, gateway: usize) -> Attached {
        let epoch = self.log.changed_at(Kind::Keys, self.gateways[gateway].applied);
        let Keys { cid_keys, probe_key } = keys(epoch, self.log.value(Kind::Keys, epoch));
        Attached {
            request: 1,
            workload: WorkloadId(1),
            cid_keys,
            probe_key,
            gateways: self.facts(),
        }
    }
}
