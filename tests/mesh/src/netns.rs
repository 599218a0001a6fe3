//! Network namespaces connected by veth pairs. Needs root and the `ip` command.

use rustix::fs::{Mode, OFlags, open};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::os::fd::{AsFd, OwnedFd};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

/// Keeps names unique among concurrent tests in one process.
static NEXT: AtomicU32 = AtomicU32::new(0);

/// The namespaces of one test, removed on drop. The creating thread is in one of them at a time,
/// and its new processes and sockets belong to that one.
#[derive(Debug)]
pub struct Hosts {
    home: OwnedFd,
    prefix: String,
    hosts: Vec<(String, OwnedFd)>,
}

impl Hosts {
    /// Creates a namespace with only loopback for each of `names`.
    ///
    /// # Errors
    /// A missing privilege, or no `ip` command.
    pub fn new(names: &[&str]) -> Result<Self, String> {
        if !rustix::process::geteuid().is_root() {
            return Err("network namespaces need root".to_owned());
        }
        let home = file("/proc/thread-self/ns/net")?;
        let prefix = format!("cw{}-{}-", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let mut hosts = Self { home, prefix, hosts: Vec::new() };
        for name in names {
            let full = hosts.name(name);
            ip(&format!("netns add {full}"))?;
            let namespace = file(&format!("/run/netns/{full}"));
            if namespace.is_err() {
                let _ = ip(&format!("netns delete {full}"));
            }
            hosts.hosts.push((full.clone(), namespace?));
            ip(&format!("-n {full} link set lo up"))?;
        }
        Ok(hosts)
    }

    /// The name of namespace `host` in `ip netns`.
    pub fn name(&self, host: &str) -> String {
        format!("{}{host}", self.prefix)
    }

    /// Runs `ip` in namespace `host`. In the arguments, `@NAME` expands to the namespace `NAME`.
    ///
    /// # Errors
    /// The error output of `ip`.
    pub fn ip(&self, host: &str, args: &str) -> Result<(), String> {
        let words: Vec<String> = args
            .split_whitespace()
            .map(|word| {
                word.strip_prefix('@').map_or_else(|| word.to_owned(), |name| self.name(name))
            })
            .collect();
        ip(&format!("-n {} {}", self.name(host), words.join(" ")))
    }

    /// Moves the calling thread into namespace `host`.
    #[track_caller]
    pub fn enter(&self, host: &str) {
        let full = self.name(host);
        let found = self.hosts.iter().find(|(name, _)| *name == full);
        go(&found.unwrap_or_else(|| panic!("there is no host {host}")).1);
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        go(&self.home);
        for (name, _) in &self.hosts {
            // The kernel frees the namespace when its last process exits.
            let _ = ip(&format!("netns delete {name}"));
        }
    }
}

fn go(namespace: &OwnedFd) {
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
        .expect("root can enter a namespace that it made");
}

fn file(path: &str) -> Result<OwnedFd, String> {
    open(path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())
        .map_err(|error| format!("{path}: {error}"))
}

fn ip(args: &str) -> Result<(), String> {
    let run = Command::new("ip").args(args.split_whitespace()).output();
    let output = run.map_err(|error| format!("cannot run ip: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("ip {args}: {}", String::from_utf8_lossy(&output.stderr).trim()))
}
