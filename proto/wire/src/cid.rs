//! Connection IDs. They always have 20 bytes, so short headers can be parsed without state.
//!
//! ```text
//!  0        1         4                        20
//!  +--------+---------+-------------------------+
//!  | kind,  | cluster | body, 16 bytes          |
//!  | epoch  | id      |                         |
//!  +--------+---------+-------------------------+
//! ```
//!
//! The body of a WORKLOAD ID is the workload ID and a nonce, encrypted as one AES-128 block with
//! the cluster's key for that epoch (QUIC-LB single-pass encryption, draft-ietf-quic-load-balancers
//! section 5.4.1). This hides the workload but does not authenticate: a forged ID decodes to a
//! workload that does not exist.
//!
//! A client's first flight carries an ENDPOINT ID: a tag from the endpoint's cluster and a random
//! half chosen by the client. A WORKLOAD ID would not work, because only the endpoint's cluster can
//! create one, and a QUIC server treats first flights with the same destination ID as one
//! connection.

use aes::Aes128;
use aes::cipher::{BlockCipherDecrypt, BlockCipherEncrypt, KeyInit};
use causeway_model::{ClusterId, Epoch, NodeId, ServiceHandle, WorkloadId};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The length of every connection ID in the mesh, in bytes.
pub const CID_LEN: usize = 20;

/// What a connection ID addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CidKind {
    /// A workload, encrypted with its cluster's key.
    Workload,
    /// A service, by its export handle.
    Service,
    /// A gateway of a cluster, or any of them.
    Gateway,
    /// An endpoint of a service, by the opaque tag that its cluster assigned.
    Endpoint,
}

/// A connection ID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Cid(pub [u8; CID_LEN]);

impl Cid {
    const WORKLOAD: u8 = 0x10;
    const SERVICE: u8 = 0x20;
    const GATEWAY: u8 = 0x30;
    const ENDPOINT: u8 = 0x40;
    const MEASUREMENT: u8 = Self::GATEWAY | 1;

    fn new(first: u8, cluster: ClusterId, head: u64, tail: u64) -> Self {
        let mut bytes = [0; CID_LEN];
        bytes[..4].copy_from_slice(&cluster.get().to_be_bytes());
        bytes[0] = first;
        bytes[4..12].copy_from_slice(&head.to_be_bytes());
        bytes[12..].copy_from_slice(&tail.to_be_bytes());
        Self(bytes)
    }

    /// Creates the SERVICE ID of `handle` in `cluster`. `random` selects the endpoint and must
    /// differ between connections.
    pub fn service(cluster: ClusterId, handle: ServiceHandle, random: u64) -> Self {
        Self::new(Self::SERVICE, cluster, handle.0, random)
    }

    /// Creates the GATEWAY ID of `node` in `cluster`. [`NodeId::ANY`] addresses any gateway.
    pub fn gateway(cluster: ClusterId, node: NodeId, random: u64) -> Self {
        Self::new(Self::GATEWAY, cluster, node.0, random)
    }

    /// Creates a GATEWAY ID for padding and for probes through transit clusters. Such packets look
    /// like QUIC, so that every release relays them. The receiver counts them by `flow`.
    pub fn measurement(cluster: ClusterId, node: NodeId, flow: u64) -> Self {
        Self::new(Self::MEASUREMENT, cluster, node.0, flow)
    }

    /// Whether [`Self::measurement`] created it.
    #[inline]
    pub fn is_measurement(&self) -> bool {
        self.0[0] == Self::MEASUREMENT
    }

    /// Creates the ENDPOINT ID for `tag` in `cluster` and `epoch`. `random` must differ between
    /// connections.
    pub fn endpoint(cluster: ClusterId, epoch: Epoch, tag: u64, random: u64) -> Self {
        Self::new(Self::ENDPOINT | epoch.low_bits(), cluster, tag, random)
    }

    /// Replaces the random half. Clients do this for each connection, because a server treats first
    /// flights with the same destination ID as one connection.
    #[must_use]
    pub fn with_random(mut self, random: u64) -> Self {
        self.0[12..].copy_from_slice(&random.to_be_bytes());
        self
    }

    /// Converts from a slice. Any 20 bytes are valid.
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    /// The kind of the ID. `None` if it is unknown.
    #[inline]
    pub fn kind(&self) -> Option<CidKind> {
        match self.0[0] & 0xf0 {
            Self::WORKLOAD => Some(CidKind::Workload),
            Self::SERVICE => Some(CidKind::Service),
            Self::GATEWAY => Some(CidKind::Gateway),
            Self::ENDPOINT => Some(CidKind::Endpoint),
            _ => None,
        }
    }

    /// The low bits of the key epoch in a WORKLOAD or ENDPOINT ID; 0 for other kinds.
    #[inline]
    pub fn epoch_bits(&self) -> u8 {
        self.0[0] & 0x0f
    }

