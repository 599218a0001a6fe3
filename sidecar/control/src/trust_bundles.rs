//! Conversion and merging of trust bundles received from gateways. Pure.

use causeway_identity::{BundleStore, IdentityError, TrustBundle, VerifyError};
use causeway_model::{Revocation, RevokedSubject, TrustDomain, trust_bundle_len};
use causeway_wire::control::MAX_BUNDLES;
use causeway_wire::view::BundleView;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Converts a received bundle, including its revocations.
pub(crate) fn bundle(view: BundleView) -> Result<TrustBundle, IdentityError> {
    TrustBundle::new(view.trust_domain, view.roots)?.with_revoked(view.revoked)
}

/// Bundles received on a session, held until the gateway lists the ones in effect.
#[derive(Debug, Default)]
pub(crate) struct PendingBundles(BTreeMap<TrustDomain, BundleView>);

impl PendingBundles {
    /// Adds or replaces the bundle of a trust domain. Returns `false` if the limit is reached.
    pub(crate) fn insert(&mut self, view: BundleView) -> bool {
        let has_room = self.0.len() < MAX_BUNDLES || self.0.contains_key(&view.trust_domain);
        if has_room {
            self.0.insert(view.trust_domain.clone(), view);
        }
        has_room
    }

    /// Drops the pending bundles after they were applied or superseded.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    /// The pending or else the trusted bundle of each of `domains`, sorted by trust domain. Skips
    /// invalid bundles. Returns `None` if there are too many domains.
    pub(crate) fn resolve(
        &self,
        domains: &[TrustDomain],
        trusted: &BundleStore,
    ) -> Option<Vec<TrustBundle>> {
        if domains.len() > MAX_BUNDLES {
            return None;
        }
        let usable = |view: &BundleView| {
            bundle(view.clone())
                .inspect_err(|error| {
                    tracing::warn!(%error, "skipped an invalid trust bundle from a gateway")
                })
                .ok()
        };
        let lookup = |domain: &TrustDomain| match self.0.get(domain) {
            Some(view) => usable(view),
            None => trusted.get(domain).map(|bundle| TrustBundle::clone(&bundle)),
        };
        Some(domains.iter().collect::<BTreeSet<_>>().into_iter().filter_map(lookup).collect())
    }
}

/// The currently trusted bundles, sorted by trust domain.
pub(crate) fn trusted_bundles(bundles: &BundleStore) -> Vec<TrustBundle> {
    let domains = bundles.domains();
    let known = domains.iter().filter_map(|domain| bundles.get(domain));
    known.map(|bundle| TrustBundle::clone(&bundle)).collect()
}

/// Adds the `known` revocations to a bundle that came with an SVID.
///
/// That bundle has no revision and may come from a lagging gateway, so it must not undo a
/// revocation. If the limits are exceeded, the newest revocations are kept.
pub(crate) fn merge_revocations(
    issued: TrustBundle,
    known: Option<&TrustBundle>,
) -> Result<TrustBundle, IdentityError> {
    let mut latest: BTreeMap<RevokedSubject, u64> = BTreeMap::new();
    for revocation in known.iter().flat_map(|known| &known.revoked).chain(&issued.revoked) {
        let until = latest.entry(revocation.subject.clone()).or_default();
        *until = revocation.issued_before.max(*until);
    }
    let all =
        latest.into_iter().map(|(subject, issued_before)| Revocation { subject, issued_before });
    let mut revoked: Vec<Revocation> = all.collect();
    revoked.sort_by_key(|revocation| Reverse(revocation.issued_before));
    revoked.truncate(Revocation::MAX_PER_DOMAIN);
    while trust_bundle_len(&issued.roots, &revoked) > Revocation::MAX_TRUST_BYTES
        && revoked.pop().is_some()
    {}
    issued.with_revoked(revoked)
}

/// The fingerprint prefix by which gateways identify a root.
pub(crate) fn root_id(fingerprint: &[u8; 32]) -> [u8; 8] {
    let [a, b, c, d, e, f, g, h, ..] = *fingerprint;
    [a, b, c, d, e, f, g, h]
}

