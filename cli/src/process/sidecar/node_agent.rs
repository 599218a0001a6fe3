//! The agent of a Kubernetes node, which installs the capture rules of pods that may not do so themselves.

use crate::failure::CliError;
use crate::output;
use anyhow::Result;
use causeway_model::Vip;
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long it may take, and how soon one that does not answer is asked again.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The file in the sidecar's state directory with what was installed.
const INSTALLED_RULES_FILE: &str = "capture-rules";

/// Where the agent is: Kubernetes writes the address of a node into arguments without the brackets
/// of IPv6.
pub(super) fn parse_address(text: &str) -> Result<SocketAddr, &'static str> {
    let parts = || {
        let (ip, port) = text.rsplit_once(':')?;
        let ip: IpAddr = ip.trim_start_matches('[').trim_end_matches(']').parse().ok()?;
        Some(SocketAddr::new(ip, port.parse().ok()?))
    };
    parts().ok_or("write IP:PORT")
}

/// Has the agent at `addr` install what this command was told to, unless a sidecar with these `flags` has done so before: one that is started
/// again needs no agent, which may be away.
pub(super) fn install(addr: SocketAddr, flags: &[OsString]) -> Result<()> {
    let init_flags: Vec<String> = std::env::args()
        .skip_while(|word| word != "init")
        .skip(1)
        .take_while(|word| word != "--")
        .filter(|flag| !flag.starts_with("--agent"))
        .collect();
    let (record, text) = (state_dir(flags).map(|dir| dir.join(INSTALLED_RULES_FILE)), init_flags.join("\n"));
    if let Some(record) = &record {
        if is_installed(record, &text) {
            output::note("# the capture rules are those of the sidecar before");
            return Ok(());
        }
        // it counts once everything is there; mostly there is none
        let _ = std::fs::remove_file(record);
    }
    request_install(addr, &init_flags)?;
    if let Some(record) = record {
        std::fs::write(record, text)?;
    }
    Ok(())
}

/// Whether `record` says that the rules of `asked` were installed in this network: it may be a new one since, which has no route.
fn is_installed(record: &Path, init_flags: &str) -> bool {
    std::fs::read_to_string(record).is_ok_and(|recorded| recorded == init_flags) && has_route()
}

fn has_route() -> bool {
    let virtual_address = Ipv4Addr::from_bits(Vip::V4_NET.0.to_bits() | 1);
    UdpSocket::bind((virtual_address, 0)).is_ok()
}

/// What `--state-dir` says.
fn state_dir(flags: &[OsString]) -> Option<PathBuf> {
    let mut flags = flags.iter().filter_map(|flag| flag.to_str());
    flags.find_map(|flag| flag.strip_prefix("--state-dir=")).map(PathBuf::from)
}

fn request_install(addr: SocketAddr, flags: &[String]) -> Result<()> {
    let agent = ureq::Agent::config_builder()
        .timeout_global(Some(REQUEST_TIMEOUT))
        .http_status_as_error(false)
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
                let what = "the agent of this node cannot install the capture rules";
                return Err(CliError::new("agent-failed", what).cause(body).into());
            }
            Err(error) => {
                if !std::mem::replace(&mut logged, true) {
                    output::note(&format!("# waiting for the agent of this node at {addr}: {error}"));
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
    fn rules_count_only_where_their_route_is() {
        let dir = tempfile::tempdir().unwrap();
        let record = dir.path().join(INSTALLED_RULES_FILE);
        std::fs::write(&record, "--capture=redirect").unwrap();
        assert_eq!(is_installed(&record, "--capture=redirect"), has_route());
        assert!(!is_installed(&record, "--capture=redirect\n--uid=1"));
        let flags = ["--join-with=kubernetes", "--state-dir=/state"].map(OsString::from);
        assert_eq!(state_dir(&flags), Some("/state".into()));
    }
}