    /// The cluster that the ID belongs to. `None` for the reserved value 0.
    #[inline]
    pub fn cluster(&self) -> Option<ClusterId> {
        ClusterId::new(u32::from_be_bytes([0, self.0[1], self.0[2], self.0[3]]))
    }

    #[inline]
    fn half(&self, at: usize) -> u64 {
        let mut half = [0; 8];
        half.copy_from_slice(&self.0[at..at + 8]);
        u64::from_be_bytes(half)
    }

    /// The handle in a SERVICE id.
    #[inline]
    pub fn handle(&self) -> Option<ServiceHandle> {
        (self.kind() == Some(CidKind::Service)).then(|| ServiceHandle(self.half(4)))
    }

    /// The node in a GATEWAY id.
    #[inline]
    pub fn node(&self) -> Option<NodeId> {
        (self.kind() == Some(CidKind::Gateway)).then(|| NodeId(self.half(4)))
    }

    /// The tag in an ENDPOINT id.
    #[inline]
    pub fn tag(&self) -> Option<u64> {
        (self.kind() == Some(CidKind::Endpoint)).then(|| self.half(4))
    }

    /// The random half of a SERVICE, GATEWAY or ENDPOINT id.
    #[inline]
    pub fn random(&self) -> u64 {
        self.half(12)
    }

    /// A hash of the body, used to spread connections over gateways, links and source ports.
    #[inline]
    pub fn flow_hash(&self) -> u64 {
        mix(self.half(4) ^ self.half(12).rotate_left(32))
    }
}

/// A bijective 64-bit mixer (the MurmurHash3 finalizer): each input bit flips about half of the
/// output bits.
#[inline]
pub const fn mix(mut x: u64) -> u64 {
    x ^= x >> 33;
    x = x.wrapping_mul(0xff51_afd7_ed55_8ccd);
    x ^= x >> 33;
    x = x.wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    x ^ (x >> 33)
}

/// The score of `member` for `key` in rendezvous (highest random weight) hashing. The highest score
/// wins, so removing a member moves only its own keys.
#[inline]
pub const fn rendezvous(key: u64, member: u64) -> u64 {
    mix(key ^ mix(member ^ 0x9e37_79b9_7f4a_7c15))
}

impl fmt::Display for Cid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Cid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Cid({self})")
    }
}

/// A cluster's key for WORKLOAD IDs in one epoch.
#[derive(Clone)]
pub struct CidKey {
    epoch: Epoch,
    cipher: Aes128,
}

impl CidKey {
    /// Creates the key for `epoch` from `secret`.
    pub fn new(epoch: Epoch, secret: [u8; 16]) -> Self {
        Self { epoch, cipher: Aes128::new(&secret.into()) }
    }

    /// The epoch.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Creates a WORKLOAD ID for `workload` in `cluster`. `nonce` must not repeat for a workload.
    pub fn encode(&self, cluster: ClusterId, workload: WorkloadId, nonce: u64) -> Cid {
        let mut cid = Cid::new(Cid::WORKLOAD | self.epoch.low_bits(), cluster, workload.0, nonce);
        let mut block = [0; 16];
        block.copy_from_slice(&cid.0[4..]);
        self.cipher.encrypt_block((&mut block).into());
        cid.0[4..].copy_from_slice(&block);
        cid
    }

    /// The tag for `workload` in ENDPOINT IDs of this epoch. It is half of an AES block, so it
    /// reveals nothing and cannot be guessed, and all gateways of the cluster compute the same
    /// value.
    pub fn endpoint_tag(&self, workload: WorkloadId) -> u64 {
        let mut block = [0xff; 16];
        block[..8].copy_from_slice(&workload.0.to_be_bytes());
        self.cipher.encrypt_block((&mut block).into());
        let mut tag = [0; 8];
        tag.copy_from_slice(&block[..8]);
        u64::from_be_bytes(tag)
    }

    #[inline]
    fn decode(&self, cid: &Cid) -> WorkloadId {
        let mut block = [0; 16];
        block.copy_from_slice(&cid.0[4..]);
        self.cipher.decrypt_block((&mut block).into());
        let mut id = [0; 8];
        id.copy_from_slice(&block[..8]);
        WorkloadId(u64::from_be_bytes(id))
    }
}

impl fmt::Debug for CidKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CidKey(epoch {}, ***)", self.epoch)
    }
}

/// A cluster's active keys, at most one for each value of the low epoch bits.
#[derive(Clone, Debug)]
pub struct CidKeys {
    cluster: ClusterId,
    slots: [Option<CidKey>; 16],
    newest: Option<Epoch>,
}

impl CidKeys {
    /// Creates the key set of `cluster`. If two epochs share their low bits, the newer one wins.
    pub fn new(cluster: ClusterId, keys: impl IntoIterator<Item = (Epoch, [u8; 16])>) -> Self {
        let mut all = Self { cluster, slots: Default::default(), newest: None };
        for (epoch, secret) in keys {
            let slot = &mut all.slots[usize::from(epoch.low_bits())];
            if slot.as_ref().is_none_or(|key| key.epoch < epoch) {
                *slot = Some(CidKey::new(epoch, secret));
            }
            all.newest = all.newest.max(Some(epoch));
        }
        all
    }

