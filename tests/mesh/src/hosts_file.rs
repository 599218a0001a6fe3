//! Host names that a test can assign and move, in a private `/etc/hosts`. Needs root and `unshare`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

/// The shell script that starts a process. `$0` is the hosts file, and the command follows.
pub(crate) const ENTER: &str = "mount --bind \"$0\" /etc/hosts; exec \"$@\"";

/// The names of one mesh.
#[derive(Debug)]
pub(crate) struct HostsFile {
    file: PathBuf,
    of: Mutex<BTreeMap<String, Ipv4Addr>>,
}

impl HostsFile {
    /// Creates a hosts file without names in `dir`.
    ///
    /// # Errors
    /// The machine cannot create a mount namespace.
    pub(crate) fn new(dir: &Path) -> Result<Self, String> {
        let names = Self { file: dir.join("hosts"), of: Mutex::default() };
        names.write(&BTreeMap::new());
        let tried = Command::new("unshare")
            .args(["-m", "sh", "-ec", ENTER])
            .arg(&names.file)
            .arg("true")
            .output();
        let output = tried.map_err(|error| format!("cannot run unshare: {error}"))?;
        if output.status.success() {
            return Ok(names);
        }
        Err(format!("no mount namespace: {}", String::from_utf8_lossy(&output.stderr).trim()))
    }

    pub(crate) fn file(&self) -> &Path {
        &self.file
    }

    /// Points `name` at `ip`.
    pub(crate) fn set(&self, name: &str, ip: Ipv4Addr) {
        let mut of = self.of.lock().unwrap_or_else(PoisonError::into_inner);
        of.insert(name.to_owned(), ip);
        self.write(&of);
    }

    /// Rewrites the file in place because it is bind-mounted, and in one write because it has
    /// concurrent readers.
    fn write(&self, of: &BTreeMap<String, Ipv4Addr>) {
        let lines = of.iter().map(|(name, ip)| format!("{ip} {name}\n"));
        let text: String =
            std::iter::once("127.0.0.1 localhost\n".to_owned()).chain(lines).collect();
        std::fs::write(&self.file, text).expect("the file of names can be written");
    }
}
