//! TLS toward clients outside the mesh, with certificates that an operator provides.

use super::client_authorities::ClientAuthorities;
use crate::error::describe_pem_error;
use crate::pem::unindent;
use crate::{IdentityError, timestamp, tls};
use arc_swap::ArcSwap;
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::Ticketer;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, NoClientAuth, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate, X509Version};
use x509_parser::public_key::PublicKey;

/// A server's certificate chain and key.
#[derive(Clone, Debug)]
pub struct PublicCertificate {
    pub(super) key: Arc<CertifiedKey>,
    /// Why clients refuse it at any time, and the remedy.
    pub defect: Option<&'static str>,
    /// The DNS names in lower case, possibly with a wildcard.
    names: Vec<String>,
    /// When it becomes valid.
    pub not_before: SystemTime,
    /// When it expires.
    pub not_after: SystemTime,
}

impl PublicCertificate {
    /// Parses a chain, the server's certificate first, and its unencrypted key.
    ///
    /// # Errors
    /// Either is missing or malformed, or they do not belong together.
    pub fn from_pem(chain: &str, key: &str) -> Result<Self, IdentityError> {
        let invalid = |what| move |cause| IdentityError::Certificate { what, cause };
        let bad_chain = invalid("the certificate");
        let bad_key = invalid("the key");
        let chain: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(unindent(chain).as_bytes()).collect();
        let chain = chain.map_err(|error| bad_chain(describe_pem_error(&error)))?;
        let leaf = chain.first().cloned();
        let leaf = leaf.ok_or_else(|| bad_chain("there is no BEGIN CERTIFICATE block".into()))?;
        let (_, leaf) = X509Certificate::from_der(&leaf).map_err(|e| bad_chain(e.to_string()))?;
        let key = PrivateKeyDer::from_pem_slice(unindent(key).as_bytes())
            .map_err(|_| bad_key("there is no complete, unencrypted PRIVATE KEY block".into()))?;
        let key = tls::any_key(&key).map_err(|_| bad_key(explain_key(&leaf)))?;
        let matches = |chain: &[CertificateDer<'static>]| {
            CertifiedKey::new(chain.to_vec(), Arc::clone(&key)).keys_match()
        };
        matches(&chain).map_err(|error| match error {
            _ if leaf.version() != X509Version::V3 => {
                bad_chain("it has X.509 version 1: reissue it with a subjectAltName".into())
            }
            _ if (1..chain.len()).any(|at| matches(&chain[at..]).is_ok()) => {
                bad_chain("the key belongs to a later certificate: put that one first".into())
            }
            rustls::Error::InconsistentKeys(_) => {
                IdentityError::KeyMismatch { what: "the first certificate" }
            }
            other => bad_chain(other.to_string()),
        })?;
        let names = leaf.subject_alternative_name().map_err(|e| bad_chain(e.to_string()))?;
        let names = names.iter().flat_map(|extension| &extension.value.general_names);
        let names = names.filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
            _ => None,
        });
        Ok(Self {
            key: Arc::new(CertifiedKey::new(chain, key)),
            defect: defect(&leaf),
            names: names.collect(),
            not_before: timestamp::from_unix(leaf.validity().not_before.timestamp()),
            not_after: timestamp::from_unix(leaf.validity().not_after.timestamp()),
        })
    }

    fn is_usable(&self, now: SystemTime) -> bool {
        self.defect.is_none() && (self.not_before..=self.not_after).contains(&now)
    }
}

/// Why the key for `leaf` cannot be loaded.
fn explain_key(leaf: &X509Certificate<'_>) -> String {
    let found = match leaf.public_key().parsed() {
        Ok(PublicKey::RSA(key)) => format!("RSA with {} bits", key.key_size()),
        Ok(PublicKey::EC(key)) => format!("ECDSA with {} bits", key.key_size()),
        _ => "another type".to_owned(),
    };
    format!(
        "it is malformed or not supported, and its certificate has {found}: use RSA with 2048 to \
         8192 bits, ECDSA on P-256, P-384 or P-521, or Ed25519"
    )
}

