//! Cluster initialization and gateway membership.

use crate::catalog::{CommandContext, CommandEffect, done};
use crate::limits::MAX_REMOVED;
use crate::validation::{check_chain, check_gateway, check_locality, check_roots, check_sealed};
use crate::{
    CaState, Catalog, CatalogEvent, CatalogLimit, ClusterState, CommandRefusal, DrainGateway,
    InitCluster, NameGateway, RemoveGateway,
};
use causeway_model::{ClusterFacts, GatewayFacts, GatewayRole, NodeId, RevokedSubject, SpiffeId};
use std::collections::BTreeSet;

impl Catalog {
    /// The cluster's facts, or a refusal if it is not initialized.
    pub(crate) fn require_facts(&self) -> Result<&ClusterFacts, CommandRefusal> {
        self.cluster.as_ref().map(|cluster| &cluster.facts).ok_or(CommandRefusal::NotInitialised)
    }

    pub(crate) fn init_cluster(
        &mut self,
        context: CommandContext<'_>,
        c: &InitCluster,
    ) -> Result<CommandEffect, CommandRefusal> {
        if let Ok(require_facts) = self.require_facts() {
            return Err(CommandRefusal::AlreadyInitialised { cluster: require_facts.name.clone() });
        }
        let roots = vec![c.root_der.clone()];
        check_locality(&c.facts.locality)?;
        check_roots(&roots)?;
        check_sealed(&c.sealed_ca)?;
        check_chain(&c.chain)?;
        check_gateway(&c.gateway)?;
        if c.gateway.role != GatewayRole::Gateway {
            return Err(CommandRefusal::invalid(
                "role of the first gateway",
                "forwarder",
                "start a cluster with role gateway",
            ));
        }
        self.cluster = Some(ClusterState {
            facts: c.facts.clone(),
            ca: CaState {
                roots,
                active_root: 0,
                chain: c.chain.clone(),
                sealed_key: c.sealed_ca.clone(),
                staged: None,
                roots_changed: context.revision,
                activated: context.revision,
                activated_at: context.at,
                keep_secs: 0,
                seal_rotation: None,
                longest_lifetime_secs: 0,
            },
            cid_keys: [c.cid_key].into(),
            probe_keys: [c.probe_key].into(),
            created_at: context.at,
        });
        self.gateways.insert(c.gateway.node, c.gateway.clone());
        self.mark_own_trust_changed(context.revision);
        Ok(done([
            CatalogEvent::ClusterChanged,
            CatalogEvent::GatewaysChanged,
            CatalogEvent::KeysChanged,
        ]))
    }

    pub(crate) fn add_gateway(
        &mut self,
        facts: &GatewayFacts,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        check_gateway(facts)?;
        self.check_not_removed(facts.node)?;
        match self.gateways.get(&facts.node) {
            Some(existing) if existing == facts => return Ok(done([])),
            Some(_) => return Err(CommandRefusal::GatewayExists { node: facts.node }),
            None => CatalogLimit::Gateways.check(self.gateways.len() + 1)?,
        }
        self.gateways.insert(facts.node, facts.clone());
        Ok(done([CatalogEvent::GatewaysChanged]))
    }

    pub(crate) fn update_gateway(
        &mut self,
        facts: &GatewayFacts,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        check_gateway(facts)?;
        let node = facts.node;
        let existing =
            self.gateways.get_mut(&node).ok_or(CommandRefusal::GatewayUnknown { node })?;
        if existing.role != facts.role {
            return Err(CommandRefusal::GatewayRoleFixed {
                node,
                role: existing.role,
                asked: facts.role,
            });
        }
        if existing == facts {
            return Ok(done([]));
        }
        existing.clone_from(facts);
        Ok(done([CatalogEvent::GatewaysChanged]))
    }

    pub(crate) fn name_gateway(
        &mut self,
        c: &NameGateway,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        let node = c.node;
        if !self.gateways.contains_key(&node) {
            return Err(CommandRefusal::GatewayUnknown { node });
        }
        let changed = self.gateway_names.insert(node, c.name.clone()).as_ref() != Some(&c.name);
        Ok(done(changed.then_some(CatalogEvent::GatewaysChanged).into_iter().collect::<Vec<_>>()))
    }

    fn check_not_removed(&self, node: NodeId) -> Result<(), CommandRefusal> {
        if self.removed.contains_key(&node) {
            Err(CommandRefusal::GatewayRemoved { node })
        } else {
            Ok(())
        }
    }

    pub(crate) fn drain_gateway(
        &mut self,
        c: &DrainGateway,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        let node = c.node;
        if !self.gateways.contains_key(&node) {
            return Err(CommandRefusal::GatewayUnknown { node });
        }
        // if two gateways are drained concurrently, the second command sees the first as draining
        let stays = |other: &NodeId| *other != node && self.is_in_use(*other);
        if c.draining && !self.draining.contains(&node) && !c.ready.iter().any(stays) {
            return Err(CommandRefusal::GatewayLastInUse { node });
        }
        let changed =
            if c.draining { self.draining.insert(node) } else { self.draining.remove(&node) };
        Ok(done(changed.then_some(CatalogEvent::GatewaysChanged).into_iter().collect::<Vec<_>>()))
    }

    /// Whether sidecars can use the gateway. Forwarders never count.
    fn is_in_use(&self, node: NodeId) -> bool {
        let serves = |gateway: &GatewayFacts| gateway.role == GatewayRole::Gateway;
        self.gateways.get(&node).is_some_and(serves) && !self.draining.contains(&node)
    }

    pub(crate) fn remove_gateway(
        &mut self,
        context: CommandContext<'_>,
        c: &RemoveGateway,
    ) -> Result<CommandEffect, CommandRefusal> {
        let trust_domain = self.require_facts()?.trust_domain.clone();
        let node = c.node;
        self.check_not_removed(node)?;
        let existing = self.gateways.get(&node).ok_or(CommandRefusal::GatewayUnknown { node })?;
        let registry = |gateway: &GatewayFacts| gateway.role == GatewayRole::Gateway;
        if registry(existing)
            && self.gateways.values().filter(|gateway| registry(gateway)).count() == 1
        {
            return Err(CommandRefusal::GatewayLast { node });
        }
        if registry(existing)
            && !self.gateways.keys().any(|other| *other != node && self.is_in_use(*other))
        {
            return Err(CommandRefusal::GatewayLastInUse { node });
        }
        let identity = SpiffeId::node(&trust_domain, existing.role, node);
        let subjects = BTreeSet::from([RevokedSubject::Identity(identity)]);
        self.check_revocable(context, &subjects, c.revoked_until)?;
        self.gateways.remove(&node);
        self.draining.remove(&node);
        self.gateway_names.remove(&node);
        if self.removed.len() >= MAX_REMOVED {
            let oldest = self.removed.iter().min_by_key(|(_, at)| **at).map(|(node, _)| *node);
            oldest.map(|node| self.removed.remove(&node));
        }
        self.removed.insert(node, context.at);
        let revoked = self.add_revocations(context, &subjects, c.revoked_until);
        Ok(done([vec![CatalogEvent::GatewaysChanged], revoked].concat()))
    }
}
