//! CLI contexts: one private file per cluster with what the CLI needs to reach its admin API.
//!
//! A gateway writes one on first start. This module defines the file's format, location and name.
//! The CLI decides which context a command uses.

use causeway_runtime::files::{create_private_dir, read_limited, write_private};
use causeway_runtime::{ConfigError, ConfigErrors, ConfigReader, DiskError};
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Maximum size of a context file.
const MAX_FILE_BYTES: u64 = 64 * 1024;
/// Maximum length of a context name, in characters.
const MAX_NAME_LEN: usize = 63;
/// Maximum number of fallback gateways in a context.
pub const MAX_FALLBACK_ADDRS: usize = 15;
/// File extension of contexts.
const EXTENSION: &str = "toml";

/// How to reach and verify an admin API. `Debug` omits the credential.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContextFile {
    /// The admin API: `https://HOST:PORT`.
    pub admin: String,
    /// The operator's bearer credential.
    pub credential: String,
    /// Root certificates that the API's certificate must chain to, as PEM.
    pub ca: String,
    /// Admin APIs of other gateways to try if the first does not respond, each `https://HOST:PORT`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also: Vec<String>,
}

impl fmt::Debug for ContextFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ContextFile").field("admin", &self.admin).finish_non_exhaustive()
    }
}

/// Why a context could not be read, written or located.
#[derive(Debug, thiserror::Error)]
pub enum ContextError {
    /// No directory for contexts is configured.
    #[error(
        "no directory for CLI contexts: none of CAUSEWAY_CONTEXT_DIR, XDG_CONFIG_HOME and HOME is \
         set; set CAUSEWAY_CONTEXT_DIR"
    )]
    NoDirectory,
    /// The name is not a safe file name.
    #[error(
        "invalid context name {0:?}: use 1 to 63 letters, digits, '.', '-' and '_', starting with \
         a letter or digit"
    )]
    Name(String),
    /// A file operation failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The file is not a context.
    #[error("not a CLI context: {0}")]
    Content(#[from] ConfigErrors),
    /// TOML serialization failed.
    #[error("cannot serialize the context as TOML: {0}")]
    Encode(#[from] toml::ser::Error),
}

impl ContextError {
    /// Stable reason code for logs and responses.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::NoDirectory => "context_folder",
            Self::Name(_) => "context_name",
            Self::Disk(error) => error.reason(),
            Self::Content(_) => "context_content",
            Self::Encode(_) => "context_encode",
        }
    }

    /// Whether the file does not exist.
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Disk(error) if error.source.kind() == ErrorKind::NotFound)
    }
}

impl ContextFile {
    /// Parses a context. `path` is only used in error messages, which never include the credential.
    ///
    /// # Errors
    /// Reports all problems in the file at once.
    pub fn parse(path: &Path, text: &str) -> Result<Self, ContextError> {
        let file = ConfigReader::parse(path, text)?;
        let admin = file.required::<String>("admin");
        if admin.as_deref().is_some_and(|admin| !admin.starts_with("https://")) {
            file.reject("admin", "expected https://HOST:PORT");
        }
        let credential = file.secret::<String>("credential");
        if credential.as_ref().is_none_or(|credential| credential.expose().trim().is_empty()) {
            file.reject("credential", "required, but missing or empty");
        }
        let ca = file.required::<String>("ca");
        let also = file.list::<String>("also");
        if also.len() > MAX_FALLBACK_ADDRS
            || also.iter().any(|admin| !admin.starts_with("https://"))
        {
            file.reject(
                "also",
                format!(
                    "expected a list of up to {MAX_FALLBACK_ADDRS} addresses, each \
                     https://HOST:PORT"
                ),
            );
        }
        let also: Vec<String> =
            also.iter().map(|admin| admin.trim_end_matches('/').to_owned()).collect();
        let parts = admin.zip(credential).zip(ca);
        let context = parts.map(|((admin, credential), ca)| {
            let credential = credential.into_exposed().trim().to_owned();
            Self { admin: admin.trim_end_matches('/').to_owned(), credential, ca, also }
        });
        Ok(file.build(context)?)
    }

    /// Reads the context file at `path`.
    ///
    /// # Errors
    /// The file cannot be read or is not a valid context.
    pub fn read(path: &Path) -> Result<Self, ContextError> {
        let bytes = read_limited(path, MAX_FILE_BYTES)?;
        match String::from_utf8(bytes) {
            Ok(text) => Self::parse(path, &text),
            Err(error) => {
                let problem = format!("not UTF-8: {error}");
                let error = ConfigError { key: String::new(), value: None, problem, line: None };
                Err(ConfigErrors { path: path.to_owned(), errors: vec![error] }.into())
            }
        }
    }

    /// Serializes the context.
    ///
    /// # Errors
    /// TOML serialization failed.
    pub fn to_toml(&self) -> Result<String, ContextError> {
        Ok(format!(
            "# How to reach and trust a cluster. Keep it secret.\n{}",
            toml::to_string_pretty(self)?
        ))
    }

    /// Writes the context to `path` atomically with mode 0600, creating its directory with
    /// mode 0700.
    ///
    /// # Errors
    /// A file operation failed. An existing file is left unchanged.
    pub fn write(&self, path: &Path) -> Result<(), ContextError> {
        let text = self.to_toml()?;
        if let Some(dir) = path.parent().filter(|dir| !dir.as_os_str().is_empty()) {
            create_private_dir(dir)?;
        }
        Ok(write_private(path, text.as_bytes())?)
    }
}

