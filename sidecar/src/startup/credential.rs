//! Loads the credential with which the sidecar joins its cluster.

use super::error::SidecarError;
use crate::config::SidecarConfig;
use causeway_control::{JoinCredential, PlatformCredential};
use causeway_runtime::files::read_limited;
use causeway_wire::join_token::JoinToken;
use std::io::ErrorKind;

/// The credential to join with.
pub(super) fn credential(config: &SidecarConfig) -> Result<Option<JoinCredential>, SidecarError> {
    if let (Some(platform), Some(pin)) = (&config.join_with, &config.pin) {
        let source = platform.source(config.metadata_service);
        return Ok(Some(JoinCredential::Platform(PlatformCredential { pin: pin.clone(), source })));
    }
    Ok(join_token(config)?.map(JoinCredential::Token))
}

/// Loads the join token. With a state directory, a missing token file is not an error: it may have
/// been deleted after use.
pub(super) fn join_token(config: &SidecarConfig) -> Result<Option<JoinToken>, SidecarError> {
    const MAX_FILE: u64 = 64 << 10;
    if let Some(token) = &config.token {
        return Ok(Some(token.expose().parse()?));
    }
    let Some(path) = &config.token_file else { return Ok(None) };
    let bytes = match read_limited(path, MAX_FILE) {
        Err(error) if error.source.kind() == ErrorKind::NotFound && config.state_dir.is_some() => {
            return Ok(None);
        }
        read => read?,
    };
    let text = String::from_utf8(bytes)
        .map_err(|source| SidecarError::TokenEncoding { path: path.clone(), source })?;
    Ok(Some(
        text.trim()
            .parse()
            .map_err(|source| SidecarError::TokenFile { path: path.clone(), source })?,
    ))
}
