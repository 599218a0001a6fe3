//! Loads an ingress's certificates, and reloads them when their files change.

use super::client_ca_file::ClientCaFile;
use super::tls::{ListenerTls, SharedTls};
use crate::config::{CertificateSpec, IngressProtocol, IngressSettings};
use arc_swap::ArcSwap;
use causeway_identity::{
    IdentityError, MAX_CLOCK_SKEW, PublicCertificate, PublicCertificateSet, fingerprint,
};
use causeway_runtime::DiskError;
use causeway_runtime::clock::unix_secs;
use causeway_runtime::files::read_limited;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

const MAX_FILE_BYTES: u64 = 256 << 10;
/// An expiry is reported this long before, or with a sixth of the lifetime left if that is less.
const EXPIRY_WARNING: Duration = Duration::from_secs(14 * 24 * 3600);

/// Why a certificate's files cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CertificateFileError {
    /// A file cannot be read.
    #[error(transparent)]
    Read(#[from] DiskError),
    /// Its contents are invalid.
    #[error("{0}: {1}")]
    Invalid(CertificateSpec, Box<IdentityError>),
    /// Clients would refuse this replacement.
    #[error("{0}: the certificate has expired or is not valid yet")]
    NotCurrent(CertificateSpec),
    /// The file with the CAs of clients is unusable.
    #[error("client-ca: {0}")]
    ClientCa(String),
    /// rustls refuses the result.
    #[error(transparent)]
    Tls(#[from] IdentityError),
}

struct LoadedCertificate {
    spec: CertificateSpec,
    certificate: PublicCertificate,
    hashes: [[u8; 32]; 2],
    /// How many reloads in a row have failed.
    failures: u32,
}

/// The configured certificates.
pub(crate) struct CertificateFiles {
    loaded: Vec<LoadedCertificate>,
    set: Arc<PublicCertificateSet>,
    client_ca: Option<ClientCaFile>,
    pub(crate) tls: SharedTls,
    /// The exact host names that they should cover.
    hosts: Vec<String>,
}

impl CertificateFiles {
    /// An expired certificate is loaded, so that it does not stop the other hosts. Blocks.
    pub(crate) fn load(settings: &IngressSettings) -> Result<Self, CertificateFileError> {
        let loaded = settings.certificate.iter().filter_map(|spec| read(spec, None).transpose());
        let loaded = loaded.collect::<Result<_, _>>()?;
        let client_ca = ClientCaFile::load(settings).map_err(CertificateFileError::ClientCa)?;
        let set = Arc::<PublicCertificateSet>::default();
        let clients = client_ca.as_ref().map(|file| Arc::clone(&file.authorities));
        let tls = Arc::new(ArcSwap::from_pointee(ListenerTls::new(Arc::clone(&set), clients)?));
        let secure = settings.entries().filter(|(protocol, _)| *protocol == IngressProtocol::Https);
        let hosts = secure.filter_map(|(_, spec)| Some(spec.host.as_ref()?.to_string()));
        let hosts = hosts.filter(|host| !host.starts_with('*')).collect();
        let files = Self { loaded, set, client_ca, tls, hosts };
        files.publish();
        Ok(files)
    }

    /// Takes over valid replacements, and describes what needs attention. Blocks.
    pub(crate) fn reload(&mut self) -> Vec<String> {
        let mut problems = Vec::new();
        let mut has_changed = false;
        let now = SystemTime::now();
        for loaded in &mut self.loaded {
            match loaded.reload(now) {
                Ok(is_new) => (has_changed, loaded.failures) = (has_changed || is_new, 0),
                Err(error) => {
                    loaded.failures = loaded.failures.saturating_add(1);
                    // The key and the chain may be written one after the other.
                    if loaded.failures == 2 {
                        tracing::warn!(%error, "cannot reload a certificate; keeping the old one");
                    }
                    problems
                        .extend((loaded.failures >= 2).then(|| format!("not reloaded: {error}")));
                }
            }
            problems.extend(certificate_problem(
                &loaded.certificate,
                &loaded.spec.chain.display(),
                now,
            ));
        }
        if has_changed {
            self.publish();
        }
        problems.extend(self.reload_client_ca().err().map(|why| format!("not reloaded: {why}")));
        let uncovered = self.hosts.iter().filter(|host| !self.set.covers(host));
        problems
            .extend(uncovered.map(|host| format!("no certificate is valid for the host {host}")));
        problems
    }

    fn reload_client_ca(&mut self) -> Result<(), CertificateFileError> {
        let Some(file) = &mut self.client_ca else { return Ok(()) };
        if file.reload().map_err(CertificateFileError::ClientCa)? {
            let clients = Some(Arc::clone(&file.authorities));
            self.tls.store(Arc::new(ListenerTls::new(Arc::clone(&self.set), clients)?));
        }
        Ok(())
    }

    fn publish(&self) {
        self.set.replace(self.loaded.iter().map(|loaded| &loaded.certificate));
    }
}

impl LoadedCertificate {
    /// Returns whether it has changed.
    fn reload(&mut self, now: SystemTime) -> Result<bool, CertificateFileError> {
        let Some(new) = read(&self.spec, Some(self.hashes))? else { return Ok(false) };
        let PublicCertificate { not_before, not_after, .. } = new.certificate;
        if now + MAX_CLOCK_SKEW < not_before || not_after <= now {
            return Err(CertificateFileError::NotCurrent(new.spec));
        }
        let expires_at = unix_secs(not_after);
        tracing::info!(files = %new.spec, expires_at, "certificate reloaded");
        *self = new;
        Ok(true)
    }
}

/// Says why clients refuse the `certificate` from `source`, or soon will.
pub(super) fn certificate_problem(
    certificate: &PublicCertificate,
    source: &dyn std::fmt::Display,
    now: SystemTime,
) -> Option<String> {
    let PublicCertificate { not_before, not_after, .. } = *certificate;
    if let Some(defect) = certificate.defect {
        return Some(format!("the certificate from {source} {defect}"));
    }
    if now + MAX_CLOCK_SKEW < not_before {
        return Some(format!("the certificate from {source} is not valid yet: check the clock"));
    }
    let Ok(left) = not_after.duration_since(now) else {
        return Some(format!("the certificate from {source} has expired"));
    };
    (left < EXPIRY_WARNING.min(not_after.duration_since(not_before).unwrap_or_default() / 6))
        .then(|| format!("the certificate from {source} expires in {} h", left.as_secs() / 3600))
}

/// `None` if the files have the `known` hashes.
fn read(
    spec: &CertificateSpec,
    known: Option<[[u8; 32]; 2]>,
) -> Result<Option<LoadedCertificate>, CertificateFileError> {
    let files =
        [read_limited(&spec.chain, MAX_FILE_BYTES)?, read_limited(&spec.key, MAX_FILE_BYTES)?];
    let hashes = files.each_ref().map(|bytes| fingerprint(bytes));
    if known == Some(hashes) {
        return Ok(None);
    }
    let [chain, key] = files.each_ref().map(|bytes| String::from_utf8_lossy(bytes));
    let certificate = PublicCertificate::from_pem(&chain, &key)
        .map_err(|error| CertificateFileError::Invalid(spec.clone(), Box::new(error)))?;
    Ok(Some(LoadedCertificate { spec: spec.clone(), certificate, hashes, failures: 0 }))
}
