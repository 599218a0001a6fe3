//! Validates a CA's certificate chain up front. Otherwise a mistake would only surface in peers'
//! handshakes.

use crate::cert::CertInfo;
use crate::{IdentityError, MAX_CHAIN_LEN, timestamp, tls};
use causeway_model::TrustDomain;
use std::collections::HashSet;
use std::time::SystemTime;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, GeneralSubtree};
use x509_parser::prelude::FromDer;

/// Maximum number of intermediates. Gateways present them together with the SVID and the root.
pub(super) const MAX_INTERMEDIATES: usize = MAX_CHAIN_LEN - 2;

/// The earliest expiry in a chain.
pub(super) struct ChainExpiry {
    pub(super) at: SystemTime,
    /// Describes the certificate that expires first.
    pub(super) label: String,
}

/// One certificate of the chain.
struct ChainCert<'a> {
    /// Describes the certificate in error messages.
    label: String,
    facts: CertInfo,
    cert: X509Certificate<'a>,
}

impl<'a> ChainCert<'a> {
    fn parse(position: &str, der: &'a [u8]) -> Result<Self, IdentityError> {
        let facts =
            CertInfo::parse(der).map_err(|cause| chain_error(format!("{position}: {cause}")))?;
        let (_, cert) =
            X509Certificate::from_der(der).map_err(|e| chain_error(format!("{position}: {e}")))?;
        let name = cert.subject().to_string();
        let label =
            if name.is_empty() { position.to_owned() } else { format!("{position} ({name})") };
        Ok(Self { label, facts, cert })
    }

    fn error(&self, cause: impl std::fmt::Display) -> IdentityError {
        chain_error(format!("{}: {cause}", self.label))
    }

    fn check(
        &self,
        trust_domain: &TrustDomain,
        below: usize,
        now: SystemTime,
    ) -> Result<(), IdentityError> {
        self.check_authority(trust_domain, below)?;
        self.check_usage()?;
        check_name_constraints(&self.cert, trust_domain).map_err(|cause| self.error(cause))?;
        let from = self.facts.not_before;
        let to = self.facts.not_after;
        if self.facts.is_not_yet_valid(now) {
            let from = timestamp::to_rfc3339(from);
            let now = timestamp::to_rfc3339(now);
            return Err(
                self.error(format!("it is not valid before {from}, and the current time is {now}"))
            );
        }
        if now >= to {
            let to = timestamp::to_rfc3339(to);
            let now = timestamp::to_rfc3339(now);
            return Err(self.error(format!("it expired at {to}, and the current time is {now}")));
        }
        Ok(())
    }

    /// Checks that this is a CA that names this trust domain or none, and allows `below` CAs under
    /// it.
    fn check_authority(
        &self,
        trust_domain: &TrustDomain,
        below: usize,
    ) -> Result<(), IdentityError> {
        match self.facts.ca_trust_domain().map_err(|cause| self.error(cause))? {
            Some(named) if named != *trust_domain => {
                return Err(self.error(format!(
                    "it belongs to trust domain {named}, but the cluster's is {trust_domain}"
                )));
            }
            _ => {}
        }
        let malformed = |e| self.error(format!("its extensions are malformed: {e}"));
        let usage = self.cert.key_usage().map_err(malformed)?;
        if usage.is_some_and(|usage| !usage.value.key_cert_sign()) {
            return Err(self.error("its key usage has no keyCertSign"));
        }
        let basic = self.cert.basic_constraints().map_err(malformed)?;
        let path = basic.and_then(|basic| basic.value.path_len_constraint);
        match path.and_then(|path| usize::try_from(path).ok()) {
            Some(path) if path < below => Err(self.error(format!(
                "its path length is {path}, but there are {below} CA certificates below it; it \
                 must be at least {below}"
            ))),
            _ => Ok(()),
        }
    }

    /// Checks that the extended key usage, if present, allows both client and server
    /// authentication.
    fn check_usage(&self) -> Result<(), IdentityError> {
        let usage = self.cert.extended_key_usage();
        let usage = usage.map_err(|e| self.error(format!("its extensions are malformed: {e}")))?;
        let Some(usage) = usage.map(|usage| usage.value) else { return Ok(()) };
        // webpki does not accept anyExtendedKeyUsage for either.
        for (allowed, name) in
            [(usage.server_auth, "serverAuth"), (usage.client_auth, "clientAuth")]
        {
            if !allowed {
                return Err(self.error(format!(
                    "its extended key usage lacks {name}; reissue it with both serverAuth and \
                     clientAuth, or without the extension"
                )));
            }
        }
        Ok(())
    }

    fn check_signed_by(&self, issuer: &Self) -> Result<(), IdentityError> {
        let order = "list the signing certificate first, then its issuer, and so on up to the root";
        if self.cert.issuer().as_raw() != issuer.cert.subject().as_raw() {
            let by = self.cert.issuer();
            let next = &issuer.label;
            return Err(self.error(format!(
                "it was issued by \"{by}\", but the next certificate is {next}; {order}"
            )));
        }
        if !has_signature_of(&self.cert, &issuer.cert) {
            return Err(self.error(format!(
                "it was not signed by the key of {}, although the issuer name matches",
                issuer.label
            )));
        }
        Ok(())
    }
}

