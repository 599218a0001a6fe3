//! The cluster's certificate authority, which signs SVIDs and the admin API certificate. It is
//! either a root or an intermediate under an operator's own root.
//!
//! The caller decides who gets which identity. This module refuses only requests that can never be
//! valid.

mod chain;
mod csr;
mod key;
mod leaf;
mod operator;
mod summary;

pub use csr::csr_key_id;
pub use key::CaKey;
pub use operator::OperatorCa;
pub use summary::CaSummary;

use crate::cert::{CertInfo, MAX_CLOCK_SKEW};
use crate::{
    BundleStore, CertUsage, IdentityError, KeyPair, TrustBundle, fingerprint, timestamp, tls,
    verify_chain,
};
use causeway_model::{ClusterName, SpiffeId, TrustDomain};
use chain::ChainExpiry;
use data_encoding::HEXLOWER;
use key::CaSigner;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyUsagePurpose, SanType, SerialNumber, SubjectPublicKeyInfo,
};
use rustls_pki_types::CertificateDer;
use std::fmt;
use std::time::{Duration, SystemTime};
use time::OffsetDateTime;
use zeroize::Zeroizing;

/// The default lifetime of an SVID.
pub const SVID_TTL: Duration = Duration::from_secs(24 * 3600);
/// Lifetime of a root: ten years.
pub const ROOT_TTL: Duration = Duration::from_secs(3650 * 24 * 3600);

/// The earliest that [`ClusterCa::expiry_warning`] warns before an expiry: 30 days.
pub const CA_EXPIRY_WARNING: Duration = Duration::from_secs(30 * 24 * 3600);

/// Maximum length of an X.520 common name, in characters.
const MAX_COMMON_NAME: usize = 64;

/// A cluster's CA certificates and signing key. `Debug` omits the key.
#[derive(Clone)]
pub struct ClusterCa {
    trust_domain: TrustDomain,
    root: CertificateDer<'static>,
    /// The intermediate certificates, the signing certificate first.
    intermediates: Vec<CertificateDer<'static>>,
    /// The earliest expiry among the certificates. `first_to_expire` names that certificate.
    expires: SystemTime,
    first_to_expire: String,
    key: CaKey,
}

impl ClusterCa {
    /// Creates a root for `trust_domain`, for a new cluster or a rotation. It is valid from
    /// [`MAX_CLOCK_SKEW`] before `now` for [`ROOT_TTL`]. Roots of one trust domain can share a
    /// bundle in any order.
    ///
    /// # Errors
    /// [`IdentityError::Crypto`] if random number generation fails, [`IdentityError::Lifetime`] if
    /// `now` is out of range.
    pub fn create(trust_domain: &TrustDomain, now: SystemTime) -> Result<Self, IdentityError> {
        Self::create_with_key(trust_domain, &KeyPair::generate()?, now)
    }

    /// Creates a root for the default trust domain of `cluster`, `CLUSTER-HASH.mesh`. HASH is the
    /// first 12 hex digits of the SHA-256 of the root's public key, so clusters with the same name
    /// get different domains.
    ///
    /// # Errors
    /// Same as [`ClusterCa::create`].
    pub fn create_with_default_domain(
        cluster: &ClusterName,
        now: SystemTime,
    ) -> Result<(Self, TrustDomain), IdentityError> {
        let key = KeyPair::generate()?;
        let hash = HEXLOWER.encode(&tls::sha256(&key.public_key())[..6]);
        let domain: TrustDomain = format!("{cluster}-{hash}.mesh").parse().map_err(|e| {
            IdentityError::Certificate { what: "the new root", cause: format!("{e}") }
        })?;
        Ok((Self::create_with_key(&domain, &key, now)?, domain))
    }

    fn create_with_key(
        trust_domain: &TrustDomain,
        key: &KeyPair,
        now: SystemTime,
    ) -> Result<Self, IdentityError> {
        let mut params = params(now, now.checked_add(ROOT_TTL))?;
        let name: String =
            format!("causeway CA {trust_domain}").chars().take(MAX_COMMON_NAME).collect();
        params.distinguished_name.push(DnType::CommonName, name);
        params.subject_alt_names.push(uri(&format!("spiffe://{trust_domain}"))?);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.use_authority_key_identifier_extension = false;
        let key = CaKey::from(key);
        let root = params.self_signed(&CaSigner(&key)).map_err(signing_error)?;
        Self::from_root(root.der().clone(), key)
    }

    /// Loads a CA from the output of [`ClusterCa::root_der`] and [`ClusterCa::export_key`].
    ///
    /// # Errors
    /// [`IdentityError::Certificate`] if the certificate is not a CA or names no trust domain,
    /// [`IdentityError::CaKey`] if the key is invalid, [`IdentityError::KeyMismatch`] if it does
    /// not match the certificate.
    pub fn from_parts(root_der: &[u8], pkcs8: &[u8]) -> Result<Self, IdentityError> {
        Self::from_root(CertificateDer::from(root_der.to_vec()), CaKey::from_der(pkcs8)?)
    }

