//! The hash that both ends of a link use to compare exports.
//!
//! It detects accidents, not attacks: a malicious peer could simply misreport its exports. The ends
//! may run different releases, so the hash is defined over values, independent of their encoding.

use causeway_model::{Protocol, ServiceHandle};
use causeway_wire::cid::mix;
use causeway_wire::view::ExportSummary;

/// Hashes all fields of `summary`.
pub(crate) fn hash(summary: &ExportSummary) -> u64 {
    let mut hash = OfferHasher(0xcbf2_9ce4_8422_2325);
    hash.write_str(summary.name.namespace().as_str());
    hash.write_str(summary.name.service().as_str());
    hash.write_u64(summary.handle.0);
    hash.write_u64(summary.ports.iter().count() as u64);
    for port in summary.ports.iter() {
        let protocol = match port.protocol {
            Protocol::Tcp => 1,
            Protocol::Udp => 2,
            Protocol::Http => 3,
            Protocol::Grpc => 4,
            Protocol::Opaque => 5,
        };
        hash.write_u64(u64::from(port.port) << 8 | protocol);
    }
    hash.write_u64(summary.identities.len() as u64);
    for identity in &summary.identities {
        hash.write_str(identity.trust_domain().as_str());
        hash.write_str(identity.path());
    }
    hash.write_u64(u64::from(summary.healthy) << 32 | u64::from(summary.total));
    hash.write_u64(summary.localities.len() as u64);
    for (locality, count) in &summary.localities {
        hash.write_str(&locality.region);
        hash.write_str(&locality.zone);
        hash.write_u64(u64::from(*count));
    }
    mix(hash.0)
}

/// One offer's contribution to the digest. Digests are sums, so changing one offer takes constant
/// time.
pub(crate) fn term(handle: ServiceHandle, hash: u64) -> u64 {
    mix(mix(handle.0) ^ hash)
}

struct OfferHasher(u64);

impl OfferHasher {
    fn write_u64(&mut self, write_u64: u64) {
        self.0 = (self.0 ^ write_u64).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    }

    fn write_str(&mut self, write_str: &str) {
        self.write_u64(write_str.len() as u64);
        for chunk in write_str.as_bytes().chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.write_u64(u64::from_le_bytes(word));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::Locality;

    fn summary() -> ExportSummary {
        ExportSummary {
            name: "pay.shop".parse().unwrap(),
            handle: ServiceHandle(7),
            ports: vec!["80/http".parse().unwrap()].try_into().unwrap(),
            identities: vec!["spiffe://phx.mesh/ns/shop/sa/web".parse().unwrap()],
            healthy: 1,
            total: 2,
            localities: vec![(Locality { region: "r".into(), zone: "z".into() }, 2)],
        }
    }

    #[test]
    fn every_field_affects_the_hash() {
        let base = summary();
        let changed = [
            ExportSummary { name: "pay.shops".parse().unwrap(), ..base.clone() },
            ExportSummary { handle: ServiceHandle(8), ..base.clone() },
            ExportSummary {
                ports: vec!["80/tcp".parse().unwrap()].try_into().unwrap(),
                ..base.clone()
            },
            ExportSummary { identities: Vec::new(), ..base.clone() },
            ExportSummary { identities: vec![base.identities[0].clone(); 2], ..base.clone() },
            ExportSummary { healthy: 2, ..base.clone() },
            ExportSummary { total: 3, ..base.clone() },
            ExportSummary { localities: Vec::new(), ..base.clone() },
            ExportSummary {
                localities: vec![(Locality { region: "rz".into(), zone: String::new() }, 2)],
                ..base.clone()
            },
        ];
        let hashes: std::collections::BTreeSet<u64> =
            changed.iter().chain([&base]).map(hash).collect();
        assert_eq!(hashes.len(), changed.len() + 1);
        assert_eq!(
            hash(&base),
            2_256_415_835_649_484_218,
            "peers of other releases compute it, too"
        );
    }

    #[test]
    fn handle_and_content_affect_the_digest() {
        let a = ServiceHandle(1);
        let b = ServiceHandle(2);
        assert_ne!(term(a, 10), term(a, 11));
        assert_ne!(term(a, 10).wrapping_add(term(b, 20)), term(a, 20).wrapping_add(term(b, 10)));
    }
}
