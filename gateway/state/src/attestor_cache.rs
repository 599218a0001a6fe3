//! Caches attestor keys, and the evidence that has already admitted a workload.

use causeway_catalog::Catalog;
use causeway_identity::{CertificateDer, all_expired};
use causeway_jwks::{JwksClient, JwksGeneration, JwksSubscription};
use causeway_jwt::{Jwks, JwksError, JwtVerifier};
use causeway_model::{
    Attestor, JwksUri, KeySource, Label, PemCertificates, Platform, PlatformIssuer, PlatformKeys,
    PublicKeys,
};
use futures_util::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::SystemTime;

/// Maximum number of evidence hashes kept.
const MAX_SEEN: usize = 4_096;

/// A trusted issuer with its current keys.
#[derive(Clone, Debug)]
pub struct AttestorIssuer {
    /// Verifies its tokens.
    pub issuer: JwtVerifier,
    /// Where its keys are published, if they have not been fetched yet.
    pub unfetched_uri: Option<JwksUri>,
}

impl AttestorIssuer {
    /// The issuer of `platform`, with these keys.
    pub fn new(platform: &PlatformIssuer, keys: Arc<Jwks>) -> Self {
        let audiences = vec![platform.audience.to_string()];
        let issuer = JwtVerifier { issuer: platform.issuer.to_string(), audiences, keys };
        Self { issuer, unfetched_uri: None }
    }
}

/// An attestor's issuer, or why its keys are unusable.
pub type LoadedIssuer = Result<AttestorIssuer, JwksError>;

