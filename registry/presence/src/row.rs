//! A workload's row, its limits and the errors for exceeding them.

use causeway_model::{
    Health, InstanceDigest, Label, Locality, PortSet, ReasonCode, ServiceName, Since, SpiffeId,
    WorkloadId,
};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};

/// A service that a workload is an endpoint of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadService {
    /// The service.
    pub name: ServiceName,
    /// The ports it serves.
    pub ports: PortSet,
    /// Whether it accepts new requests for the service.
    pub health: Health,
}

/// One gateway's record of an attached workload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadRow {
    /// The workload; new at every start of its process.
    pub workload: WorkloadId,
    /// Its identity.
    pub identity: SpiffeId,
    /// The services it serves, without duplicates; at most [`WorkloadRow::MAX_SERVICES`].
    pub services: Vec<WorkloadService>,
    /// Where it runs.
    pub locality: Locality,
    /// Its relative load-balancing weight.
    pub weight: u16,
    /// Its direct addresses, best first; at most [`WorkloadRow::MAX_OVERLAY`].
    pub overlay: Vec<SocketAddr>,
    /// The release that it runs; at most [`WorkloadRow::MAX_RELEASE`] bytes.
    pub release: String,
    /// SHA-256 of the SubjectPublicKeyInfo of its newest known SVID; zero if unknown.
    pub svid_key: [u8; 32],
    /// Key hashes of older SVIDs that may still have open connections, newest first; at most
    /// [`WorkloadRow::MAX_OLDER_KEYS`].
    pub older_keys: Box<[[u8; 32]]>,
    /// The table version at which this row last changed. Set by the owning gateway;
    /// [`PresenceTracker::handle_attach`](crate::PresenceTracker::handle_attach) ignores the value
    /// passed in.
    pub seq: u64,
    /// Whether the owner has a control connection to it. The owning gateway sets it, like `seq`.
    pub attached: bool,
    /// Its own name in each of its services.
    #[serde(with = "Since::<5>")]
    pub member: Option<Label>,
    /// The served TCP ports at which its application refuses connections.
    #[serde(with = "Since::<5>")]
    pub closed_ports: Box<[(ServiceName, u16)]>,
    /// The instance of the platform that it runs in.
    #[serde(with = "Since::<5>")]
    pub instance: Option<InstanceDigest>,
}

/// Why a row was not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RowError {
    /// Too many services.
    #[error(
        "workload {workload} registers {count} services, but the limit is 64: split it into \
         several workloads"
    )]
    TooManyServices {
        /// The workload.
        workload: WorkloadId,
        /// The number given.
        count: usize,
    },
    /// A service given twice.
    #[error("workload {workload} registers service {name} twice: list it once, with all its ports")]
    DuplicateService {
        /// The workload.
        workload: WorkloadId,
        /// The service.
        name: ServiceName,
    },
    /// Too many direct addresses.
    #[error("workload {workload} registers {count} direct addresses: specify at most 8")]
    TooManyAddresses {
        /// The workload.
        workload: WorkloadId,
        /// The number given.
        count: usize,
    },
    /// A direct address that is not a valid destination.
    #[error(
        "workload {workload} registers invalid direct address {address}: specify a unicast address \
         and a port"
    )]
    BadAddress {
        /// The workload.
        workload: WorkloadId,
        /// The address.
        address: SocketAddr,
    },
    /// A string that is too long or contains control characters.
    #[error(
        "the {what} of workload {workload} is too long ({len} bytes) or contains control \
         characters: use at most {max} bytes of printable text"
    )]
    BadText {
        /// The field: release, region or zone.
        what: &'static str,
        /// The workload.
        workload: WorkloadId,
        /// Its length in bytes.
        len: usize,
        /// The maximum length in bytes.
        max: usize,
    },
    /// Too many older keys.
    #[error("workload {workload} has {count} keys of older SVIDs, but the limit is 3")]
    TooManyKeys {
        /// The workload.
        workload: WorkloadId,
        /// The number given.
        count: usize,
    },
    /// The row is too large.
    #[error(
        "the registration of workload {workload} takes {len} bytes, but the limit is 16384: \
         register fewer services or ports"
    )]
    TooLarge {
        /// The workload.
        workload: WorkloadId,
        /// Its size in bytes.
        len: usize,
    },
    /// Another identity has that workload id.
    #[error(
        "workload id {workload} belongs to an identity other than {identity}: restart with a new id"
    )]
    TakenId {
        /// The workload.
        workload: WorkloadId,
        /// The identity that requested it.
        identity: SpiffeId,
    },
    /// This gateway is at its row limit.
    #[error(
        "workload {workload} cannot be attached: this gateway already has {limit} workloads; \
         attach to another gateway or add one"
    )]
    TooManyRows {
        /// The workload.
        workload: WorkloadId,
        /// The limit.
        limit: usize,
    },
}

