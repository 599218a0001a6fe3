//! Probes, which check that gateways are alive and get the sender's source address admitted.
//!
//! Probes and replies both have [`PROBE_LEN`] bytes, so there is no amplification. Both are
//! authenticated with a key that only the two ends can derive; see [`ProbeScope`].
//!
//! ```text
//! bytes  1     1        1      1      4            8          8         16      8      16
//! probe  0x01  version  scope  epoch  cluster id   sender     sequence  cookie  flags  tag
//! reply  0x02  version  scope  state  interval ms  responder  sequence  cookie  stats  tag
//! ```
//!
//! Between gateways, a probe may be padded with zeros to [`PADDED_PROBE_LEN`]. So is its reply.

use crate::envelope::ENVELOPE_LEN;
use crate::mac::{derive_key, mac_tag, verify_tag};
use causeway_model::{ClusterId, NodeId, WorkloadId};
use std::time::Duration;

/// The length of a probe or reply, in bytes.
pub const PROBE_LEN: usize = 64;
/// The length of a padded one: that of the smallest full-size QUIC packet in an envelope.
pub const PADDED_PROBE_LEN: usize = 1200 + ENVELOPE_LEN;
const TAG_OFFSET: usize = 48;
const PROBE: u8 = 0x01;
const REPLY: u8 = 0x02;
const VERSION: u8 = 1;

/// The roles of a probe's two ends, which determine its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ProbeScope {
    /// A sidecar to a gateway of its cluster; [`workload_key`].
    Workload,
    /// A gateway to a gateway of its own cluster; [`gateway_key`].
    Sibling,
    /// A gateway to a gateway of a linked cluster; [`link_key`].
    Link,
    /// A sidecar to a sidecar of its own cluster; a key exported from their connection (RFC 8446
    /// section 7.5).
    Direct,
}

impl ProbeScope {
    fn byte(self) -> u8 {
        match self {
            Self::Workload => 0,
            Self::Sibling => 1,
            Self::Link => 2,
            Self::Direct => 3,
        }
    }

    fn from_byte(byte: u8) -> Option<Self> {
        [Self::Workload, Self::Sibling, Self::Link, Self::Direct]
            .into_iter()
            .find(|scope| scope.byte() == byte)
    }
}

/// Derives the probe key of `workload` from the cluster's probe key.
pub fn workload_key(cluster_key: &[u8; 32], workload: WorkloadId) -> [u8; 32] {
    derive_key(cluster_key, "causeway probe workload", &workload.0.to_be_bytes())
}

/// Derives the key for probes from gateway `node` to its siblings from the cluster's probe key.
pub fn gateway_key(cluster_key: &[u8; 32], node: NodeId) -> [u8; 32] {
    derive_key(cluster_key, "causeway probe gateway", &node.0.to_be_bytes())
}

/// Derives the key for probes from gateway `node` of `cluster` over a link from the link key.
pub fn link_key(link_key: &[u8; 32], cluster: ClusterId, node: NodeId) -> [u8; 32] {
    let mut context = [0; 12];
    context[..4].copy_from_slice(&cluster.get().to_be_bytes());
    context[4..].copy_from_slice(&node.0.to_be_bytes());
    derive_key(link_key, "causeway probe link", &context)
}

/// A probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    /// The scope.
    pub scope: ProbeScope,
    /// The low bits of the key's epoch; 0 if the key has none.
    pub epoch_bits: u8,
    /// The sender's cluster.
    pub cluster: ClusterId,
    /// The sender's workload ID, or its node ID if it is a gateway.
    pub sender: u64,
    /// The sequence number on this path.
    pub seq: u64,
    /// The cookie from this responder's last reply to this source address; zeros before the first.
    pub cookie: [u8; 16],
    /// Whether the sender currently routes packets through this gateway, which should then expect
    /// the fast probe interval.
    pub in_use: bool,
    /// Whether the sender has stopped receiving replies, so that packets sent to it on this path
    /// are probably lost too.
    pub replies_lost: bool,
    /// Whether the sender also accepts probes and packets at the address that this one came from.
    pub offers_return_path: bool,
    /// Whether the receiver should open a tunnel to the sender, or keep it, although UDP works.
    pub wants_tunnel: bool,
    /// In a tunnel that the sender has opened: whether UDP to the same address works too.
    pub has_udp: bool,
    /// The seconds until the next probe if the sender is idle, and 0 otherwise. It waits that long
    /// only after a reply with [`ProbeReply::accepts_idle_interval`].
    pub idle_interval_s: u8,
}

/// Whether the responder accepts packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponderState {
    /// Its tables are loaded and it accepts packets.
    Ready,
    /// It is alive, but its tables are not loaded or it is stopping. Use another gateway.
    NotReady,
}

