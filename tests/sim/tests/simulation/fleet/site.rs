//! One cluster: its catalog, and what the oracle has seen it do.

use crate::world::facts;
use causeway_catalog::{
    Catalog, Command, CommandBody, DefineService, Export, ExportTo, InitCluster, RecordStatements,
    Roster, StatementCause, VerifiedStatement,
};
use causeway_model::federation::{MemberId, MemberProfile, SignedStatement, StatementId};
use causeway_model::{ClusterFacts, Epoch, Revision};
use causeway_wire::codec::{from_slice_unlimited, to_vec_unlimited};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The service that is exported to all clusters before joining.
pub(super) const OLD_SERVICE: u64 = 1;
/// The service that is exported to `env=prod` after joining.
pub(super) const PROD_SERVICE: u64 = 2;

pub(super) struct Site {
    pub(super) index: usize,
    pub(super) facts: ClusterFacts,
    pub(super) catalog: Catalog,
    /// The catalog right after joining.
    pub(super) first_catalog: Catalog,
    /// Its latest membership.
    pub(super) id: MemberId,
    pub(super) root_generation: u8,
    pub(super) partition: usize,
    pub(super) is_destroyed: bool,
    pub(super) is_changed: bool,
    pub(super) has_consented: bool,
    pub(super) refused: BTreeSet<usize>,
    /// The statements that it made or that reached it in order, during this membership.
    pub(super) delivered: BTreeSet<StatementId>,
    /// The memberships that it has regarded as ended.
    pub(super) ended: BTreeSet<MemberId>,
}

pub(super) fn site_of(member: MemberId) -> usize {
    usize::from_be_bytes(*member.key.first_chunk().unwrap())
}

impl Site {
    pub(super) fn new(index: usize) -> Self {
        let mut key = [0; 32];
        *key.first_chunk_mut().unwrap() = index.to_be_bytes();
        let mut site = Self {
            index,
            facts: facts::cluster(index),
            catalog: Catalog::new(),
            first_catalog: Catalog::new(),
            id: MemberId { key, incarnation: 0 },
            root_generation: 0,
            partition: 0,
            is_destroyed: false,
            is_changed: false,
            has_consented: false,
            refused: BTreeSet::new(),
            delivered: BTreeSet::new(),
            ended: BTreeSet::new(),
        };
        site.apply(InitCluster {
            facts: facts::cluster(index),
            root_der: site.root(),
            sealed_ca: vec![2],
            chain: Vec::new(),
            cid_key: (Epoch(1), [1; 16].into()),
            probe_key: (Epoch(1), [1; 32].into()),
            gateway: facts::gateway(0),
        });
        site.export(OLD_SERVICE, ExportTo::All);
        site
    }

    #[track_caller]
    pub(super) fn apply(&mut self, body: impl Into<CommandBody>) {
        let command = Command { at: 1, by: "ops".into(), body: body.into() };
        self.catalog.apply(Revision(self.catalog.revision().0 + 1), &command).outcome.unwrap();
        self.is_changed = true;
    }

    pub(super) fn export(&mut self, number: u64, to: ExportTo) {
        let service = facts::service(number);
        self.apply(DefineService {
            service: service.clone(),
            ports: facts::ports(),
            failover: false,
        });
        self.apply(Export { service, handle: facts::handle(self.index, number), to });
    }

    /// Records statements from the member `from`, which may be this cluster.
    pub(super) fn record(&mut self, from: MemberId, statements: &[Arc<SignedStatement>]) {
        let new = statements.iter().filter(|statement| !self.holds(statement.id));
        let statements = Vec::from_iter(new.map(|statement| VerifiedStatement {
            statement: statement.clone(),
            link_key: statement.content.profile().map(|_| [3; 32].into()),
        }));
        let cause = if from == self.id { StatementCause::Local } else { StatementCause::Received };
        if !statements.is_empty() {
            self.apply(RecordStatements::new(statements, cause));
        }
    }

    pub(super) fn restart(&mut self) {
        let stored: Catalog =
            from_slice_unlimited(&to_vec_unlimited(&self.catalog).unwrap()).unwrap();
        assert!(stored == self.catalog, "the snapshot of c{} is incomplete", self.index);
        (self.catalog, self.is_changed) = (stored, true);
    }

    /// A root that starts with its owner's key.
    pub(super) fn root(&self) -> Vec<u8> {
        [&self.id.key[..], &[self.root_generation]].concat()
    }

    pub(super) fn profile(&self) -> MemberProfile {
        MemberProfile {
            cluster: self.facts.clone(),
            revision: self.catalog.revision(),
            exchange_key: self.id.key,
            roots: vec![self.root()],
            revoked: Vec::new(),
            gateways: vec![facts::gateway(0)],
            refuses: self.refused.iter().map(|site| facts::cluster(*site).id).collect(),
        }
    }

    pub(super) fn roster(&self) -> &Roster {
        &self.catalog.last_federation().unwrap().roster
    }

    pub(super) fn holds(&self, statement: StatementId) -> bool {
        self.roster().log().get(&statement).is_some()
    }

    /// Whether it runs and regards itself as a member.
    pub(super) fn is_member(&self) -> bool {
        !self.is_destroyed && self.catalog.federation().is_some()
    }

    pub(super) fn is_admitter(&self) -> bool {
        self.is_member() && self.roster().member(&self.id).unwrap().is_admitter()
    }

    pub(super) fn is_linked_with(&self, other: &Self) -> bool {
        self.catalog.link(&other.facts.name).is_some()
    }
}
