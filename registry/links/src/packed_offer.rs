//! A compact form of an accepted offer. Gateways hold hundreds of thousands of them.
//!
//! It omits values known from context: the peer's trust domain and region, and the service's
//! namespace, which most of its identities share. The layout is private to the process and is never
//! sent or stored.

mod codec;

use crate::digest;
use causeway_model::{
    ClusterFacts, Label, Locality, PortSet, Protocol, ServiceHandle, ServiceName, ServicePort,
    SpiffeId,
};
use causeway_wire::view::ExportSummary;
use codec::{PackedReader, PackedWriter};
use std::sync::atomic::{AtomicU64, Ordering};

/// Marks a region equal to the peer's.
const SAME_REGION: u8 = u8::MAX;
/// Marks a namespace equal to the service's.
const SAME_NAMESPACE: u8 = 0;

/// An accepted offer.
#[derive(Debug)]
pub(crate) struct PackedOffer {
    handle: ServiceHandle,
    hash: u64,
    /// The event at which one of the peer's gateways last started offering it.
    changed: AtomicU64,
    /// Starts with the name's [`Self::key`], followed by the handle.
    bytes: Box<[u8]>,
}

impl PackedOffer {
    /// Packs an offer that passed [`check_offer`](crate::fault::check_offer) for `peer`.
    pub(crate) fn new(peer: &ClusterFacts, offer: &ExportSummary) -> Self {
        let mut out = PackedWriter(Self::key(&offer.name));
        out.0.extend_from_slice(&offer.handle.0.to_be_bytes());
        out.number(offer.healthy);
        out.number(offer.total);
        out.list(offer.ports.iter(), |out, port| {
            out.0.extend_from_slice(&port.port.to_be_bytes());
            out.0.push(port.protocol as u8);
        });
        out.list(&offer.identities, |out, identity| {
            let (namespace, account) = account(identity);
            if namespace == offer.name.namespace().as_str() {
                out.0.push(SAME_NAMESPACE);
            } else {
                out.text(namespace);
            }
            out.text(account);
        });
        out.list(&offer.localities, |out, (locality, count)| {
            if locality.region == peer.locality.region {
                out.0.push(SAME_REGION);
            } else {
                out.text(&locality.region);
            }
            out.text(&locality.zone);
            out.number(*count);
        });
        Self {
            handle: offer.handle,
            hash: digest::hash(offer),
            changed: AtomicU64::new(0),
            bytes: out.0.into_boxed_slice(),
        }
    }

    /// The byte prefix of offers with this name. It sorts in name order.
    pub(crate) fn key(name: &ServiceName) -> Vec<u8> {
        let namespace = name.namespace().as_str();
        let service = name.service().as_str();
        let mut key = Vec::with_capacity(namespace.len() + service.len() + 64);
        // labels contain no 0 byte, so no key is a prefix of another
        for label in [namespace, service] {
            key.extend_from_slice(label.as_bytes());
            key.push(0);
        }
        key
    }

    /// Its memory use, excluding the tables that refer to it.
    pub(crate) fn size(&self) -> usize {
        size_of::<Self>() + self.bytes.len()
    }

    pub(crate) fn handle(&self) -> &ServiceHandle {
        &self.handle
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Whether two offers from the same peer are equal.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        std::ptr::eq(self, other) || self.hash == other.hash && self.bytes == other.bytes
    }

    /// The event at which a gateway last started offering it.
    pub(crate) fn changed(&self) -> u64 {
        self.changed.load(Ordering::Relaxed)
    }

    /// Records that one of the peer's gateways started offering this at `event`.
    pub(crate) fn mark_changed(&self, event: u64) {
        self.changed.fetch_max(event, Ordering::Relaxed);
    }

    /// Whether both have the same name.
    pub(crate) fn shares_name(&self, other: &Self) -> bool {
        self.name_bytes() == other.name_bytes()
    }

    /// The [`Self::key`] of its name.
    pub(crate) fn name_bytes(&self) -> &[u8] {
        let ends = self.bytes.iter().enumerate().filter(|(_, byte)| **byte == 0);
        let end = ends.map(|(at, _)| at + 1).nth(1).unwrap_or(self.bytes.len());
        self.bytes.get(..end).unwrap_or_default()
    }

    pub(crate) fn namespace(&self) -> &str {
        PackedReader(&self.bytes).label()
    }

    pub(crate) fn service(&self) -> &str {
        let mut reader = PackedReader(&self.bytes);
        reader.label();
        reader.label()
    }

    pub(crate) fn name(&self) -> ServiceName {
        ServiceName::new(label(self.service()), label(self.namespace()))
    }

    pub(crate) fn counts(&self) -> (u32, u32) {
        let mut reader = self.values();
        (reader.number(), reader.number())
    }

    /// Unpacks the offer. `peer` must be the one it was packed for.
    pub(crate) fn unpack(&self, peer: &ClusterFacts) -> ExportSummary {
        let name = self.name();
        let mut reader = self.values();
        let healthy = reader.number();
        let total = reader.number();
        let ports: Vec<ServicePort> = reader.list(port).collect();
        let identities = reader.list(|reader| identity(reader, peer, name.namespace())).collect();
        let localities = reader.list(|reader| locality(reader, peer)).collect();
        ExportSummary {
            name,
            handle: self.handle,
            ports: PortSet::try_from(ports).unwrap_or_default(),
            identities,
            healthy,
            total,
            localities,
        }
    }

    fn values(&self) -> PackedReader<'_> {
        let mut reader = PackedReader(&self.bytes);
        reader.label();
        reader.label();
        reader.take(size_of::<ServiceHandle>());
        reader
    }
}

/// The namespace and account. Validation guarantees a workload identity, which has both.
fn account(identity: &SpiffeId) -> (&str, &str) {
    let mut segments = identity.path().split('/').skip(2).step_by(2);
    (segments.next().unwrap_or_default(), segments.next().unwrap_or_default())
}

fn port(reader: &mut PackedReader<'_>) -> ServicePort {
    let port = u16::from_be_bytes([reader.byte(), reader.byte()]);
    let protocol = match reader.byte() {
        0 => Protocol::Tcp,
        1 => Protocol::Udp,
        2 => Protocol::Http,
        3 => Protocol::Grpc,
        _ => Protocol::Opaque,
    };
    ServicePort { port, protocol }
}

fn identity(reader: &mut PackedReader<'_>, peer: &ClusterFacts, own: &Label) -> SpiffeId {
    let namespace = match reader.byte() {
        SAME_NAMESPACE => own.clone(),
        length => label(reader.text_of(length)),
    };
    SpiffeId::workload(&peer.trust_domain, &namespace, &label(reader.text()))
}

fn locality(reader: &mut PackedReader<'_>, peer: &ClusterFacts) -> (Locality, u32) {
    let region = match reader.byte() {
        SAME_REGION => peer.locality.region.clone(),
        length => reader.text_of(length).to_owned(),
    };
    let zone = reader.text().to_owned();
    (Locality { region, zone }, reader.number())
}

#[expect(clippy::expect_used, reason = "it was a label when it was packed")]
fn label(text: &str) -> Label {
    text.parse().expect("a label")
}

#[cfg(test)]
mod tests;