/// Validates `chain` (DER, signer first) and `root` against `public_key` (SubjectPublicKeyInfo) and
/// `trust_domain`. Returns the earliest expiry.
pub(super) fn check(
    trust_domain: &TrustDomain,
    chain: &[Vec<u8>],
    root: &[u8],
    public_key: &[u8],
    now: SystemTime,
) -> Result<ChainExpiry, IdentityError> {
    if chain.len() > MAX_INTERMEDIATES {
        let count = chain.len();
        return Err(chain_error(format!(
            "there are {count} intermediates, the limit is {MAX_INTERMEDIATES}"
        )));
    }
    let numbered = chain
        .iter()
        .enumerate()
        .map(|(n, der)| ChainCert::parse(&format!("certificate {}", n + 1), der));
    let links =
        numbered.chain([ChainCert::parse("the root", root)]).collect::<Result<Vec<_>, _>>()?;
    for (below, link) in links.iter().enumerate() {
        link.check(trust_domain, below, now)?;
        if let Some(issuer) = links.get(below + 1) {
            link.check_signed_by(issuer)?;
        }
    }
    let signer = links.first().ok_or_else(|| chain_error("the chain is empty".into()))?;
    if signer.cert.subject().iter().next().is_none() {
        return Err(signer.error("its subject is empty"));
    }
    if signer.facts.spki != public_key {
        return Err(match links.iter().find(|link| link.facts.spki == public_key) {
            Some(other) => chain_error(format!(
                "the private key belongs to {}, but SVIDs must be signed by {}",
                other.label, signer.label
            )),
            None => IdentityError::KeyMismatch { what: "the signing CA certificate" },
        });
    }
    let first = links.iter().min_by_key(|link| link.facts.not_after).unwrap_or(signer);
    Ok(ChainExpiry { at: first.facts.not_after, label: first.label.clone() })
}

/// Checks that name constraints permit SVIDs of `trust_domain`. webpki, which all mesh verifiers
/// use, refuses every certificate under a URI or directory name constraint.
fn check_name_constraints(
    cert: &X509Certificate<'_>,
    trust_domain: &TrustDomain,
) -> Result<(), String> {
    let names =
        cert.name_constraints().map_err(|e| format!("its name constraints are malformed: {e}"))?;
    let Some(names) = names.map(|names| names.value) else { return Ok(()) };
    let permitted = names.permitted_subtrees.as_deref().unwrap_or_default();
    let excluded = names.excluded_subtrees.as_deref().unwrap_or_default();
    let uris = |subtrees: &[GeneralSubtree<'_>]| -> Vec<String> {
        let uris = subtrees.iter().filter_map(|subtree| match subtree.base {
            GeneralName::URI(uri) => Some(uri.to_owned()),
            _ => None,
        });
        uris.collect()
    };
    // RFC 5280 section 4.2.1.10: a host, or a domain with a leading dot
    let covers = |base: &String| match base.strip_prefix('.') {
        Some(_) => trust_domain.as_str().ends_with(base.as_str()),
        None => trust_domain.as_str() == base,
    };
    let allowed = uris(permitted);
    let denied = uris(excluded);
    if !allowed.is_empty() && !allowed.iter().any(covers) {
        let allowed = allowed.join(", ");
        return Err(format!(
            "its name constraints permit URIs of {allowed} only, not of {trust_domain}"
        ));
    }
    if let Some(denied) = denied.iter().find(|base| covers(base)) {
        return Err(format!(
            "its name constraints exclude URIs of {denied}, which covers {trust_domain}"
        ));
    }
    if !allowed.is_empty() || !denied.is_empty() {
        return Err(
            "it has name constraints on URIs, which peers cannot verify, so they would refuse \
             every SVID; reissue it without them"
                .into(),
        );
    }
    let directory =
        |subtree: &GeneralSubtree<'_>| matches!(subtree.base, GeneralName::DirectoryName(_));
    if permitted.iter().chain(excluded).any(directory) {
        return Err(
            "it has name constraints on directory names, so peers would refuse every SVID; reissue \
             it without them"
                .into(),
        );
    }
    Ok(())
}

pub(super) fn is_issued_by(der: &[u8], issuer: &[u8]) -> bool {
    let [Ok((_, cert)), Ok((_, issuer))] = [der, issuer].map(X509Certificate::from_der) else {
        return false;
    };
    cert.issuer().as_raw() == issuer.subject().as_raw() && has_signature_of(&cert, &issuer)
}

/// x509-parser lacks some algorithms that peers accept, and also has weak ones. Those are reported
/// by the test of the chain, which says more than that the issuer is missing.
fn has_signature_of(cert: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> bool {
    let key = &issuer.public_key().subject_public_key.data;
    let message = cert.tbs_certificate.as_ref();
    let mut algorithms = tls::provider().signature_verification_algorithms.all.iter();
    cert.verify_signature(Some(issuer.public_key())).is_ok()
        || algorithms
            .any(|one| one.verify_signature(key, message, &cert.signature_value.data).is_ok())
}

/// Whether the subject of `der` has an attribute type twice, or an RDN with several attributes.
pub(super) fn has_complex_subject(der: &[u8]) -> bool {
    let Ok((_, cert)) = X509Certificate::from_der(der) else { return false };
    let types: HashSet<_> = cert.subject().iter_attributes().map(|one| one.attr_type()).collect();
    let attributes = cert.subject().iter_attributes().count();
    types.len() != attributes || cert.subject().iter().count() != attributes
}

/// The subject of a certificate, for messages.
pub(super) fn subject(der: &[u8]) -> String {
    X509Certificate::from_der(der)
        .map_or_else(|_| "unreadable".into(), |(_, cert)| cert.subject().to_string())
}

pub(super) fn chain_error(cause: String) -> IdentityError {
    IdentityError::CaChain { cause }
}

#[cfg(test)]
mod tests;
