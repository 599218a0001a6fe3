//! Checks the files named in a configuration without starting. Skips files that a platform mounts,
//! so that a manifest can be checked on another host.

use super::credential::join_token;
use crate::config::SidecarConfig;
use causeway_capture::CaptureMode;
use causeway_control::has_identity;
use causeway_runtime::{ConfigError, ConfigErrors};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// Checks that the files named in `config` are usable.
///
/// # Errors
/// One entry for each unusable file.
pub fn check_files(config: &SidecarConfig) -> Result<(), ConfigErrors> {
    let resolv_conf = (config.capture.capture != CaptureMode::Listen
        && config.capture.dns_upstream.is_empty())
    .then_some(&config.capture.dns_resolv_conf);
    let token = match join_token(config) {
        Err(error) => Some(with_causes(&error)),
        Ok(None) if config.token_file.is_some() => missing_token_problem(config),
        Ok(_) => None,
    };
    let ca_file = config.issuer_ca_file.as_ref();
    let errors = [
        file_error("token-file", config.token_file.as_ref(), token),
        file_error("issuer-ca-file", ca_file, ca_file.and_then(|path| read_problem(path))),
        config.otlp.check_ca_file().err(),
        file_error("dns-resolv-conf", resolv_conf, resolv_conf.and_then(|path| read_problem(path))),
    ];
    let errors: Vec<ConfigError> = errors.into_iter().flatten().collect();
    if errors.is_empty() { Ok(()) } else { Err(ConfigErrors { path: PathBuf::new(), errors }) }
}

/// The message of `error`, followed by those of its causes.
fn with_causes(error: &dyn std::error::Error) -> String {
    error
        .source()
        .map_or_else(|| error.to_string(), |cause| format!("{error}: {}", with_causes(cause)))
}

fn file_error(key: &str, path: Option<&PathBuf>, problem: Option<String>) -> Option<ConfigError> {
    let value = path.map(|path| format!("{:?}", path.display().to_string()));
    problem.map(|problem| ConfigError { key: key.to_owned(), value, problem, line: None })
}

/// The error for a missing token file, unless the state directory has an identity.
fn missing_token_problem(config: &SidecarConfig) -> Option<String> {
    match &config.state_dir {
        Some(dir) if has_identity(dir) => None,
        Some(dir) => Some(format!(
            "the file does not exist, and {} has no identity yet: save a token from `causeway \
             token create` in the file",
            dir.display()
        )),
        None => Some(
            "the file does not exist: save a token from `causeway token create` in it".to_owned(),
        ),
    }
}

fn read_problem(path: &Path) -> Option<String> {
    File::open(path)
        .and_then(|file| file.metadata())
        .and_then(|metadata| is_file(&metadata))
        .err()
        .map(|error| format!("cannot be read: {error}"))
}

fn is_file(metadata: &std::fs::Metadata) -> io::Result<()> {
    if metadata.is_dir() { Err(io::ErrorKind::IsADirectory.into()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_that_are_not_there_are_named() {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("state");
        let gone = dir.path().join("gone");
        let config = |text: String| {
            SidecarConfig::from_toml(Path::new("x"), &text, Default::default()).unwrap()
        };
        let text =
            format!("state-dir = {state:?}\ntoken-file = {gone:?}\nissuer-ca-file = {gone:?}");
        let errors = check_files(&config(text.clone())).unwrap_err();
        let keys: Vec<&str> = errors.errors.iter().map(|mistake| mistake.key.as_str()).collect();
        assert_eq!(keys, ["token-file", "issuer-ca-file"], "{errors}");
        assert!(errors.to_string().contains("causeway token create"), "{errors}");
        // A token may be deleted after use.
        std::fs::create_dir(&state).unwrap();
        std::fs::write(state.join("identity.pem"), "").unwrap();
        std::fs::write(&gone, "no token").unwrap();
        let errors = check_files(&config(text.clone())).unwrap_err();
        assert!(errors.errors.len() == 1 && !errors.to_string().contains("no token"), "{errors}");
        std::fs::remove_file(&gone).unwrap();
        assert!(
            check_files(&config(format!("state-dir = {state:?}\ntoken-file = {gone:?}"))).is_ok()
        );
    }
}
