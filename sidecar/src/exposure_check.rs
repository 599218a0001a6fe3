//! Whether other hosts can reach a served application around the sidecar, where access policies do not count.

use crate::config::ServeSpec;
use crate::served_services::ServedPorts;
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

/// How often it is looked: an application may be started, or its host's rules changed, at any time.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// How long a connection may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Looks until `end`, and tells the gateways. Only services with an enforced policy are looked at.
pub(crate) async fn watch(mut served: ServedPorts, control: ControlClient, end: CancellationToken) {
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

/// Whether an enforced access policy is for what is served over TCP.
fn has_enforced_policy(access: &ServedPolicies, serve: &ServeSpec) -> bool {
    let policies = access.get(&serve.service).map(|entry| entry.policies.as_slice()).unwrap_or_default();
    serve.port.protocol != Protocol::Udp
        && policies.iter().any(|(_, policy)| policy.mode() == AccessMode::Enforce)
}

/// Whether the application at `upstream` takes connections of other hosts.
async fn is_exposed(upstream: SocketAddr) -> bool {
    match timeout(CONNECT_TIMEOUT, TcpStream::connect((INBOUND_CHECK, upstream.port()))).await {
        Ok(Ok(_)) => true,
        // `causeway sidecar init --inbound refuse` keeps them away
        Ok(Err(error)) if error.kind() == ErrorKind::HostUnreachable => false,
        _ => !upstream.ip().is_loopback(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[tokio::test]
    async fn who_listens_on_all_addresses_can_be_reached() {
        for (bound, exposed) in [("0.0.0.0:0", true), ("127.0.0.1:0", false)] {
            let application = TcpListener::bind(bound).unwrap();
            let port = application.local_addr().unwrap().port();
            assert_eq!(is_exposed(([127, 0, 0, 1], port).into()).await, exposed, "{bound}");
        }
    }
}