    /// The cluster that the keys belong to.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The newest key, which is used for new IDs. `None` if there are no keys.
    pub fn newest(&self) -> Option<&CidKey> {
        self.newest.and_then(|epoch| self.slots[usize::from(epoch.low_bits())].as_ref())
    }

    /// Creates a WORKLOAD ID for `workload` with the newest key.
    pub fn encode(&self, workload: WorkloadId, nonce: u64) -> Option<Cid> {
        self.newest().map(|key| key.encode(self.cluster, workload, nonce))
    }

    /// All keys.
    pub fn keys(&self) -> impl Iterator<Item = &CidKey> {
        self.slots.iter().flatten()
    }

    /// Whether `cid` is an ENDPOINT ID with the tag of `workload` under an active key.
    pub fn is_endpoint_of(&self, cid: &Cid, workload: WorkloadId) -> bool {
        let key = self.slots[usize::from(cid.epoch_bits())].as_ref();
        key.is_some_and(|key| cid.tag() == Some(key.endpoint_tag(workload)))
    }

    /// Decrypts `cid` if it is a WORKLOAD ID of this cluster with an active key. The resulting
    /// workload may not exist.
    #[inline]
    pub fn decode(&self, cid: &Cid) -> Option<WorkloadId> {
        if cid.kind() != Some(CidKind::Workload) || cid.cluster() != Some(self.cluster) {
            return None;
        }
        self.slots[usize::from(cid.epoch_bits())].as_ref().map(|key| key.decode(cid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn cluster(id: u32) -> ClusterId {
        ClusterId::new(id).unwrap()
    }

    proptest! {
        #[test]
        fn a_workload_id_decodes_only_with_its_key(
            id in 1u32..=ClusterId::MAX, workload: u64, nonce: u64, key: [u8; 16], other: [u8; 16],
            epoch: u64,
        ) {
            prop_assume!(key != other);
            let keys = CidKeys::new(cluster(id), [(Epoch(epoch), key)]);
            let cid = keys.encode(WorkloadId(workload), nonce).unwrap();
            prop_assert_eq!(keys.decode(&cid), Some(WorkloadId(workload)));
            prop_assert_eq!(cid.cluster(), Some(cluster(id)));
            let wrong = CidKeys::new(cluster(id), [(Epoch(epoch), other)]);
            prop_assert_ne!(wrong.decode(&cid), Some(WorkloadId(workload)));
        }

        #[test]
        fn any_bytes_are_read_without_panic(bytes: [u8; CID_LEN]) {
            let cid = Cid(bytes);
            let _ = (
                cid.kind(), cid.cluster(), cid.handle(), cid.node(), cid.flow_hash(),
                cid.to_string()
            );
            let _ = CidKeys::new(cluster(1), [(Epoch(0), [7; 16])]).decode(&cid);
        }
    }

    #[test]
    fn keys_of_two_epochs_decode_and_the_newest_encodes() {
        let keys = CidKeys::new(cluster(5), [(Epoch(1), [1; 16]), (Epoch(2), [2; 16])]);
        let old = CidKey::new(Epoch(1), [1; 16]).encode(cluster(5), WorkloadId(9), 1);
        assert_eq!(keys.decode(&old), Some(WorkloadId(9)));
        assert_eq!(keys.encode(WorkloadId(9), 2).unwrap().epoch_bits(), 2);
        let dropped = CidKey::new(Epoch(0), [0; 16]).encode(cluster(5), WorkloadId(9), 1);
        assert_eq!(keys.decode(&dropped), None);
        let foreign = CidKey::new(Epoch(1), [1; 16]).encode(cluster(6), WorkloadId(9), 1);
        assert_eq!(keys.decode(&foreign), None);
    }

    #[test]
    fn the_layout_is_the_documented_one() {
        let cid = Cid::service(
            cluster(0x0a_0b0c),
            ServiceHandle(0x1122_3344_5566_7788),
            0x99aa_bbcc_ddee_ff00,
        );
        assert_eq!(cid.to_string(), "200a0b0c112233445566778899aabbccddeeff00");
        let cid = Cid::gateway(cluster(1), NodeId(2), 3);
        assert_eq!(cid.to_string(), "3000000100000000000000020000000000000003");
        assert_eq!((cid.node(), cid.random(), cid.handle()), (Some(NodeId(2)), 3, None));
        let cid = CidKey::new(Epoch(0x23), [0; 16]).encode(cluster(1), WorkloadId(0), 0);
        // AES-128 of the zero block with the zero key (FIPS 197 test vectors).
        assert_eq!(cid.to_string(), "1300000166e94bd4ef8a2c3b884cfa59ca342b2e");
    }
}
