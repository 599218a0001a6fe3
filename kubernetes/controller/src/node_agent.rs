//! The node agent. It installs capture rules for pods, so that they need no privileges.
//!
//! Each sidecar calls it before starting (`causeway sidecar init --agent`). The request's source
//! address selects the network namespace, so a pod can only change its own. Only the first
//! request has an effect: later ones may come from the application.

use crate::error_chain::with_causes;
use axum::extract::{ConnectInfo, State};
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use causeway_capture::config::interface_addresses;
use causeway_inject::AGENT_PORT;
use causeway_runtime::{BindError, Tasks, bind_tcp};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Maximum number of pods set up concurrently.
const MAX_CONCURRENT_INSTALLS: usize = 8;
/// Maximum number of flags in a request.
const MAX_FLAGS: usize = 256;
/// Flags that a pod may pass. All others require privileges on the host.
const ALLOWED_FLAGS: [&str; 9] = [
    "--capture=redirect",
    "--capture-udp=",
    "--vip-range=",
    "--uid=",
    "--exclude-port=",
    "--exclude-cidr=",
    "--inbound=",
    "--inbound-from=",
    "--served-port=",
];

/// Why the capture rules of a pod were not installed.
#[derive(Debug, thiserror::Error)]
enum NodeAgentError {
    #[error("too many flags: {0}, the limit is {MAX_FLAGS}")]
    TooManyFlags(usize),
    #[error(
        "the agent does not accept {0:?}: allowed flags are {flags}",
        flags = ALLOWED_FLAGS.join(", ")
    )]
    ForbiddenFlag(String),
    #[error("no pod on this node has the address {0}")]
    UnknownPod(IpAddr),
    #[error("opening {}", path.display())]
    Open { path: PathBuf, source: io::Error },
    #[error("entering the pod's network namespace")]
    EnterNamespace(#[source] rustix::io::Errno),
    #[error("running causeway")]
    Spawn(#[source] io::Error),
    #[error("the thread in the pod's network namespace panicked")]
    Panicked,
    /// The output of `causeway sidecar init`.
    #[error("{0}")]
    InitFailed(String),
}

/// Binds the agent's port at the node's address.
pub(crate) fn bind(ip: IpAddr) -> Result<TcpListener, BindError> {
    bind_tcp("agent", "--pod-ips", SocketAddr::new(ip, AGENT_PORT))
}

/// Serves the pods of this node until `tasks` are canceled.
pub(crate) async fn serve(listener: TcpListener, tasks: &Tasks) -> io::Result<()> {
    let router = Router::new()
        .route("/capture", post(capture))
        .with_state(Arc::new(Semaphore::new(MAX_CONCURRENT_INSTALLS)));
    let listener = tokio::net::TcpListener::from_std(listener)?;
    let service = router.into_make_service_with_connect_info::<SocketAddr>();
    axum::serve(listener, service).with_graceful_shutdown(tasks.cancelled()).await
}

async fn capture(
    State(permits): State<Arc<Semaphore>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    Json(flags): Json<Vec<String>>,
) -> Result<String, (StatusCode, String)> {
    let failed = |status, error: NodeAgentError| (status, with_causes(&error));
    validate_flags(&flags).map_err(|error| failed(StatusCode::BAD_REQUEST, error))?;
    let _permit = permits.acquire().await;
    let pod = peer.ip().to_canonical();
    let installed = tokio::task::spawn_blocking(move || install(pod, &flags)).await;
    let installed =
        installed.map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, with_causes(&error)))?;
    match &installed {
        Ok(_) => tracing::info!(%pod, "capture rules installed"),
        Err(error) => {
            tracing::warn!(%pod, "cannot install the capture rules: {}", with_causes(error))
        }
    }
    installed.map_err(|error| failed(StatusCode::INTERNAL_SERVER_ERROR, error))
}

fn validate_flags(flags: &[String]) -> Result<(), NodeAgentError> {
    if flags.len() > MAX_FLAGS {
        return Err(NodeAgentError::TooManyFlags(flags.len()));
    }
    for flag in flags {
        let is_allowed = ALLOWED_FLAGS.iter().any(|known| {
            if known.ends_with('=') { flag.starts_with(known) } else { flag == known }
        });
        if !is_allowed {
            return Err(NodeAgentError::ForbiddenFlag(flag.clone()));
        }
    }
    Ok(())
}