/// How an attestor's evidence is verified.
pub enum EvidenceVerifier {
    /// Tokens, verified with their issuer's keys.
    Tokens(LoadedIssuer),
    /// Signed data, verified with these certificates.
    Certificates(Arc<[CertificateDer<'static>]>),
}

/// An attestor and its current verifier.
pub struct ActiveAttestor {
    /// The attestor's name.
    pub name: Label,
    /// Its document.
    pub attestor: Arc<Attestor>,
    /// How its evidence is verified.
    pub verifier: EvidenceVerifier,
}

/// The keys of an attestor.
enum AttestorKeys {
    Inline(Result<Arc<Jwks>, JwksError>),
    Published(Arc<JwksSubscription>),
    /// Certificates. They are validated when the attestor is applied, so they always parse here.
    Certificates(Arc<[CertificateDer<'static>]>),
}

/// An attestor document and its keys.
struct CachedAttestor {
    attestor: Arc<Attestor>,
    keys: AttestorKeys,
}

/// An attestor whose keys are missing, invalid or cannot be refreshed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailingAttestor {
    /// The attestor's name.
    pub name: Label,
    /// What is wrong with its keys.
    pub cause: String,
    /// Whether workloads can still join with previously fetched keys.
    pub has_cached_keys: bool,
}

impl CachedAttestor {
    /// What is wrong with the keys, and whether cached keys are still usable.
    fn failure(&self) -> Option<(String, bool)> {
        let published = match &self.keys {
            AttestorKeys::Inline(keys) => {
                return keys.as_ref().err().map(|error| (error.to_string(), false));
            }
            AttestorKeys::Published(published) => published,
            // AWS certificates are only used for their public keys, so expiry does not matter
            // there.
            AttestorKeys::Certificates(roots)
                if matches!(self.attestor.platform, Platform::Oci(_)) =>
            {
                let ended = all_expired(roots, SystemTime::now())?;
                return Some((
                    format!("the last root in certificateAuthority expired on {ended}"),
                    false,
                ));
            }
            AttestorKeys::Certificates(_) => return None,
        };
        let state = published.current();
        let uri = published.uri();
        match &state.last_error {
            Some(cause) => {
                Some((format!("cannot fetch the keys from {uri}: {cause}"), state.loaded))
            }
            None if state.loaded && state.keys.is_empty() => {
                Some((format!("{uri} has no usable key"), false))
            }
            None => None,
        }
    }

    fn verifier(&self) -> EvidenceVerifier {
        match (&self.keys, self.attestor.platform.issuer()) {
            (AttestorKeys::Certificates(certificates), _) => {
                EvidenceVerifier::Certificates(Arc::clone(certificates))
            }
            (AttestorKeys::Inline(keys), Some(issuer)) => {
                EvidenceVerifier::Tokens(keys.clone().map(|keys| AttestorIssuer::new(issuer, keys)))
            }
            (AttestorKeys::Published(published), Some(issuer)) => {
                let state = published.current();
                let unfetched_uri = (!state.loaded).then(|| published.uri().clone());
                EvidenceVerifier::Tokens(Ok(AttestorIssuer {
                    unfetched_uri,
                    ..AttestorIssuer::new(issuer, state.keys)
                }))
            }
            // Unreachable: issuer keys imply an issuer.
            (AttestorKeys::Inline(_) | AttestorKeys::Published(_), None) => {
                EvidenceVerifier::Certificates(Arc::default())
            }
        }
    }
}

/// Parses the keys embedded in an attestor document.
pub fn parse_inline_keys(keys: &PublicKeys) -> Result<Arc<Jwks>, JwksError> {
    Jwks::parse(&keys.as_value().to_string()).map(Arc::new)
}

/// Attestor keys and recently seen evidence.
pub struct AttestorCache {
    publishers: JwksClient,
    attestors: Mutex<BTreeMap<Label, CachedAttestor>>,
    /// SHA-256 of evidence that admitted a workload, oldest first.
    seen: Mutex<VecDeque<[u8; 32]>>,
}

impl AttestorCache {
    /// Creates a cache that fetches keys through `publishers`.
    pub fn new(publishers: JwksClient) -> Self {
        Self { publishers, attestors: Mutex::default(), seen: Mutex::default() }
    }

    /// Syncs with the attestors in `catalog`. Each document is parsed once, and published keys are
    /// fetched before any workload needs them.
    pub(crate) fn sync(&self, catalog: &Catalog) {
        drop(self.lock_synced(catalog));
    }

    /// The attestors in `catalog` for a platform.
    pub fn for_platform(&self, catalog: &Catalog, platform: &str) -> Vec<ActiveAttestor> {
        let cached = self.lock_synced(catalog);
        let of_platform =
            cached.iter().filter(|(_, cached)| cached.attestor.platform.name() == platform);
        let active = of_platform.map(|(name, cached)| ActiveAttestor {
            name: name.clone(),
            attestor: Arc::clone(&cached.attestor),
            verifier: cached.verifier(),
        });
        active.collect()
    }

    /// The attestors in `catalog` that lack keys or cannot refresh them.
    pub fn failing(&self, catalog: &Catalog) -> Vec<FailingAttestor> {
        let cached = self.lock_synced(catalog);
        let failing = cached.iter().filter_map(|(name, cached)| {
            let (cause, has_cached_keys) = cached.failure()?;
            Some(FailingAttestor { name: name.clone(), cause, has_cached_keys })
        });
        failing.collect()
    }

    /// Refetches the keys of `issuer` as soon as the rate limit allows. Verify again afterwards in
    /// any case: new keys may have arrived just before this call, which then fetches nothing.
    pub async fn refresh_keys(&self, issuer: &str) {
        let renewals: Vec<_> = self
            .attestors
            .lock()
            .values()
            .filter(|cached| {
                cached.attestor.platform.issuer().is_some_and(|own| own.issuer.as_str() == issuer)
            })
            .filter_map(|cached| match &cached.keys {
                AttestorKeys::Published(published) => Some(published.refresh(&published.current())),
                AttestorKeys::Inline(_) | AttestorKeys::Certificates(_) => None,
            })
            .collect();
        join_all(renewals).await;
    }

    fn lock_synced(&self, catalog: &Catalog) -> MutexGuard<'_, BTreeMap<Label, CachedAttestor>> {
        let mut cached = self.attestors.lock();
        let same = cached.len() == catalog.attestors_after(None).count()
            && catalog.attestors_after(None).all(|(name, attestor)| {
                cached.get(name).is_some_and(|cached| cached.attestor == *attestor)
            });
        if same {
            return cached;
        }
        // Attestors with the same key source share one fetcher.
        let sources = std::mem::take(&mut *cached).into_values().filter_map(|cached| {
            let AttestorKeys::Published(published) = cached.keys else { return None };
            Some((source(&cached.attestor)?.clone(), published))
        });
        let mut sources: BTreeMap<KeySource, Arc<JwksSubscription>> = sources.collect();
        for (name, attestor) in catalog.attestors_after(None) {
            let keys = match &attestor.platform {
                Platform::Oci(identities) => parse_certificates(&identities.certificate_authority),
                Platform::Aws(documents) => parse_certificates(&documents.certificates),
                Platform::Kubernetes(issuer) | Platform::Gcp(issuer) | Platform::Azure(issuer) => {
                    match &issuer.keys {
                        PlatformKeys::Inline(keys) => AttestorKeys::Inline(parse_inline_keys(keys)),
                        PlatformKeys::Published(source) => {
                            let subscribe = || {
                                self.publishers
                                    .subscribe(source.clone(), &JwksGeneration::default())
                            };
                            let published = sources.entry(source.clone()).or_insert_with(subscribe);
                            AttestorKeys::Published(Arc::clone(published))
                        }
                    }
                }
            };
            cached.insert(name.clone(), CachedAttestor { attestor: attestor.clone(), keys });
        }
        cached
    }

    /// Whether `evidence` has already admitted a workload.
    pub fn has_seen(&self, evidence: &str) -> bool {
        self.seen.lock().contains(&evidence_hash(evidence))
    }

    /// Records that `evidence` admitted a workload.
    pub fn mark_seen(&self, evidence: &str) {
        let mut seen = self.seen.lock();
        let hash = evidence_hash(evidence);
        if seen.contains(&hash) {
            return;
        }
        if seen.len() >= MAX_SEEN {
            seen.pop_front();
        }
        seen.push_back(hash);
    }
}

fn evidence_hash(evidence: &str) -> [u8; 32] {
    Sha256::digest(evidence).into()
}

/// Where the attestor's keys are published, unless they are inline.
fn source(attestor: &Attestor) -> Option<&KeySource> {
    match &attestor.platform.issuer()?.keys {
        PlatformKeys::Published(source) => Some(source),
        PlatformKeys::Inline(_) => None,
    }
}

fn parse_certificates(pem: &PemCertificates) -> AttestorKeys {
    let certificates = causeway_jwks::parse_certificates(pem.as_str().as_bytes());
    AttestorKeys::Certificates(certificates.unwrap_or_default().into())
}
