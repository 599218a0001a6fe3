//! Reads an intermediate CA from files that another program renews.

use crate::config::CaSettings;
use causeway_identity::{CaSummary, ClusterCa, IdentityError, OperatorCa, fingerprint};
use causeway_model::TrustDomain;
use causeway_runtime::DiskError;
use causeway_runtime::files::read_limited;
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

const MAX_FILE_BYTES: u64 = 64 << 10;

/// Why the files cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CaFileError {
    /// A file cannot be read.
    #[error(transparent)]
    Read(#[from] DiskError),
    /// A file is not text.
    #[error("{0} is not PEM text: convert it from DER, PKCS#12 or UTF-16")]
    Binary(PathBuf),
    /// The certificates or the key are invalid.
    #[error("{files}: {cause}")]
    Invalid {
        /// Their paths.
        files: String,
        /// What is wrong.
        cause: IdentityError,
    },
    /// The CA could sign for other clusters under the same root.
    #[error(
        "{file}: the certificate is not a CA for a trust domain: reissue it as a CA with the URI \
         name spiffe://{expected}"
    )]
    Unnamed {
        /// The certificate's file.
        file: PathBuf,
        /// The cluster's trust domain, or a placeholder.
        expected: String,
    },
}

/// The configured files, and what they last contained.
pub struct CaFiles {
    certificate: PathBuf,
    key: PathBuf,
    root: PathBuf,
    /// The last valid CA, and the hashes of its files.
    loaded: Mutex<Option<([[u8; 32]; 3], ClusterCa)>>,
    problem: Mutex<Option<String>>,
}

impl CaFiles {
    pub(super) fn new(settings: &CaSettings) -> Option<Self> {
        let certificate = settings.certificate_file.clone()?;
        let [key, root] = [&settings.key_file, &settings.root_file]
            .map(|file| file.as_ref().unwrap_or(&certificate).clone());
        Some(Self { certificate, key, root, loaded: Mutex::default(), problem: Mutex::default() })
    }

    /// The file of the certificate.
    pub fn path(&self) -> &Path {
        &self.certificate
    }

    /// Why the files' current contents are not used.
    pub fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }

    /// Returns the previous problem.
    pub(crate) fn set_problem(&self, problem: Option<String>) -> Option<String> {
        std::mem::replace(&mut self.problem.lock(), problem)
    }

    /// The last CA that was valid when it was read.
    pub(crate) fn last_valid(&self) -> Option<ClusterCa> {
        self.loaded.lock().as_ref().map(|(_, ca)| ca.clone())
    }

    /// Reads the CA, which must name the `expected` trust domain if there is one. Blocks.
    pub(crate) fn load(&self, expected: Option<&TrustDomain>) -> Result<ClusterCa, CaFileError> {
        let read = |path: &PathBuf| {
            let bytes = read_limited(path, MAX_FILE_BYTES)?;
            String::from_utf8(bytes).map_err(|_| CaFileError::Binary(path.clone()))
        };
        let texts = [read(&self.certificate)?, read(&self.root)?, read(&self.key)?];
        let hashes = texts.each_ref().map(|text| fingerprint(text.as_bytes()));
        let now = SystemTime::now();
        let known = self.loaded.lock().clone();
        if let Some((_, ca)) = known.filter(|(of, ca)| *of == hashes && now < ca.expires()) {
            return Ok(ca);
        }
        let invalid = |cause| CaFileError::Invalid { files: self.describe(), cause };
        let own = OperatorCa::from_pem(&texts[..2].join("\n"), &texts[2]).map_err(invalid)?;
        let Some(named) =
            CaSummary::of(&own.chain, &own.root).and_then(|summary| summary.trust_domain)
        else {
            let expected = expected.map_or("TRUST-DOMAIN", TrustDomain::as_str).to_owned();
            return Err(CaFileError::Unnamed { file: self.certificate.clone(), expected });
        };
        let ca = own.for_trust_domain(expected.unwrap_or(&named), now).map_err(invalid)?;
        *self.loaded.lock() = Some((hashes, ca.clone()));
        Ok(ca)
    }

    fn describe(&self) -> String {
        let others = [&self.key, &self.root].into_iter().filter(|path| **path != self.certificate);
        let paths = [&self.certificate].into_iter().chain(others);
        paths.map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ")
    }
}