    /// Loads a CA that signs for `trust_domain` with `key`. `chain` (DER) starts with the signing
    /// certificate, and each certificate is followed by its issuer, up to but excluding `root`.
    /// SVIDs include this chain. If it is empty, the root signs. The certificates need not name a
    /// trust domain.
    ///
    /// # Errors
    /// [`IdentityError::CaChain`] if a certificate is not a CA, may not sign at its depth, was not
    /// issued by the next one, is not valid at `now`, or has usages or name constraints that would
    /// make peers refuse SVIDs. [`IdentityError::KeyMismatch`] if the key matches none of the
    /// certificates.
    pub fn from_chain(
        trust_domain: &TrustDomain,
        chain: Vec<Vec<u8>>,
        key: CaKey,
        root: Vec<u8>,
        now: SystemTime,
    ) -> Result<Self, IdentityError> {
        let ChainExpiry { at, label } =
            chain::check(trust_domain, &chain, &root, &key.public_key(), now)?;
        let ca = Self {
            trust_domain: trust_domain.clone(),
            root: root.into(),
            intermediates: chain.into_iter().map(CertificateDer::from).collect(),
            expires: at,
            first_to_expire: label,
            key,
        };
        ca.self_test(now)?;
        Ok(ca)
    }

    /// Signs an SVID and verifies it as a peer would, to catch problems that the explicit checks
    /// miss.
    fn self_test(&self, now: SystemTime) -> Result<(), IdentityError> {
        let failed = |cause: String| {
            chain::chain_error(format!("a test SVID signed with them failed verification: {cause}"))
        };
        let id: SpiffeId = format!("spiffe://{}/causeway/proof", self.trust_domain)
            .parse()
            .map_err(|e| failed(format!("{e}")))?;
        let csr = KeyPair::generate()?.csr()?;
        let svid = self.sign_svid(&csr, &id, now, SVID_TTL)?;
        let svid: Vec<_> = svid.into_iter().map(CertificateDer::from).collect();
        let bundles = BundleStore::new();
        bundles.set(self.bundle()).map_err(|e| failed(e.to_string()))?;
        for usage in [CertUsage::Client, CertUsage::Server] {
            verify_chain(&bundles, &svid, usage, now).map_err(|e| failed(e.to_string()))?;
        }
        Ok(())
    }

    fn from_root(root: CertificateDer<'static>, key: CaKey) -> Result<Self, IdentityError> {
        let refused = |cause| IdentityError::Certificate { what: "the root certificate", cause };
        let facts = CertInfo::parse(&root).map_err(refused)?;
        let named = facts.ca_trust_domain().map_err(refused)?;
        let trust_domain = named.ok_or_else(|| refused("it names no trust domain".into()))?;
        if facts.spki != key.public_key() {
            return Err(IdentityError::KeyMismatch { what: "the root certificate" });
        }
        let expires = facts.not_after;
        let first_to_expire = format!("the root ({})", chain::subject(&root));
        Ok(Self { trust_domain, root, intermediates: Vec::new(), expires, first_to_expire, key })
    }

    /// The trust domain that this CA signs for.
    pub fn trust_domain(&self) -> &TrustDomain {
        &self.trust_domain
    }

    /// The root certificate, DER.
    pub fn root_der(&self) -> &[u8] {
        &self.root
    }

    /// The intermediate certificates, the signing certificate first. Empty if the root signs
    /// directly.
    pub fn intermediates(&self) -> &[CertificateDer<'static>] {
        &self.intermediates
    }

    /// SHA-256 of the root certificate.
    pub fn root_fingerprint(&self) -> [u8; 32] {
        fingerprint(&self.root)
    }

    /// A warning for the operator if a CA certificate is [overdue](CaSummary::overdue_at).
    pub fn expiry_warning(&self, now: SystemTime) -> Option<String> {
        if now < self.summary()?.overdue_at {
            return None;
        }
        let label = &self.first_to_expire;
        let domain = &self.trust_domain;
        let end = timestamp::to_rfc3339(self.expires);
        let ends = match timestamp::distance(now, self.expires) {
            left if now < self.expires => format!("expires at {end}, in {left}"),
            _ => format!("expired at {end}"),
        };
        Some(format!(
            "{label} of the CA of {domain} {ends}; after that, SVIDs cannot be issued or renewed: \
             rotate the CA, or provide a new certificate for it"
        ))
    }

    /// The earliest expiry among the CA's certificates. Issued certificates never outlive it.
    pub fn expires(&self) -> SystemTime {
        self.expires
    }

    /// The validity and scope of its certificates.
    pub fn summary(&self) -> Option<CaSummary> {
        CaSummary::of(&self.intermediates, &self.root)
    }

    /// Whether the signer has a subject such as `DC=a, DC=b`, which releases before 0.3 refuse.
    pub fn has_complex_subject(&self) -> bool {
        chain::has_complex_subject(self.intermediates.first().unwrap_or(&self.root))
    }

    /// The signing key.
    pub fn key(&self) -> &CaKey {
        &self.key
    }

