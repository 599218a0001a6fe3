//! Verifies the certificates of clients outside the mesh.

use super::authorities::{invalid_authorities, parse_authorities};
use super::revocation_lists::RevocationLists;
use crate::pem::unindent;
use crate::{IdentityError, tls};
use data_encoding::BASE64;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, UnixTime};
use std::sync::Arc;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The CAs whose clients a listener accepts.
#[derive(Debug)]
pub struct ClientAuthorities {
    /// For the handshake's hints and signatures.
    verifier: Arc<dyn ClientCertVerifier>,
    /// Trusts the CAs that are not revoked, if there are any.
    chain_verifier: Option<Arc<dyn ClientCertVerifier>>,
    revoked: RevocationLists,
    is_optional: bool,
}

/// A client that has proved to own a valid certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedClient {
    /// Its DER, in Base64.
    pub certificate: String,
    /// Its subject, such as `O=Example, CN=Ann`.
    pub subject: String,
}

impl ClientAuthorities {
    /// Reads the certificates and revocation lists in `pem`. Other clients are refused, unless it
    /// `is_optional`.
    ///
    /// # Errors
    /// There is no certificate, or a block is malformed.
    pub fn from_pem(pem: &str, is_optional: bool) -> Result<Self, IdentityError> {
        let build = |roots: RootCertStore| {
            WebPkiClientVerifier::builder_with_provider(roots.into(), tls::external_provider())
                .build()
                .map_err(|error| invalid_authorities(error.to_string()))
        };
        let verifier = build(parse_authorities(pem)?)?;
        let pem = unindent(pem);
        let revoked = RevocationLists::from_pem(&pem)?;
        let mut valid: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect();
        revoked.remove_from(&mut valid);
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(valid);
        let chain_verifier = if roots.is_empty() { None } else { Some(build(roots)?) };
        Ok(Self { verifier, chain_verifier, revoked, is_optional })
    }

    /// Judges the `chain` of a completed handshake, which a resumed session has not done. Returns
    /// `None` for a client that is served without a valid certificate.
    ///
    /// # Errors
    /// The client must be refused.
    pub fn admit(&self, chain: &[CertificateDer<'_>]) -> Result<Option<VerifiedClient>, Error> {
        match self.verify(chain) {
            Ok(client) => Ok(Some(client)),
            Err(_) if self.is_optional => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Whether the client is served as if it had no certificate. One that cannot be parsed is never
    /// admitted, so the client need not prove that it has the key.
    fn is_ignored(&self, leaf: &CertificateDer<'_>) -> bool {
        self.is_optional && ParsedCertificate::try_from(leaf).is_err()
    }

    fn verify(&self, chain: &[CertificateDer<'_>]) -> Result<VerifiedClient, Error> {
        let (leaf, issuers) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        self.verify_chain(leaf, issuers, UnixTime::now())?;
        let (_, parsed) =
            X509Certificate::from_der(leaf).map_err(|_| CertificateError::BadEncoding)?;
        Ok(VerifiedClient { certificate: BASE64.encode(leaf), subject: subject(&parsed) })
    }

    fn verify_chain(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verifier = self.chain_verifier.as_ref().ok_or(CertificateError::Revoked)?;
        if self.revoked.contains(leaf) {
            return Err(CertificateError::Revoked.into());
        }
        let valid = issuers.iter().filter(|issuer| !self.revoked.contains(issuer));
        verifier.verify_client_cert(leaf, &valid.cloned().collect::<Vec<_>>(), now)
    }
}

/// Percent-encodes the values, so that none can pass for another attribute.
fn subject(certificate: &X509Certificate<'_>) -> String {
    let registry = x509_parser::objects::oid_registry();
    let attributes = certificate.subject().iter_attributes().map(|attribute| {
        let kind = attribute.attr_type();
        let name = x509_parser::objects::oid2abbrev(kind, registry);
        let mut text = name.map_or_else(|_| kind.to_id_string(), str::to_owned) + "=";
        for &byte in attribute.as_slice() {
            match byte {
                b' '..=b'~' if !b",=%".contains(&byte) => text.push(byte.into()),
                _ => text.push_str(&format!("%{byte:02X}")),
            }
        }
        text
    });
    attributes.collect::<Vec<_>>().join(", ")
}

impl ClientCertVerifier for ClientAuthorities {
    fn client_auth_mandatory(&self) -> bool {
        !self.is_optional
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.verifier.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.is_optional {
            // `admit` decides what it proves
            return Ok(ClientCertVerified::assertion());
        }
        self.verify_chain(leaf, issuers, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.is_ignored(certificate) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        self.verifier.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.is_ignored(certificate) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        self.verifier.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }
}
