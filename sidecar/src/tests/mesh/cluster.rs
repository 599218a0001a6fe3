//! A test cluster: its identities and offers.

use super::{CID_SECRET, ports, tag};
use causeway_identity::{ClusterCa, KeyPair, Svid, SvidSource, TrustBundle};
use causeway_model::{
    ClusterFacts, ClusterId, Epoch, Health, Locality, Revocation, RevokedSubject, SpiffeId,
    TrustDomain, WorkloadId,
};
use causeway_wire::view::{EndpointView, Offer};
use causeway_wire::{Cid, CidKeys};
use std::time::{Duration, SystemTime};

/// A cluster with its CA.
pub(in crate::tests) struct Cluster {
    ca: ClusterCa,
    pub(in crate::tests) facts: ClusterFacts,
}

impl Cluster {
    pub(in crate::tests) fn new(name: &str, id: u32) -> Self {
        let trust_domain: TrustDomain = format!("{name}.mesh").parse().unwrap();
        let facts = ClusterFacts {
            name: name.parse().unwrap(),
            id: ClusterId::new(id).unwrap(),
            trust_domain: trust_domain.clone(),
            locality: Locality { region: name.into(), zone: "1".into() },
        };
        Self { ca: ClusterCa::create(&trust_domain, SystemTime::now()).unwrap(), facts }
    }

    pub(in crate::tests) fn id(&self, account: &str) -> SpiffeId {
        let account = account.parse().unwrap();
        SpiffeId::workload(&self.facts.trust_domain, &"shop".parse().unwrap(), &account)
    }

    pub(super) fn svid(&self, account: &str) -> SvidSource {
        SvidSource::new(self.certificate(account, SystemTime::now()))
    }

    /// A certificate for `account`, valid for one hour starting at `from`.
    pub(in crate::tests) fn certificate(&self, account: &str, from: SystemTime) -> Svid {
        let key = KeyPair::generate().unwrap();
        let hour = Duration::from_secs(3600);
        let chain = self.ca.sign_svid(&key.csr().unwrap(), &self.id(account), from, hour).unwrap();
        Svid::new(chain, key).unwrap()
    }

    /// The cluster's bundle, with all certificates of the `revoked` identities revoked.
    pub(in crate::tests) fn bundle(&self, revoked: &[SpiffeId]) -> TrustBundle {
        let revoke = |id: &SpiffeId| Revocation {
            subject: RevokedSubject::Identity(id.clone()),
            issued_before: u64::MAX,
        };
        self.ca.bundle().with_revoked(revoked.iter().map(revoke).collect()).unwrap()
    }

    pub(super) fn keys(&self) -> CidKeys {
        CidKeys::new(self.facts.id, [(Epoch(1), CID_SECRET)])
    }

    /// An offer of the test's service whose servers are `account`, without endpoints.
    pub(in crate::tests) fn offer(&self, account: &str) -> Offer {
        Offer {
            cluster: self.facts.clone(),
            handle: None,
            ports: ports(),
            identities: vec![self.id(account)],
            healthy: 1,
            total: 1,
            stale_for: None,
            endpoints: Vec::new(),
            evacuated: Default::default(),
            policy_digest: None,
            has_silent: false,
            scope: Default::default(),
            listing: Default::default(),
        }
    }

    /// An endpoint view of `instance`.
    pub(in crate::tests) fn endpoint(&self, instance: u64) -> EndpointView {
        EndpointView {
            instance: WorkloadId(instance),
            cid: Cid::endpoint(self.facts.id, Epoch(1), tag(WorkloadId(instance)), 0),
            locality: self.facts.locality.clone(),
            weight: 1,
            health: Health::Healthy,
        }
    }
}
