//! Detects whether other hosts can reach a served application directly, bypassing access policies.

use super::ServedPorts;
use crate::config::ServeSpec;
use causeway_capture::plan::INBOUND_CHECK;
use causeway_control::{ControlClient, ServedPolicies};
use causeway_model::{AccessMode, Protocol, ServiceName};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Time between checks. The application or the host's firewall rules can change at any time.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Checks services with an enforced policy and reports to the gateways, until `end`.
pub(crate) async fn watch_exposure(
    mut served: ServedPorts,
    control: ControlClient,
    end: CancellationToken,
) {
    let mut access = control.access();
    loop {
        let known = Arc::clone(&served.borrow_and_update());
        let protected: Vec<&ServeSpec> = {
            let access = access.borrow_and_update();
            known.iter().filter(|serve| has_enforced_policy(&access, serve)).collect()
        };
        let mut exposed: BTreeSet<ServiceName> = BTreeSet::new();
        for serve in protected {
            if !exposed.contains(&serve.service) && is_exposed(serve.upstream).await {
                exposed.insert(serve.service.clone());
            }
        }
        control.report_exposed(exposed.into_iter().collect());
        tokio::select! {
            () = end.cancelled() => return,
            () = sleep(CHECK_INTERVAL) => {}
            changed = access.changed() => if changed.is_err() { return },
            changed = served.changed() => if changed.is_err() { return },
        }
    }
}

/// Whether `serve` is a TCP port with an enforced access policy.
fn has_enforced_policy(access: &ServedPolicies, serve: &ServeSpec) -> bool {
    let policies =
        access.get(&serve.service).map(|entry| entry.policies.as_slice()).unwrap_or_default();
    serve.port.protocol != Protocol::Udp
        && policies.iter().any(|(_, policy)| policy.mode() == AccessMode::Enforce)
}

/// Whether the application at `upstream` accepts connections from other hosts.
async fn is_exposed(upstream: SocketAddr) -> bool {
    match timeout(CONNECT_TIMEOUT, TcpStream::connect((INBOUND_CHECK, upstream.port()))).await {
        Ok(Ok(_)) => true,
        // blocked by `causeway sidecar init --inbound refuse`
        Ok(Err(error)) if error.kind() == ErrorKind::HostUnreachable => false,
        _ => !upstream.ip().is_loopback(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[tokio::test]
    async fn a_wildcard_listener_is_exposed() {
        for (bound, exposed) in [("0.0.0.0:0", true), ("127.0.0.1:0", false)] {
            let application = TcpListener::bind(bound).unwrap();
            let port = application.local_addr().unwrap().port();
            assert_eq!(is_exposed(([127, 0, 0, 1], port).into()).await, exposed, "{bound}");
        }
    }
}