/// The reply to a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbeReply {
    /// The scope.
    pub scope: ProbeScope,
    /// Whether the responder accepts packets.
    pub state: ResponderState,
    /// The minimum probe interval that the responder requests, in milliseconds; 0 lets the sender
    /// choose.
    pub interval_ms: u32,
    /// The responder: a node id, or a workload id in the direct scope.
    pub responder: u64,
    /// The sequence number of the probe.
    pub seq: u64,
    /// To be echoed in the next probe from the same source address.
    pub cookie: [u8; 16],
    /// How often a gateway has moved traffic to another path, modulo 256. Always 0 from the first
    /// release.
    pub failovers: u8,
    /// Whether the responder answers padded probes.
    pub accepts_padding: bool,
    /// Whether the responder has recorded [`Probe::idle_interval_s`].
    pub accepts_idle_interval: bool,
    /// What has arrived on this path. Only gateways of linked clusters report it.
    pub arrivals: Option<ArrivalReport>,
}

/// The packets that have arrived on a path, and the responder's clock in milliseconds. Both have 24
/// bits and start anywhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArrivalReport {
    packets: u32,
    clock_ms: u32,
}

impl ArrivalReport {
    const MASK: u32 = 0xff_ffff;

    /// Keeps the low bits of both values.
    pub fn new(packets: u32, clock_ms: u64) -> Self {
        let clock_ms = u32::try_from(clock_ms & u64::from(Self::MASK)).unwrap_or(0);
        Self { packets: packets & Self::MASK, clock_ms }
    }

    /// The packets that arrived after an `earlier` report.
    pub fn packets_since(self, earlier: Self) -> u32 {
        self.packets.wrapping_sub(earlier.packets) & Self::MASK
    }

    /// The time that passed after an `earlier` report.
    pub fn time_since(self, earlier: Self) -> Duration {
        Duration::from_millis((self.clock_ms.wrapping_sub(earlier.clock_ms) & Self::MASK).into())
    }
}

fn u64_at(bytes: &[u8; PROBE_LEN], at: usize) -> u64 {
    let mut value = [0; 8];
    value.copy_from_slice(&bytes[at..at + 8]);
    u64::from_be_bytes(value)
}

fn cookie_at(bytes: &[u8; PROBE_LEN]) -> [u8; 16] {
    let mut value = [0; 16];
    value.copy_from_slice(&bytes[24..40]);
    value
}