impl RowError {
    /// The stable code for logs, metrics and responses.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::TooManyServices { .. } => ReasonCode::RowTooManyServices,
            Self::DuplicateService { .. } => ReasonCode::DuplicateService,
            Self::TooManyAddresses { .. } => ReasonCode::TooManyAddresses,
            Self::BadAddress { .. } => ReasonCode::BadAddress,
            Self::BadText { .. } => ReasonCode::BadText,
            Self::TooManyKeys { .. } => ReasonCode::RowTooManyKeys,
            Self::TooLarge { .. } => ReasonCode::RowTooLarge,
            Self::TakenId { .. } => ReasonCode::WorkloadIdTaken,
            Self::TooManyRows { .. } => ReasonCode::TooManyRows,
        }
    }
}

impl WorkloadRow {
    /// Maximum number of services per row.
    pub const MAX_SERVICES: usize = 64;
    /// Maximum number of direct addresses per row.
    pub const MAX_OVERLAY: usize = 8;
    /// Maximum number of older SVID keys per row. An SVID is renewed after two thirds of its
    /// lifetime, so two are valid at a time unless a root rotation or the sidecar renews earlier.
    pub const MAX_OLDER_KEYS: usize = 3;
    /// Maximum length of the release, in bytes.
    pub const MAX_RELEASE: usize = 64;
    /// Maximum row size in bytes, as computed by [`WorkloadRow::encoded_len`].
    pub const MAX_ENCODED: usize = 16 * 1024;

    /// An upper bound on the row's encoded size in bytes, with 9 bytes per integer and room for
    /// keys added by SVID renewals. The encoding is defined elsewhere; the store's golden tests
    /// keep the two consistent.
    pub fn encoded_len(&self) -> usize {
        const INTEGER: usize = 9;
        const SCHEME: usize = "spiffe://".len();
        const PORT: usize = 8;
        const ADDRESS: usize = 32;
        let text = |len: usize| INTEGER + len;
        let name = |name: &ServiceName| {
            text(name.service().as_str().len() + 1 + name.namespace().as_str().len())
        };
        let services: usize = self
            .services
            .iter()
            .map(|service| name(&service.name) + 2 * INTEGER + PORT * service.ports.iter().count())
            .sum();
        let identity =
            SCHEME + self.identity.trust_domain().as_str().len() + self.identity.path().len();
        let texts = text(identity)
            + text(self.locality.region.len())
            + text(self.locality.zone.len())
            + text(self.release.len())
            + self.member.as_ref().map_or(0, |name| text(name.as_str().len()))
            + self.closed_ports.iter().map(|(service, _)| name(service) + PORT).sum::<usize>()
            + self.instance.map_or(0, |_| INTEGER);
        // assume the maximum, because keys are added after validation
        let keys = self.svid_key.len() * (1 + Self::MAX_OLDER_KEYS) + INTEGER;
        // workload, weight, seq, attached, and the lengths of the two other lists
        texts + services + keys + ADDRESS * self.overlay.len() + 6 * INTEGER
    }

    /// The service of that name, if the workload serves it.
    pub fn service(&self, name: &ServiceName) -> Option<&WorkloadService> {
        self.services.iter().find(|service| service.name == *name)
    }

    /// Whether it has services, and all of them are draining.
    pub(crate) fn is_draining(&self) -> bool {
        !self.services.is_empty()
            && self.services.iter().all(|served| served.health == Health::Draining)
    }

    /// The closed ports of `service`. A workload that is not attached cannot report their opening.
    pub fn closed_ports_of(&self, service: &ServiceName) -> Vec<u16> {
        let closed = self.closed_ports.iter().filter(|(name, _)| self.attached && name == service);
        closed.map(|(_, port)| *port).collect()
    }

    /// Whether `other` describes the same endpoint, ignoring owner state, version and keys.
    pub fn has_same_endpoint(&self, other: &Self) -> bool {
        self.differs_only_in_services(other) && self.services == other.services
    }