    /// A trust bundle that contains only this root.
    pub fn bundle(&self) -> TrustBundle {
        // Skip `new`: the root was validated when it was loaded.
        let trust_domain = self.trust_domain.clone();
        let roots = vec![self.root.to_vec()];
        TrustBundle { trust_domain, roots, revoked: Vec::new() }
    }

    /// The signing key as PKCS#8, zeroized on drop.
    pub fn export_key(&self) -> Zeroizing<Vec<u8>> {
        self.key.pkcs8()
    }

    /// Signs an X.509-SVID for `id` and returns the chain (DER, leaf first, without the root). It
    /// is valid from [`MAX_CLOCK_SKEW`] before `now` until `now + ttl`, capped at the CA's expiry.
    /// Only the CSR's public key is used, after the CSR's signature has proved possession of the
    /// private key.
    ///
    /// # Errors
    /// [`IdentityError::ForeignId`] if the ID has no path or belongs to another trust domain;
    /// otherwise [`IdentityError::Request`], [`IdentityError::Lifetime`] or
    /// [`IdentityError::Crypto`].
    pub fn sign_svid(
        &self,
        csr_der: &[u8],
        id: &SpiffeId,
        now: SystemTime,
        ttl: Duration,
    ) -> Result<Vec<Vec<u8>>, IdentityError> {
        if id.trust_domain() != &self.trust_domain || id.path().is_empty() {
            return Err(IdentityError::ForeignId {
                id: id.clone(),
                trust_domain: self.trust_domain.clone(),
            });
        }
        let usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(&csr::public_key(csr_der)?, vec![uri(&id.to_string())?], usages, now, ttl)
    }

    /// Like [`ClusterCa::sign_svid`], but for an HTTPS server with the DNS names and IP addresses
    /// in `names`. The certificate has no SPIFFE ID, so it is not valid inside the mesh.
    ///
    /// # Errors
    /// [`IdentityError::WebName`] if a name is invalid or there are not 1 to 64 names; otherwise
    /// the same as [`ClusterCa::sign_svid`].
    pub fn sign_web(
        &self,
        csr_der: &[u8],
        names: &[String],
        now: SystemTime,
        ttl: Duration,
    ) -> Result<Vec<Vec<u8>>, IdentityError> {
        let key = csr::public_key(csr_der)?;
        self.sign(&key, csr::web_names(names)?, vec![ExtendedKeyUsagePurpose::ServerAuth], now, ttl)
    }

    fn sign(
        &self,
        key: &SubjectPublicKeyInfo,
        names: Vec<SanType>,
        usages: Vec<ExtendedKeyUsagePurpose>,
        now: SystemTime,
        ttl: Duration,
    ) -> Result<Vec<Vec<u8>>, IdentityError> {
        if now >= self.expires || ttl.as_secs() == 0 {
            let label = &self.first_to_expire;
            let end = timestamp::to_rfc3339(self.expires);
            let now = timestamp::to_rfc3339(now);
            let cause = format!(
                "{label} is valid until {end}, the current time is {now}, and the requested \
                 lifetime is {ttl:?}"
            );
            return Err(IdentityError::Lifetime { cause });
        }
        let mut params = params(now, now.checked_add(ttl).map(|end| end.min(self.expires)))?;
        params.subject_alt_names = names;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages;
        let signer = self.intermediates.first().unwrap_or(&self.root);
        let leaf = leaf::issue(&params, key, signer, &self.key).map_err(signing_error)?;
        let intermediates = self.intermediates.iter().map(|cert| cert.to_vec());
        Ok(std::iter::once(leaf).chain(intermediates).collect())
    }
}

impl fmt::Debug for ClusterCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClusterCa").field(&self.trust_domain).finish()
    }
}

/// Parameters common to all certificates: an empty subject, a random serial, and validity from
/// shortly before `now` to `end`.
fn params(now: SystemTime, end: Option<SystemTime>) -> Result<CertificateParams, IdentityError> {
    let date = |time: Option<SystemTime>| -> Result<OffsetDateTime, IdentityError> {
        time.and_then(timestamp::to_date).ok_or_else(|| IdentityError::Lifetime {
            cause: format!(
                "starting at {}, it falls outside the years 1970 to 9999",
                timestamp::to_rfc3339(now)
            ),
        })
    };
    let mut params = CertificateParams::default();
    params.not_before = date(now.checked_sub(MAX_CLOCK_SKEW))?;
    params.not_after = date(end)?;
    params.serial_number = Some(random_serial()?);
    params.distinguished_name = DistinguishedName::new();
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

/// A random positive serial number of exactly 16 bytes (RFC 5280 section 4.1.2.2).
fn random_serial() -> Result<SerialNumber, IdentityError> {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes)
        .map_err(|_| IdentityError::Crypto { what: "generate random bytes" })?;
    bytes[0] = bytes[0] & 0x7f | 0x40;
    Ok(SerialNumber::from_slice(&bytes))
}

fn uri(uri: &str) -> Result<SanType, IdentityError> {
    Ok(SanType::URI(uri.try_into().map_err(signing_error)?))
}

fn signing_error(_: rcgen::Error) -> IdentityError {
    IdentityError::Crypto { what: "sign a certificate" }
}

#[cfg(test)]
mod tests;
