//! Records what removal must restore, in one small file in /run per network namespace. Rules and
//! routes are not recorded, because they can be identified directly.

use crate::error::CaptureError;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Cleared at boot, like most of the recorded changes. A modified `resolv.conf` persists, but has
/// its own marker.
const RECORD_DIR: &str = "/run/causeway-capture";
const PORT_START: &str = "unprivileged-port-start ";
const RESOLV_CONF: &str = "resolv-conf ";

/// The record of one network namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct InstallRecord {
    file: PathBuf,
    port_start: Option<String>,
    resolv_confs: Vec<PathBuf>,
}

impl InstallRecord {
    /// Loads the record of the calling thread's namespace; empty if there is none.
    ///
    /// # Errors
    /// It cannot be read.
    pub(super) fn load() -> Result<Self, CaptureError> {
        let namespace = Path::new("/proc/thread-self/ns/net");
        let number = fs::metadata(namespace).map_err(file_error("read", namespace))?.ino();
        Self::open(Path::new(RECORD_DIR).join(number.to_string()))
    }

    /// The record in `file`, empty if there is none.
    pub(super) fn open(file: PathBuf) -> Result<Self, CaptureError> {
        let text = match fs::read_to_string(&file) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            Err(error) => return Err(file_error("read", &file)(error)),
        };
        let value = |line: &str, key| line.strip_prefix(key).map(str::to_owned);
        Ok(Self {
            port_start: text.lines().find_map(|line| value(line, PORT_START)),
            resolv_confs: text
                .lines()
                .filter_map(|line| value(line, RESOLV_CONF))
                .map(PathBuf::from)
                .collect(),
            file,
        })
    }

    /// The original value of `ip_unprivileged_port_start`.
    pub(super) fn port_start(&self) -> Option<&str> {
        self.port_start.as_deref()
    }

    /// The files that point at the sidecar.
    pub(super) fn resolv_confs(&self) -> impl Iterator<Item = &Path> {
        self.resolv_confs.iter().map(PathBuf::as_path)
    }

    /// Whether another namespace has recorded `path`.
    ///
    /// # Errors
    /// The other records cannot be read.
    pub(super) fn is_in_other_namespace(&self, path: &Path) -> Result<bool, CaptureError> {
        let Some(directory) = self.file.parent() else { return Ok(false) };
        let entries = match fs::read_dir(directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            entries => entries.map_err(file_error("read", directory))?,
        };
        for entry in entries {
            let file = entry.map_err(file_error("read", directory))?.path();
            if file != self.file && Self::open(file)?.resolv_confs().any(|kept| kept == path) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Records the first unprivileged port before it is changed.
    pub(super) fn record_port_start(&mut self, value: &str) -> Result<(), CaptureError> {
        self.port_start = Some(value.to_owned());
        self.save()
    }

    /// Records that `path` is about to be changed.
    pub(super) fn record_resolv_conf(&mut self, path: &Path) -> Result<(), CaptureError> {
        if !self.resolv_confs.iter().any(|kept| kept == path) {
            self.resolv_confs.push(path.to_owned());
            self.save()?;
        }
        Ok(())
    }

    /// Forgets the first unprivileged port after it was restored.
    pub(super) fn forget_port_start(&mut self) -> Result<(), CaptureError> {
        self.port_start = None;
        self.save()
    }

    /// Forgets `path` after it was restored.
    pub(super) fn forget_resolv_conf(&mut self, path: &Path) -> Result<(), CaptureError> {
        self.resolv_confs.retain(|kept| kept != path);
        self.save()
    }

    /// Writes the record, or deletes the file if the record is empty.
    fn save(&self) -> Result<(), CaptureError> {
        if self.port_start.is_none() && self.resolv_confs.is_empty() {
            return match fs::remove_file(&self.file) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    Err(file_error("remove", &self.file)(error))
                }
                _ => Ok(()),
            };
        }
        let mut text = String::new();
        if let Some(value) = &self.port_start {
            text.push_str(&format!("{PORT_START}{value}\n"));
        }
        for path in &self.resolv_confs {
            text.push_str(&format!("{RESOLV_CONF}{}\n", path.display()));
        }
        let written = self.file.parent().map_or(Ok(()), fs::create_dir_all);
        written.and_then(|()| fs::write(&self.file, text)).map_err(file_error("write", &self.file))
    }
}

/// Maps an I/O error on `path` to a [`CaptureError`].
pub(super) fn file_error(what: &'static str, path: &Path) -> impl Fn(io::Error) -> CaptureError {
    move |source| CaptureError::File { what, path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_round_trips() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("deep").join("4026531840");
        let mut record = InstallRecord::open(file.clone()).unwrap();
        assert_eq!(record.port_start(), None);
        record.record_port_start("1024").unwrap();
        record.record_resolv_conf(Path::new("/etc/resolv.conf")).unwrap();
        record.record_resolv_conf(Path::new("/etc/resolv.conf")).unwrap();
        let mut again = InstallRecord::open(file.clone()).unwrap();
        assert_eq!(again, record);
        assert_eq!(again.port_start(), Some("1024"));
        assert_eq!(again.resolv_confs().collect::<Vec<_>>(), [Path::new("/etc/resolv.conf")]);
        again.forget_port_start().unwrap();
        assert_eq!(InstallRecord::open(file.clone()).unwrap(), again);
        for _ in 0..2 {
            again.forget_resolv_conf(Path::new("/etc/resolv.conf")).unwrap();
            assert!(!file.exists());
        }
    }

    #[test]
    fn a_file_belongs_to_the_namespace_that_recorded_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = Path::new("/etc/resolv.conf");
        let records = dir.path().join("records");
        let [mut one, other] =
            ["1", "2"].map(|name| InstallRecord::open(records.join(name)).unwrap());
        assert!(!other.is_in_other_namespace(path).unwrap());
        one.record_resolv_conf(path).unwrap();
        assert!(
            other.is_in_other_namespace(path).unwrap() && !one.is_in_other_namespace(path).unwrap()
        );
        assert!(!other.is_in_other_namespace(Path::new("/etc/other.conf")).unwrap());
    }
}
