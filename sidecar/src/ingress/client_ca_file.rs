//! The file with the CAs of an ingress's clients.

use crate::config::IngressSettings;
use causeway_identity::{ClientAuthorities, fingerprint};
use causeway_runtime::files::read_limited;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Leaves room for revocation lists.
const MAX_FILE_BYTES: u64 = 4 << 20;

pub(super) struct ClientCaFile {
    path: PathBuf,
    is_optional: bool,
    hash: [u8; 32],
    pub(super) authorities: Arc<ClientAuthorities>,
}

impl ClientCaFile {
    /// `None` if the ingress does not ask for certificates. Blocks.
    pub(super) fn load(settings: &IngressSettings) -> Result<Option<Self>, String> {
        let Some(path) = &settings.client_ca else { return Ok(None) };
        Self::parse(path, &read(path)?, settings.client_certificate_optional).map(Some)
    }

    /// Returns whether it has changed. Blocks.
    pub(super) fn reload(&mut self) -> Result<bool, String> {
        let bytes = read(&self.path)?;
        if fingerprint(&bytes) == self.hash {
            return Ok(false);
        }
        *self = Self::parse(&self.path, &bytes, self.is_optional)?;
        tracing::info!(file = %self.path.display(), "client CAs reloaded");
        Ok(true)
    }

    fn parse(path: &Path, bytes: &[u8], is_optional: bool) -> Result<Self, String> {
        let authorities = ClientAuthorities::from_pem(&String::from_utf8_lossy(bytes), is_optional)
            .map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(Self {
            path: path.to_owned(),
            is_optional,
            hash: fingerprint(bytes),
            authorities: Arc::new(authorities),
        })
    }
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    read_limited(path, MAX_FILE_BYTES).map_err(|error| error.to_string())
}