fn u32_at(bytes: &[u8; PROBE_LEN], at: usize) -> u32 {
    u32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

fn sign(bytes: &mut [u8; PROBE_LEN], key: &[u8; 32]) {
    let tag = mac_tag(key, &[&bytes[..TAG_OFFSET]]);
    bytes[TAG_OFFSET..].copy_from_slice(&tag[..PROBE_LEN - TAG_OFFSET]);
}

/// Verifies the tag of a probe or reply with `key`.
pub fn verify(bytes: &[u8; PROBE_LEN], key: &[u8; 32]) -> bool {
    verify_tag(key, &[&bytes[..TAG_OFFSET]], &bytes[TAG_OFFSET..])
}

impl Probe {
    /// Encodes the probe and authenticates it with `key`.
    pub fn encode(&self, key: &[u8; 32]) -> [u8; PROBE_LEN] {
        let mut b = [0; PROBE_LEN];
        b[..4].copy_from_slice(&[PROBE, VERSION, self.scope.byte(), self.epoch_bits]);
        b[4..8].copy_from_slice(&self.cluster.get().to_be_bytes());
        b[8..16].copy_from_slice(&self.sender.to_be_bytes());
        b[16..24].copy_from_slice(&self.seq.to_be_bytes());
        b[24..40].copy_from_slice(&self.cookie);
        b[46] = self.idle_interval_s;
        b[47] = u8::from(self.in_use)
            | u8::from(self.replies_lost) << 1
            | u8::from(self.offers_return_path) << 2
            | u8::from(self.wants_tunnel) << 3
            | u8::from(self.has_udp) << 4;
        sign(&mut b, key);
        b
    }

    /// Decodes a probe without checking its tag. Use its fields to find the key, then call
    /// [`verify`].
    pub fn decode(bytes: &[u8; PROBE_LEN]) -> Option<Self> {
        if bytes[0] != PROBE || bytes[1] != VERSION {
            return None;
        }
        Some(Self {
            scope: ProbeScope::from_byte(bytes[2])?,
            epoch_bits: bytes[3] & 0x0f,
            cluster: ClusterId::new(u32_at(bytes, 4))?,
            sender: u64_at(bytes, 8),
            seq: u64_at(bytes, 16),
            cookie: cookie_at(bytes),
            in_use: bytes[47] & 1 != 0,
            replies_lost: bytes[47] & 2 != 0,
            offers_return_path: bytes[47] & 4 != 0,
            wants_tunnel: bytes[47] & 8 != 0,
            has_udp: bytes[47] & 16 != 0,
            idle_interval_s: bytes[46],
        })
    }
}

impl ProbeReply {
    /// Encodes the reply and authenticates it with the probe's `key`.
    pub fn encode(&self, key: &[u8; 32]) -> [u8; PROBE_LEN] {
        let mut b = [0; PROBE_LEN];
        let state = match self.state {
            ResponderState::Ready => 0,
            ResponderState::NotReady => 1,
        };
        b[..4].copy_from_slice(&[REPLY, VERSION, self.scope.byte(), state]);
        b[4..8].copy_from_slice(&self.interval_ms.to_be_bytes());
        b[8..16].copy_from_slice(&self.responder.to_be_bytes());
        b[16..24].copy_from_slice(&self.seq.to_be_bytes());
        b[24..40].copy_from_slice(&self.cookie);
        if let Some(report) = self.arrivals {
            b[40..43].copy_from_slice(&report.packets.to_be_bytes()[1..]);
            b[43..46].copy_from_slice(&report.clock_ms.to_be_bytes()[1..]);
        }
        b[46] = u8::from(self.accepts_padding)
            | u8::from(self.arrivals.is_some()) << 1
            | u8::from(self.accepts_idle_interval) << 2;
        b[47] = self.failovers;
        sign(&mut b, key);
        b
    }

    /// Decodes a reply without checking its tag. Use its source to find the key, then call
    /// [`verify`].
    pub fn decode(bytes: &[u8; PROBE_LEN]) -> Option<Self> {
        if bytes[0] != REPLY || bytes[1] != VERSION {
            return None;
        }
        Some(Self {
            scope: ProbeScope::from_byte(bytes[2])?,
            state: if bytes[3] == 0 { ResponderState::Ready } else { ResponderState::NotReady },
            interval_ms: u32_at(bytes, 4),
            responder: u64_at(bytes, 8),
            seq: u64_at(bytes, 16),
            cookie: cookie_at(bytes),
            failovers: bytes[47],
            accepts_padding: bytes[46] & 1 != 0,
            accepts_idle_interval: bytes[46] & 4 != 0,
            arrivals: (bytes[46] & 2 != 0).then(|| {
                ArrivalReport::new(u32_at(bytes, 40) >> 8, (u32_at(bytes, 43) >> 8).into())
            }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn probe(
        seq: u64,
        [in_use, replies_lost, offers_return_path, wants_tunnel, has_udp]: [bool; 5],
    ) -> Probe {
        Probe {
            scope: ProbeScope::Workload,
            epoch_bits: 3,
            cluster: ClusterId::new(77).unwrap(),
            sender: 5,
            seq,
            cookie: [9; 16],
            in_use,
            replies_lost,
            offers_return_path,
            wants_tunnel,
            has_udp,
            idle_interval_s: 5,
        }
    }

    proptest! {
        #[test]
        fn a_probe_round_trips_and_any_change_breaks_its_tag(
            seq: u64, flags: [bool; 5], at in 0usize..PROBE_LEN, bit in 0u8..8
        ) {
            let key = workload_key(&[1; 32], WorkloadId(5));
            let mut bytes = probe(seq, flags).encode(&key);
            prop_assert_eq!(Probe::decode(&bytes), Some(probe(seq, flags)));
            prop_assert!(verify(&bytes, &key));
            prop_assert!(!verify(&bytes, &workload_key(&[1; 32], WorkloadId(6))));
            bytes[at] ^= 1 << bit;
            prop_assert!(!verify(&bytes, &key));
        }

        #[test]
        fn any_bytes_are_read_without_panic(
            mut bytes in proptest::array::uniform32(any::<u8>()), kind in 0u8..4
        ) {
            bytes[0] = kind;
            let mut all = [0; PROBE_LEN];
            all[..32].copy_from_slice(&bytes);
            let _ = (Probe::decode(&all), ProbeReply::decode(&all));
        }
    }

    #[test]
    fn a_reply_round_trips_and_is_not_a_probe() {
        let answer = ProbeReply {
            scope: ProbeScope::Link,
            state: ResponderState::NotReady,
            interval_ms: 20,
            responder: 8,
            seq: 1,
            cookie: [4; 16],
            failovers: 0,
            accepts_padding: true,
            accepts_idle_interval: true,
            arrivals: Some(ArrivalReport::new(0x0102_0304, 0x05_0607_0809)),
        };
        let bytes = answer.encode(&[3; 32]);
        assert_eq!(ProbeReply::decode(&bytes), Some(answer));
        assert_eq!(Probe::decode(&bytes), None);
        assert!(verify(&bytes, &[3; 32]));
    }
}