/// Whether verification failed because the certificate or one of its issuers is revoked.
pub(crate) fn is_revoked(error: &VerifyError) -> bool {
    matches!(error, VerifyError::Revoked { .. } | VerifyError::SignerRevoked { .. })
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_identity::ClusterCa;
    use std::time::SystemTime;

    fn revoked(account: usize, issued_before: u64) -> Revocation {
        let subject = format!("spiffe://iad.mesh/ns/shop/sa/s{account}").parse().unwrap();
        Revocation { subject, issued_before }
    }

    #[test]
    fn an_issued_bundle_keeps_existing_revocations() {
        let ca = ClusterCa::create(&"iad.mesh".parse().unwrap(), SystemTime::now()).unwrap();
        let with = |revoked| ca.bundle().with_revoked(revoked).unwrap();
        let known = with(vec![revoked(1, 50), revoked(2, 50)]);
        let kept =
            merge_revocations(with(vec![revoked(2, 60), revoked(3, 40)]), Some(&known)).unwrap();
        assert_eq!(kept.revoked, [revoked(2, 60), revoked(1, 50), revoked(3, 40)]);
        assert_eq!(merge_revocations(ca.bundle(), None).unwrap(), ca.bundle());
        // At the limit, the oldest revocations are dropped.
        let full =
            with((0..Revocation::MAX_PER_DOMAIN).map(|n| revoked(n, 100 + n as u64)).collect());
        let kept = merge_revocations(with(vec![revoked(9999, 5000)]), Some(&full)).unwrap();
        assert_eq!(kept.revoked.len(), Revocation::MAX_PER_DOMAIN);
        assert!(
            kept.revoked.contains(&revoked(9999, 5000)) && !kept.revoked.contains(&revoked(0, 100))
        );
    }

    #[test]
    fn pending_bundles_override_trusted_ones_and_unlisted_ones_are_dropped() {
        let ca =
            |domain: &str| ClusterCa::create(&domain.parse().unwrap(), SystemTime::now()).unwrap();
        let iad = ca("iad.mesh");
        let phx = ca("phx.mesh");
        let lhr = ca("lhr.mesh");
        let store = BundleStore::new();
        for known in [&iad, &phx] {
            store.set(known.bundle()).unwrap();
        }
        let view = |ca: &ClusterCa, revoked| BundleView {
            trust_domain: ca.trust_domain().clone(),
            roots: vec![ca.root_der().to_vec()],
            revoked,
        };
        let mut telling = PendingBundles::default();
        let key = Revocation { subject: RevokedSubject::Key([7; 32]), issued_before: 9 };
        assert!(
            telling.insert(view(&iad, vec![key.clone()]))
                && telling.insert(view(&lhr, vec![revoked(1, 7)]))
        );
        let domains = |lookup: &[&ClusterCa]| {
            lookup.iter().map(|ca| ca.trust_domain().clone()).collect::<Vec<_>>()
        };
        let count = |telling: &PendingBundles, lookup: &[&ClusterCa]| {
            let counted = telling.resolve(&domains(lookup), &store).unwrap();
            counted
                .into_iter()
                .map(|bundle| (bundle.trust_domain.to_string(), bundle.revoked.len()))
                .collect::<Vec<_>>()
        };
        let one = |domain: &str, revoked| (domain.to_owned(), revoked);
        assert_eq!(count(&telling, &[&phx, &iad, &iad]), [one("iad.mesh", 1), one("phx.mesh", 0)]);
        assert_eq!(
            count(&telling, &[&iad, &lhr]),
            [one("iad.mesh", 1)],
            "it revokes whom it has no say over"
        );
        telling.clear();
        assert_eq!(count(&telling, &[&iad, &lhr]), [one("iad.mesh", 0)]);
        // The number of bundles from a gateway is bounded.
        let many: Vec<TrustDomain> =
            (0..=MAX_BUNDLES).map(|n| format!("c{n}.mesh").parse().unwrap()).collect();
        assert!(telling.resolve(&many, &store).is_none());
        let told = many.iter().filter(|domain| {
            telling.insert(BundleView {
                trust_domain: (*domain).clone(),
                roots: Vec::new(),
                revoked: Vec::new(),
            })
        });
        assert_eq!(told.count(), MAX_BUNDLES);
        assert!(telling.insert(BundleView {
            trust_domain: many[0].clone(),
            roots: Vec::new(),
            revoked: Vec::new()
        }));
    }

    #[test]
    fn a_bundle_keeps_the_received_revocations() {
        let ca = ClusterCa::create(&"iad.mesh".parse().unwrap(), SystemTime::now()).unwrap();
        let view = |revoked| BundleView {
            trust_domain: ca.trust_domain().clone(),
            roots: vec![ca.root_der().to_vec()],
            revoked,
        };
        assert_eq!(bundle(view(vec![revoked(1, 7)])).unwrap().revoked, [revoked(1, 7)]);
        assert!(bundle(view(vec![revoked(1, 7); Revocation::MAX_PER_DOMAIN + 1])).is_err());
    }
}