    /// The addresses that its sidecar claims to have.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.overlay.iter().map(SocketAddr::ip)
    }

    /// Whether `other` has the same keys.
    pub(crate) fn has_same_keys(&self, other: &Self) -> bool {
        self.svid_key == other.svid_key && self.older_keys == other.older_keys
    }

    /// The known SVID keys, newest first.
    pub fn svid_keys(&self) -> impl Iterator<Item = &[u8; 32]> {
        std::iter::once(&self.svid_key).chain(&self.older_keys).filter(|key| **key != [0; 32])
    }

    /// Makes `key` the newest SVID key.
    pub(crate) fn renew(&mut self, key: [u8; 32]) {
        let before = Self { svid_key: key, older_keys: Box::default(), ..self.clone() };
        let after = std::mem::replace(self, before);
        self.keep_keys_of(&after);
    }

    /// Appends the keys of `other`, a row of the same instance, as older keys.
    pub(crate) fn keep_keys_of(&mut self, other: &Self) {
        let mut keys: Vec<[u8; 32]> = Vec::new();
        for key in self.svid_keys().chain(other.svid_keys()) {
            if !keys.contains(key) && keys.len() <= Self::MAX_OLDER_KEYS {
                keys.push(*key);
            }
        }
        let mut keys = keys.into_iter();
        self.svid_key = keys.next().unwrap_or_default();
        self.older_keys = keys.collect();
    }

    /// Whether everything but the services is the same in `other`.
    pub(crate) fn differs_only_in_services(&self, other: &Self) -> bool {
        self.workload == other.workload
            && self.identity == other.identity
            && self.locality == other.locality
            && self.weight == other.weight
            && self.member == other.member
            && self.closed_ports == other.closed_ports
            && (self.closed_ports.is_empty() || self.attached == other.attached)
            && self.instance == other.instance
            && self.overlay == other.overlay
            && self.release == other.release
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use causeway_model::{Protocol, ServicePort};

    pub(crate) fn row(workload: u64, services: &[&str]) -> WorkloadRow {
        let port = ServicePort { port: 80, protocol: Protocol::Http };
        let served = |name: &&str| WorkloadService {
            name: name.parse().unwrap(),
            ports: PortSet::try_from(vec![port]).unwrap(),
            health: Health::Healthy,
        };
        WorkloadRow {
            workload: WorkloadId(workload),
            identity: "spiffe://iad.mesh/ns/shop/sa/payments".parse().unwrap(),
            services: services.iter().map(served).collect(),
            locality: Locality { region: "us-ashburn-1".into(), zone: "AD-1".into() },
            weight: 100,
            overlay: vec!["192.0.2.1:7000".parse().unwrap(), "[2001:db8::1]:7000".parse().unwrap()],
            release: "0.1.0".into(),
            svid_key: [0; 32],
            older_keys: Box::default(),
            seq: 0,
            attached: false,
            member: None,
            closed_ports: Default::default(),
            instance: None,
        }
    }

    #[test]
    fn each_limit_has_its_reason() {
        let good = row(1, &["a.b", "c.d"]);
        assert_eq!(good.check(), Ok(()));
        let spoil = |f: fn(&mut WorkloadRow)| {
            let mut row = good.clone();
            f(&mut row);
            row.check().unwrap_err().reason().as_str()
        };
        let many = |row: &mut WorkloadRow| {
            let service = row.services[0].clone();
            row.services = vec![service; 65];
        };
        assert_eq!(spoil(many), "too_many_services");
        assert_eq!(spoil(|row| row.services.push(row.services[0].clone())), "duplicate_service");
        assert_eq!(spoil(|row| row.overlay = vec![row.overlay[0]; 9]), "too_many_addresses");
        assert_eq!(spoil(|row| row.overlay[0].set_port(0)), "bad_address");
        assert_eq!(spoil(|row| row.overlay[0].set_ip([224, 0, 0, 1].into())), "bad_address");
        assert_eq!(spoil(|row| row.release = "x".repeat(65)), "bad_text");
        assert_eq!(spoil(|row| row.release = "a\nb".into()), "bad_text");
        assert_eq!(spoil(|row| row.locality.zone = "x".repeat(129)), "bad_text");
    }

    #[test]
    fn an_oversized_row_is_refused() {
        let mut large = row(1, &[]);
        let ports =
            (1..=64).map(|port| ServicePort { port, protocol: Protocol::Grpc }).collect::<Vec<_>>();
        for i in 0..64 {
            let name = format!("{}{i}.{}", "s".repeat(60), "n".repeat(63)).parse().unwrap();
            let ports = PortSet::try_from(ports.clone()).unwrap();
            large.services.push(WorkloadService { name, ports, health: Health::Healthy });
        }
        assert_eq!(large.check().unwrap_err().reason().as_str(), "row_too_large");
    }

    /// A row of the maximum encoded size.
    pub(crate) fn largest(workload: u64) -> WorkloadRow {
        let room = |row: &WorkloadRow| WorkloadRow::MAX_ENCODED - row.encoded_len();
        let locality = Locality { region: String::new(), zone: String::new() };
        let mut large = WorkloadRow { release: String::new(), locality, ..row(workload, &[]) };
        let port = |port| ServicePort { port, protocol: Protocol::Grpc };
        let ports = PortSet::try_from((1..=25).map(port).collect::<Vec<_>>()).unwrap();
        while room(&large) > WorkloadRow::MAX_RELEASE + 2 * Locality::MAX_LEN {
            let name = format!("{}{:02}.n", "s".repeat(40), large.services.len()).parse().unwrap();
            large.services.push(WorkloadService {
                name,
                ports: ports.clone(),
                health: Health::Healthy,
            });
        }
        large.release = "r".repeat(room(&large).min(WorkloadRow::MAX_RELEASE));
        large.locality.region = "r".repeat(room(&large).min(Locality::MAX_LEN));
        large.locality.zone = "z".repeat(room(&large));
        large
    }

    #[test]
    fn a_maximum_size_row_stays_valid_across_renewals() {
        let mut row = largest(1);
        assert_eq!(row.encoded_len(), WorkloadRow::MAX_ENCODED);
        for key in 1..=5 {
            row.renew([key; 32]);
            assert_eq!((row.check(), row.encoded_len()), (Ok(()), WorkloadRow::MAX_ENCODED));
        }
        assert_eq!(row.svid_keys().count(), 1 + WorkloadRow::MAX_OLDER_KEYS);
    }
}
