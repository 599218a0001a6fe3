//! Client for the Kubernetes node agent, which installs capture rules for unprivileged pods.

use crate::error::CliError;
use crate::output;
use anyhow::Result;
use causeway_inject::AGENT_UNREACHABLE;
use causeway_model::VipRange;
use std::ffi::OsString;
use std::fmt::Display;
use std::fs::File;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use ureq::http::StatusCode;

/// Timeout for one request to the agent.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the agent may be unreachable before the pod reports it.
const REPORT_AFTER: Duration = Duration::from_secs(6);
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
pub(super) fn install(addr: SocketAddr, range: VipRange, flags: &[OsString]) -> Result<()> {
    let init_flags: Vec<String> = std::env::args()
        .skip_while(|word| word != "init")
        .skip(1)
        .take_while(|word| word != "--")
        .filter(|flag| !flag.starts_with("--agent"))
        .collect();
    let state_dir = state_dir(flags);
    let record = state_dir.as_ref().map(|dir| dir.join(INSTALLED_RULES_FILE));
    let text = init_flags.join("\n");
    if let Some(record) = &record {
        if is_installed(record, &text, range) {
            output::note("# reusing the capture rules of the previous sidecar");
            return Ok(());
        }
        // The record is only valid after a complete install. Usually there is none to remove.
        let _ = std::fs::remove_file(record);
    }
    request_install(addr, &init_flags, |waited| should_exit(state_dir.as_deref(), waited))?;
    if let Some(record) = record {
        std::fs::write(record, text)?;
    }
    Ok(())
}

/// Whether `record` matches the flags and the rules are still in place. A recreated network
/// namespace has no route.
fn is_installed(record: &Path, init_flags: &str, range: VipRange) -> bool {
    std::fs::read_to_string(record).is_ok_and(|recorded| recorded == init_flags) && has_route(range)
}

fn has_route(range: VipRange) -> bool {
    let virtual_address = Ipv4Addr::from_bits(range.network().to_bits() | 1);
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
pub(in crate::commands) fn waiting_note(addr: SocketAddr, error: &dyn Display) -> String {
    format!("# waiting for the agent of this node at {addr}: {error}")
}

fn request_install(
    addr: SocketAddr,
    flags: &[String],
    should_exit: impl Fn(Duration) -> bool,
) -> Result<()> {
    let agent = ureq::Agent::config_builder()
        .timeout_global(Some(REQUEST_TIMEOUT))
        .timeout_connect(Some(CONNECT_TIMEOUT))
        .http_status_as_error(false)
        // The agent identifies the pod by its source address, so ignore HTTP_PROXY.
        .proxy(None)
        .build()
        .new_agent();
    let mut last_response = Instant::now();
    let mut last_note = String::new();
    loop {
        let note = match post(&agent, addr, flags) {
            Ok((status, body)) if status.is_success() => return output::print(body.trim_end()),
            // An agent of an earlier release has changed nothing, and is about to be replaced.
            Ok((StatusCode::BAD_REQUEST, body)) if body.contains("does not accept") => {
                last_response = Instant::now();
                waiting_note(addr, &format!("it needs an upgrade: {body}"))
            }
            Ok((_, body)) => {
                let what = "the node agent cannot install the capture rules";
                return Err(CliError::new("agent-failed", what).cause(body).into());
            }
            // It accepted the connection, so it is only slow.
            Err(error @ ureq::Error::Timeout(ureq::Timeout::Global)) => {
                last_response = Instant::now();
                waiting_note(addr, &error)
            }
            Err(error) if should_exit(last_response.elapsed()) => {
                return Err(unreachable(addr, &error).into());
            }
            Err(error) => waiting_note(addr, &error),
        };
        if note != last_note {
            output::note(&note);
            last_note = note;
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

fn post(
    agent: &ureq::Agent,
    addr: SocketAddr,
    flags: &[String],
) -> Result<(StatusCode, String), ureq::Error> {
    let mut response = agent.post(format!("http://{addr}/capture")).send_json(flags)?;
    Ok((response.status(), response.body_mut().read_to_string()?))
}

/// Whether to exit after waiting for `waited`. The kubelet publishes nothing about a container
/// until its postStart hook ends, so only an exit tells the controller. That happens once, because
/// further restarts would be delayed.
fn should_exit(state_dir: Option<&Path>, waited: Duration) -> bool {
    waited >= REPORT_AFTER
        && state_dir.is_some_and(|dir| File::create_new(dir.join(AGENT_UNREACHABLE)).is_ok())
}

fn unreachable(addr: SocketAddr, error: &ureq::Error) -> CliError {
    CliError::new(AGENT_UNREACHABLE, format!("still waiting for the agent of this node at {addr}"))
        .cause(error.to_string())
        .fix(format!("allow egress to TCP port {} of the node in NetworkPolicies", addr.port()))
        .fix("check that the node agent runs on this node")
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
        let range = VipRange::default();
        assert_eq!(is_installed(&record, "--capture=redirect", range), has_route(range));
        assert!(!is_installed(&record, "--capture=redirect\n--uid=1", range));
    }

    #[test]
    fn an_agent_of_an_earlier_release_is_waited_for() {
        use std::io::{BufRead as _, BufReader, Write as _};
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let agent = std::thread::spawn(move || {
            for (status, body) in [(400, "the agent does not accept \"--new\""), (200, "done")] {
                let (mut tcp, _) = listener.accept().unwrap();
                let mut request = Vec::new();
                BufReader::new(&tcp).read_until(b']', &mut request).unwrap();
                assert!(String::from_utf8_lossy(&request).contains("--new"));
                write!(tcp, "HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{body}").unwrap();
            }
        });
        request_install(addr, &["--new".to_owned()], |_| true).unwrap();
        agent.join().unwrap();
    }

    #[test]
    fn a_pod_without_an_agent_exits_once() {
        let dir = tempfile::tempdir().unwrap();
        let waits = [Duration::ZERO, REPORT_AFTER, REPORT_AFTER];
        assert_eq!(waits.map(|waited| should_exit(Some(dir.path()), waited)), [false, true, false]);
    }

    #[test]
    fn the_state_directory_is_found_in_both_spellings() {
        let find = |line: &str| state_dir(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
        assert_eq!(find("--join-with=kubernetes --state-dir=/state"), Some("/state".into()));
        assert_eq!(find("--state-dir /state --join-with kubernetes"), Some("/state".into()));
        assert_eq!(find("--join-with kubernetes --state-dir"), None);
    }
}
