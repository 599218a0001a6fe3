//! The release of this process, such as `0.2.0+1a2b3c4`.
//!
//! Binaries set it at startup, so that libraries need not be recompiled for each commit.

use std::sync::OnceLock;

static RELEASE: OnceLock<&str> = OnceLock::new();

/// Sets the release. Only the first call has an effect.
pub fn set(release: &'static str) {
    RELEASE.get_or_init(|| release);
}

/// The version and, if it is known, `+` and the commit.
pub fn current() -> &'static str {
    RELEASE.get().unwrap_or(&env!("CARGO_PKG_VERSION"))
}

/// The labels of `causeway_build_info`.
pub(crate) fn labels() -> [(&'static str, &'static str); 2] {
    let (version, commit) = current().split_once('+').unwrap_or((current(), "unknown"));
    [("version", version), ("commit", commit)]
}
