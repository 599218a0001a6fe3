//! Verification of an SVID that a gateway issued on join or renewal.

use crate::trust_bundles;
use causeway_identity::{
    BundleStore, CertUsage, IdentityError, KeyPair, Svid, TrustBundle, VerifyError, verify_chain,
};
use causeway_model::{SpiffeId, SpiffeRole, TrustDomain};
use causeway_wire::control::Issued;
use causeway_wire::view::Refusal;
use std::time::{Duration, SystemTime};

/// Why a request for an SVID gave no usable one.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SvidRequestError {
    #[error("no control connection")]
    NoSession,
    #[error("the control connection closed")]
    SessionClosed,
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    #[error("{} ({})", .0.message, .0.reason)]
    Refused(Refusal),
    #[error("the bundle is for trust domain {0}, expected {1}")]
    OtherDomain(TrustDomain, TrustDomain),
    #[error("the bundle does not contain the pinned root")]
    OtherRoot,
    #[error("{0} is not a workload identity")]
    NotAWorkload(SpiffeId),
    #[error("the gateway issued a different identity, {0}")]
    OtherIdentity(SpiffeId),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Untrusted(#[from] VerifyError),
}

/// Verifies `issued` and returns its SVID and bundle.
///
/// The SVID must be a workload identity in `trust_domain`, match `key`, chain to the bundle and not
/// be revoked by it. If `pins` is given, the bundle must contain a root with one of these
/// fingerprints.
pub(crate) fn verify_issued(
    issued: Issued,
    key: KeyPair,
    trust_domain: &TrustDomain,
    pins: Option<&[[u8; 32]]>,
    now: SystemTime,
) -> Result<(Svid, TrustBundle), SvidRequestError> {
    let named = &issued.bundle.trust_domain;
    if named != trust_domain {
        return Err(SvidRequestError::OtherDomain(named.clone(), trust_domain.clone()));
    }
    let bundle = trust_bundles::bundle(issued.bundle)?;
    if pins.is_some_and(|pins| !pins.iter().any(|pin| bundle.has_root(pin))) {
        return Err(SvidRequestError::OtherRoot);
    }
    let svid = Svid::new(issued.chain, key)?;
    if !matches!(svid.id().role(), SpiffeRole::Workload { .. }) {
        return Err(SvidRequestError::NotAWorkload(svid.id().clone()));
    }
    let store = BundleStore::new();
    store.set(bundle.clone())?;
    verify_chain(&store, svid.chain(), CertUsage::Client, now)?;
    Ok((svid, bundle))
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_identity::ClusterCa;
    use causeway_model::Revocation;
    use causeway_wire::view::BundleView;

    const HOUR: Duration = Duration::from_secs(3600);

    fn ca(domain: &str) -> ClusterCa {
        ClusterCa::create(&domain.parse().unwrap(), SystemTime::now()).unwrap()
    }

    fn issued(ca: &ClusterCa, roots: &ClusterCa, key: &KeyPair, path: &str) -> Issued {
        let id = format!("spiffe://{}{path}", ca.trust_domain()).parse().unwrap();
        Issued {
            request: 1,
            chain: ca.sign_svid(&key.csr().unwrap(), &id, SystemTime::now(), HOUR).unwrap(),
            bundle: BundleView {
                trust_domain: roots.trust_domain().clone(),
                roots: vec![roots.root_der().to_vec()],
                revoked: Vec::new(),
            },
        }
    }

    #[test]
    fn an_identity_that_is_revoked_already_is_not_accepted() {
        let own = ca("iad.mesh");
        let key = KeyPair::generate().unwrap();
        let judge = |issued_before| {
            let mut issued = issued(&own, &own, &key, "/ns/shop/sa/web");
            let subject = "spiffe://iad.mesh/ns/shop/sa/web".parse().unwrap();
            issued.bundle.revoked.push(Revocation { subject, issued_before });
            verify_issued(issued, key.clone(), own.trust_domain(), None, SystemTime::now())
        };
        assert!(judge(u64::MAX).unwrap_err().to_string().contains("was revoked"));
        // Only earlier certificates are revoked, and the returned bundle keeps that revocation.
        assert_eq!(judge(7).unwrap().1.revoked.len(), 1);
    }

    #[test]
    fn only_a_consistent_svid_and_bundle_are_accepted() {
        let own = ca("iad.mesh");
        let other = ca("phx.mesh");
        let impostor = ca("iad.mesh");
        let key = KeyPair::generate().unwrap();
        let foreign_key = KeyPair::generate().unwrap();
        let pins = [own.bundle().fingerprint()];
        let judge = |issued: Issued, key: &KeyPair| {
            let domain = own.trust_domain();
            verify_issued(issued, key.clone(), domain, Some(&pins), SystemTime::now())
                .map(|(svid, _)| svid.id().clone())
        };
        let web = "/ns/shop/sa/web";
        let good = judge(issued(&own, &own, &key, web), &key).unwrap();
        assert_eq!(good.to_string(), "spiffe://iad.mesh/ns/shop/sa/web");
        for (bad, key, word) in [
            (issued(&other, &other, &key, web), &key, "trust domain phx.mesh"),
            (issued(&impostor, &impostor, &key, web), &key, "the pinned root"),
            (issued(&impostor, &own, &key, web), &key, "not signed by a known root"),
            (issued(&own, &own, &key, web), &foreign_key, "private key"),
            (
                issued(&own, &own, &key, "/causeway/gateway/0000000000000007"),
                &key,
                "not a workload",
            ),
        ] {
            let error = judge(bad, key).unwrap_err().to_string();
            assert!(error.contains(word), "{error} has no {word:?}");
        }
    }
}