/// Runs `causeway sidecar init` in the network namespace of the pod with this address.
fn install(pod: IpAddr, flags: &[String]) -> Result<String, NodeAgentError> {
    let network = find_network_namespace(Path::new("/proc"), pod)?;
    let network =
        File::open(&network).map_err(|source| NodeAgentError::Open { path: network, source })?;
    let flags = flags.to_vec();
    // Use a dedicated thread: after changing its namespace it must not return to the pool.
    let run = std::thread::spawn(move || {
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))
            .map_err(NodeAgentError::EnterNamespace)?;
        Command::new("causeway")
            .args(["sidecar", "init", "--once"])
            .args(flags)
            .output()
            .map_err(NodeAgentError::Spawn)
    });
    let done = run.join().map_err(|_| NodeAgentError::Panicked)??;
    let output = format!(
        "{}{}",
        String::from_utf8_lossy(&done.stdout),
        String::from_utf8_lossy(&done.stderr)
    );
    if !done.status.success() {
        return Err(NodeAgentError::InitFailed(output.trim().to_owned()));
    }
    Ok(output)
}

/// Finds the network namespace with this address by scanning the processes under `proc`.
fn find_network_namespace(proc: &Path, ip: IpAddr) -> Result<PathBuf, NodeAgentError> {
    let own = std::fs::read_link(proc.join("self/ns/net")).ok();
    let mut seen = HashSet::new();
    let processes = std::fs::read_dir(proc)
        .map_err(|source| NodeAgentError::Open { path: proc.to_owned(), source })?;
    for process in processes.flatten() {
        let path = process.path();
        let is_process = process
            .file_name()
            .to_str()
            .is_some_and(|name| name.bytes().all(|byte| byte.is_ascii_digit()));
        if !is_process {
            continue;
        }
        // A process may exit during the scan.
        let Ok(name) = std::fs::read_link(path.join("ns/net")) else {
            continue;
        };
        if Some(&name) != own.as_ref()
            && seen.insert(name)
            && interface_addresses(&path.join("net")).contains(&ip)
        {
            return Ok(path.join("ns/net"));
        }
    }
    Err(NodeAgentError::UnknownPod(ip))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_flags_that_affect_the_pod_are_accepted() {
        let flags = |flags: &[&str]| {
            validate_flags(&flags.iter().map(ToString::to_string).collect::<Vec<_>>())
        };
        flags(&["--capture=redirect", "--uid=1337", "--exclude-port=5432"]).unwrap();
        flags(&["--capture-udp=false", "--inbound=redirect", "--vip-range=250.0.0.0/8"]).unwrap();
        for wrong in [
            "--capture=vip",
            "--resolv-conf=/etc/passwd",
            "--unprivileged-ports",
            "--capture=redirect2",
            "x",
        ] {
            assert!(flags(&[wrong]).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_network_namespace_is_found_by_its_address() {
        let proc = tempfile::tempdir().unwrap();
        let process = |id: &str, network: &str, address: &str| {
            let path = proc.path().join(id);
            std::fs::create_dir_all(path.join("ns")).unwrap();
            std::fs::create_dir_all(path.join("net")).unwrap();
            std::os::unix::fs::symlink(network, path.join("ns/net")).unwrap();
            let trie = format!(
                "Main:\n  +-- 0.0.0.0/0 3 0 5\n     |-- {address}\n        /32 host LOCAL\n"
            );
            std::fs::write(path.join("net/fib_trie"), trie).unwrap();
            std::fs::write(
                path.join("net/if_inet6"),
                "fd000000000000000000000000000007 02 40 00 80 eth0\n",
            )
            .unwrap();
        };
        process("self", "net:[1]", "10.0.0.1");
        process("12", "net:[1]", "10.0.0.1");
        process("34", "net:[2]", "10.0.0.2");
        let find = |ip: &str| find_network_namespace(proc.path(), ip.parse().unwrap());
        assert_eq!(find("10.0.0.2").unwrap(), proc.path().join("34/ns/net"));
        assert_eq!(find("fd00::7").unwrap(), proc.path().join("34/ns/net"));
        assert!(find("10.0.0.1").is_err(), "the node's own network is nobody's");
        assert!(find("10.0.0.20").is_err());
    }
}
