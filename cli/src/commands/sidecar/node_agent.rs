//! Client for the Kubernetes node agent, which installs capture rules for unprivileged pods.

use crate::error::CliError;
use crate::output;
use anyhow::Result;
use causeway_model::Vip;
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Timeout for one request to the agent.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// File in the state directory that records the installed flags.
const INSTALLED_RULES_FILE: &str = "capture-rules";

/// Parses the agent's address. Kubernetes substitutes IPv6 node addresses without brackets.
pub(super) fn parse_address(text: &str) -> Result<SocketAddr, &'static str> {
    let parts = || {
        let (ip, port) = text.rsplit_once(':')?;
        let ip: IpAddr = ip.trim_start_matches('[').trim_end_matches(']').parse().ok()?;
        Some(SocketAddr::new(ip, port.parse().ok()?))
    };
    parts().ok_or("expected IP:PORT")
}

/// Requests the rules for this command's flags from the agent at `addr`. Skipped if they are
/// already installed, so that a restarted sidecar does not depend on the agent. `flags` are the
/// sidecar's flags.
pub(super) fn install(addr: SocketAddr, flags: &[OsString]) -> Result<()> {
    let init_flags: Vec<String> = std::env::args()
        .skip_while(|word| word != "init")
        .skip(1)
        .take_while(|word| word != "--")
        .filter(|flag| !flag.starts_with("--agent"))
        .collect();
    let (record, text) =
        (state_dir(flags).map(|dir| dir.join(INSTALLED_RULES_FILE)), init_flags.join("\n"));
    if let Some(record) = &record {
        if is_installed(record, &text) {
            output::note("# reusing the capture rules of the previous sidecar");
            return Ok(());
        }
        // The record is only valid after a complete install. Usually there is none to remove.
        let _ = std::fs::remove_file(record);
    }
    request_install(addr, &init_flags)?;
    if let Some(record) = record {
        std::fs::write(record, text)?;
    }
    Ok(())
}

/// Whether `record` matches the flags and the rules are still in place. A recreated network
/// namespace has no route.
fn is_installed(record: &Path, init_flags: &str) -> bool {
    std::fs::read_to_string(record).is_ok_and(|recorded| recorded == init_flags) && has_route()
}

fn has_route() -> bool {
    let virtual_address = Ipv4Addr::from_bits(Vip::V4_NET.0.to_bits() | 1);
    UdpSocket::bind((virtual_address, 0)).is_ok()
}

/// The value of `--state-dir`.
fn state_dir(flags: &[OsString]) -> Option<PathBuf> {
    let mut flags = flags.iter();
    while let Some(flag) = flags.next() {
        match flag.to_str().and_then(|flag| flag.strip_prefix("--state-dir")) {
            Some("") => return flags.next().map(PathBuf::from),
            Some(rest) if rest.starts_with('=') => return Some(rest[1..].into()),
            _ => {}
        }
    }
    None
}

/// The note that is printed while the agent is unreachable. `causeway check` looks for it in logs.
pub(in crate::commands) fn waiting_note(addr: SocketAddr, error: &ureq::Error) -> String {
    format!("# waiting for the agent of this node at {addr}: {error}")
}

fn request_install(addr: SocketAddr, flags: &[String]) -> Result<()> {
    let agent = ureq::Agent::config_builder()
        .timeout_global(Some(REQUEST_TIMEOUT))
        .http_status_as_error(false)
        // The agent identifies the pod by its source address, so ignore HTTP_PROXY.
        .proxy(None)
        .build()
        .new_agent();
    let mut logged = false;
    loop {
        match agent.post(format!("http://{addr}/capture")).send_json(flags) {
            Ok(mut response) => {
                let body = response.body_mut().read_to_string()?;
                if response.status().is_success() {
                    return output::print(body.trim_end());
                }
                let what = "the node agent cannot install the capture rules";
                return Err(CliError::new("agent-failed", what).cause(body).into());
            }
            Err(error) => {
                if !std::mem::replace(&mut logged, true) {
                    output::note(&waiting_note(addr, &error));
                }
                std::thread::sleep(RETRY_INTERVAL);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_may_have_an_ipv6_address() {
        for text in ["fd11:1::1:7449", "[fd11:1::1]:7449"] {
            assert_eq!(parse_address(text).unwrap().to_string(), "[fd11:1::1]:7449");
        }
        assert_eq!(parse_address("10.0.0.1:7449").unwrap().to_string(), "10.0.0.1:7449");
        for text in ["", "10.0.0.1", "node:7449", "fd11:1::1:70000"] {
            assert!(parse_address(text).is_err(), "{text}");
        }
    }

    #[test]
    fn recorded_rules_are_reused_only_if_their_route_exists() {
        let dir = tempfile::tempdir().unwrap();
        let record = dir.path().join(INSTALLED_RULES_FILE);
        std::fs::write(&record, "--capture=redirect").unwrap();
        assert_eq!(is_installed(&record, "--capture=redirect"), has_route());
        assert!(!is_installed(&record, "--capture=redirect\n--uid=1"));
    }

    #[test]
    fn the_state_directory_is_found_in_both_spellings() {
        let find = |line: &str| state_dir(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
        assert_eq!(find("--join-with=kubernetes --state-dir=/state"), Some("/state".into()));
        assert_eq!(find("--state-dir /state --join-with kubernetes"), Some("/state".into()));
        assert_eq!(find("--join-with kubernetes --state-dir"), None);
    }
}