/// The context directory: `CAUSEWAY_CONTEXT_DIR`, or `causeway/contexts` under `XDG_CONFIG_HOME` or
/// `~/.config`. `variable` looks up an environment variable. Empty values count as unset.
///
/// # Errors
/// [`ContextError::NoDirectory`] if none is set.
pub fn context_dir(variable: impl Fn(&str) -> Option<OsString>) -> Result<PathBuf, ContextError> {
    let path_in = |name| variable(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    if let Some(own) = path_in("CAUSEWAY_CONTEXT_DIR") {
        return Ok(own);
    }
    let config =
        path_in("XDG_CONFIG_HOME").or_else(|| path_in("HOME").map(|home| home.join(".config")));
    config.map(|config| config.join("causeway/contexts")).ok_or(ContextError::NoDirectory)
}

/// Path of the context `name` in `dir`.
///
/// # Errors
/// [`ContextError::Name`] if the name is not a safe file name.
pub fn context_path(dir: &Path, name: &str) -> Result<PathBuf, ContextError> {
    let inner = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    let valid = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.len() <= MAX_NAME_LEN
        && name.chars().all(inner);
    if !valid {
        return Err(ContextError::Name(name.chars().take(MAX_NAME_LEN).collect()));
    }
    Ok(dir.join(format!("{name}.{EXTENSION}")))
}

/// Sorted names of the contexts in `dir`. Empty if the directory does not exist.
///
/// # Errors
/// The directory cannot be read.
pub fn context_names(dir: &Path) -> Result<Vec<String>, ContextError> {
    let failed = |source| DiskError::new("read directory", dir, source);
    let entries = match std::fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(failed(error).into()),
    };
    let mut names = Vec::new();
    for entry in entries {
        let path = entry.map_err(failed)?.path();
        let named = path.extension().is_some_and(|extension| extension == EXTENSION);
        if !named {
            continue;
        }
        let name = path.file_stem().and_then(|stem| stem.to_str());
        // Skips editor backups and temporary files.
        names.extend(name.filter(|name| context_path(dir, name).is_ok()).map(str::to_owned));
    }
    names.sort_unstable();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn context() -> ContextFile {
        ContextFile {
            admin: "https://127.0.0.1:7444".into(),
            credential: "s3cret".into(),
            ca: "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n".into(),
            also: vec!["https://127.0.0.2:7444".into()],
        }
    }

    #[test]
    fn a_context_is_read_back_and_is_private() {
        let dir = tempfile::tempdir().unwrap();
        let path = context_path(&dir.path().join("contexts"), "iad").unwrap();
        context().write(&path).unwrap();
        assert_eq!(ContextFile::read(&path).unwrap(), context());
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&path), mode(path.parent().unwrap())), (0o600, 0o700));
        assert_eq!(context_names(path.parent().unwrap()).unwrap(), ["iad"]);
        assert!(!format!("{:?}", context()).contains("s3cret"));
    }

    #[test]
    fn all_errors_are_reported_without_the_credential() {
        let text = "admin = \"http://h:1\"\ncredentail = \"s3cret\"\nalso = [\"http://h:2\"]";
        let error = ContextFile::parse(Path::new("iad.toml"), text).unwrap_err().to_string();
        for part in [
            "admin = ",
            "expected https://HOST:PORT",
            "also",
            "credentail",
            "credential: required",
            "ca: required",
        ] {
            assert!(error.contains(part), "{part} is not in {error}");
        }
        assert!(!error.contains("s3cret"), "{error}");
    }

    #[test]
    fn the_first_variable_that_is_set_wins() {
        let dir = |set: &[(&str, &str)]| {
            let set: Vec<(String, OsString)> =
                set.iter().map(|(k, v)| ((*k).into(), v.into())).collect();
            context_dir(move |name| set.iter().find(|(k, _)| k == name).map(|(_, v)| v.clone()))
        };
        let own = [("CAUSEWAY_CONTEXT_DIR", "/c"), ("XDG_CONFIG_HOME", "/x"), ("HOME", "/h")];
        assert_eq!(dir(&own).unwrap(), Path::new("/c"));
        assert_eq!(dir(&own[1..]).unwrap(), Path::new("/x/causeway/contexts"));
        assert_eq!(dir(&own[2..]).unwrap(), Path::new("/h/.config/causeway/contexts"));
        assert_eq!(
            dir(&[("XDG_CONFIG_HOME", ""), ("HOME", "/h")]).unwrap(),
            Path::new("/h/.config/causeway/contexts")
        );
        assert_eq!(dir(&[]).unwrap_err().reason(), "context_folder");
    }

    #[test]
    fn a_name_cannot_escape_the_directory() {
        for bad in ["", ".", "../x", "a/b", ".hidden", "-x", "a b", &"x".repeat(64)] {
            assert_eq!(
                context_path(Path::new("/c"), bad).unwrap_err().reason(),
                "context_name",
                "{bad}"
            );
        }
        assert_eq!(
            context_path(Path::new("/c"), "iad-1.prod").unwrap(),
            Path::new("/c/iad-1.prod.toml")
        );
    }

    #[test]
    fn other_files_are_not_listed_as_contexts() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["phx.toml", "iad.toml", ".causeway-x.tmp", ".x.toml", "notes.txt"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        assert_eq!(context_names(dir.path()).unwrap(), ["iad", "phx"]);
        assert!(context_names(&dir.path().join("none")).unwrap().is_empty());
        assert!(ContextFile::read(&dir.path().join("none.toml")).unwrap_err().is_missing());
    }
}