fn defect(leaf: &X509Certificate<'_>) -> Option<&'static str> {
    let usage = leaf.extended_key_usage().ok().flatten();
    if usage.is_some_and(|usage| !usage.value.server_auth && !usage.value.any) {
        return Some("is not for servers: reissue it with the extended key usage serverAuth");
    }
    matches!(leaf.subject_alternative_name(), Ok(None))
        .then_some("has no subjectAltName, which clients require: reissue it with one")
}

/// Chooses among certificates by the name that a client asks for.
#[derive(Debug, Default)]
pub struct PublicCertificateSet {
    /// The empty name has the default.
    by_name: ArcSwap<HashMap<String, Vec<Arc<PublicCertificate>>>>,
}

impl PublicCertificateSet {
    /// Replaces the certificates for new handshakes. The first is the default.
    pub fn replace<'a>(&self, certificates: impl IntoIterator<Item = &'a PublicCertificate>) {
        let mut by_name = HashMap::<_, Vec<_>>::new();
        for certificate in certificates.into_iter().cloned().map(Arc::new) {
            let default = by_name.entry(String::new()).or_default();
            // a renewal of the default can take its place
            let is_same = |first: &Arc<PublicCertificate>| first.names == certificate.names;
            if default.first().is_none_or(is_same) {
                default.push(Arc::clone(&certificate));
            }
            for name in &certificate.names {
                by_name.entry(name.clone()).or_default().push(Arc::clone(&certificate));
            }
        }
        self.by_name.store(Arc::new(by_name));
    }

    /// Whether a certificate is valid for `host`, which is in lower case.
    pub fn covers(&self, host: &str) -> bool {
        let by_name = self.by_name.load();
        by_name.contains_key(host)
            || wildcard_for(host).is_some_and(|name| by_name.contains_key(&name))
    }

    /// Builds a configuration for TLS 1.2 and 1.3 that offers HTTP/2 and HTTP/1. With
    /// `clients`, it asks for their certificates.
    ///
    /// # Errors
    /// [`IdentityError::Tls`] if rustls refuses it.
    pub fn server_config(
        self: Arc<Self>,
        clients: Option<Arc<ClientAuthorities>>,
    ) -> Result<Arc<ServerConfig>, IdentityError> {
        let verifier: Arc<dyn ClientCertVerifier> = match clients {
            Some(clients) => clients,
            None => Arc::new(NoClientAuth),
        };
        let mut config = ServerConfig::builder_with_provider(tls::external_provider())
            .with_protocol_versions(tls::EXTERNAL_VERSIONS)
            .map_err(IdentityError::Tls)?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(self);
        config.alpn_protocols = ["h2", "http/1.1", "http/1.0"].map(Vec::from).into();
        config.ticketer = Ticketer::new().map_err(IdentityError::Tls)?;
        Ok(Arc::new(config))
    }
}

fn wildcard_for(host: &str) -> Option<String> {
    host.split_once('.').map(|(_, parent)| format!("*.{parent}"))
}

impl ResolvesServerCert for PublicCertificateSet {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let by_name = self.by_name.load();
        let name = hello.server_name().unwrap_or_default();
        let wildcard = wildcard_for(name);
        let now = SystemTime::now();
        let best = |names: &[&str]| {
            let candidates = names.iter().filter_map(|name| by_name.get(*name)).flatten();
            candidates
                .filter(|one| one.key.key.choose_scheme(hello.signature_schemes()).is_some())
                .min_by_key(|one| !one.is_usable(now))
        };
        let chosen = best(&[name, wildcard.as_deref().unwrap_or(name)]).or_else(|| best(&[""]))?;
        Some(Arc::clone(&chosen.key))
    }
}
