//! Loads an ingress's certificates, and reloads them when their files change.

use crate::config::CertificateSpec;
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
}

struct LoadedCertificate {
    spec: CertificateSpec,
    certificate: PublicCertificate,
    hashes: [[u8; 32]; 2],
    /// How many reloads in a row have failed.
    failures: u32,
}

/// The configured certificates.
#[derive(Default)]
pub(crate) struct CertificateFiles {
    loaded: Vec<LoadedCertificate>,
    pub(crate) set: Arc<PublicCertificateSet>,
    /// The exact host names that they should cover.
    pub(crate) hosts: Vec<String>,
}

impl CertificateFiles {
    /// An expired certificate is loaded, so that it does not stop the other hosts. Blocks.
    pub(crate) fn load(specs: &[CertificateSpec]) -> Result<Self, CertificateFileError> {
        let loaded = specs.iter().filter_map(|spec| read(spec, None).transpose());
        let files = Self { loaded: loaded.collect::<Result<_, _>>()?, ..Self::default() };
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
            problems.extend(expiry_problem(&loaded.certificate, &loaded.spec.chain.display(), now));
        }
        if has_changed {
            self.publish();
        }
        let uncovered = self.hosts.iter().filter(|host| !self.set.covers(host));
        problems
            .extend(uncovered.map(|host| format!("no certificate is valid for the host {host}")));
        problems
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

/// Describes the expiry of the `certificate` from `source`, if it is near.
pub(super) fn expiry_problem(
    certificate: &PublicCertificate,
    source: &dyn std::fmt::Display,
    now: SystemTime,
) -> Option<String> {
    let PublicCertificate { not_before, not_after, .. } = *certificate;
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
