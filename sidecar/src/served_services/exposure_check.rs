//! Detects ways around access policies: directly from other hosts, or through another service.

use super::ServedPorts;
use super::bindings::binding;
use crate::config::{PlaintextMode, ServeSpec, SharedPortsMode, SidecarConfig};
use crate::host_ports::has_external_listener;
use causeway_capture::ClosedUdpPorts;
use causeway_capture::plan::INBOUND_CHECK;
use causeway_control::{ControlClient, ServedPolicies};
use causeway_model::{AccessMode, PolicyName, ServiceName, Transport};
use causeway_wire::control::MAX_SERVED;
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
    config: SidecarConfig,
    mut served: ServedPorts,
    control: ControlClient,
    end: CancellationToken,
) {
    let mut access = control.access();
    loop {
        let known = Arc::clone(&served.borrow_and_update());
        let policies = Arc::clone(&access.borrow_and_update());
        let enforced = |service: &ServiceName| enforced_policies(&policies, service);
        let mut exposed = match config.inbound.shared_ports {
            SharedPortsMode::DryRun => sharing_unequal_policies(&known, enforced),
            SharedPortsMode::Enforce => BTreeSet::new(),
        };
        let protected: Vec<_> =
            known.iter().filter(|serve| !enforced(&serve.service).is_empty()).collect();
        for serve in protected {
            if !exposed.contains(&serve.service) && takes_plaintext(&config, serve).await {
                exposed.insert(serve.service.clone());
            }
        }
        control.report_exposed(exposed.into_iter().take(MAX_SERVED).collect());
        tokio::select! {
            () = end.cancelled() => return,
            () = sleep(CHECK_INTERVAL) => {}
            changed = access.changed() => if changed.is_err() { return },
            changed = served.changed() => if changed.is_err() { return },
        }
    }
}

fn enforced_policies(access: &ServedPolicies, service: &ServiceName) -> BTreeSet<PolicyName> {
    let all = access.get(service).into_iter().flat_map(|entry| &entry.policies);
    let enforced = all.filter(|(_, policy)| policy.mode() == AccessMode::Enforce);
    enforced.map(|(name, _)| name.clone()).collect()
}

/// The services that share an application port with one that has other `enforced` policies.
fn sharing_unequal_policies(
    served: &[ServeSpec],
    enforced: impl Fn(&ServiceName) -> BTreeSet<PolicyName>,
) -> BTreeSet<ServiceName> {
    let all: Vec<_> = served.iter().map(|one| (binding(one), enforced(&one.service))).collect();
    let sharing = all.iter().filter(|(one, own)| {
        all.iter().any(|(other, theirs)| one.shares_port_with(other) && own != theirs)
    });
    sharing.map(|(one, _)| one.service.clone()).collect()
}

/// Whether callers without a sidecar reach the application of `serve` regardless of policies.
async fn takes_plaintext(config: &SidecarConfig, serve: &ServeSpec) -> bool {
    let transport = serve.port.key().transport;
    match (transport, config.inbound.plaintext) {
        // rules may close the port, which cannot be tested without sending to the application
        (Transport::Udp, PlaintextMode::Ignore) => false,
        // a server outside the mesh has its own access control
        _ if serve.host.is_some() => false,
        (Transport::Udp, PlaintextMode::Refuse) if config.serve.contains(serve) => false,
        (Transport::Udp, PlaintextMode::Enforce | PlaintextMode::Refuse)
            if config.state_dir.is_some() && ClosedUdpPorts::is_supported() =>
        {
            false
        }
        (Transport::Udp, _) | (_, PlaintextMode::DryRun) => {
            has_external_listener(serve.upstream.port(), transport)
        }
        (Transport::Tcp, _) => is_exposed(serve.upstream).await,
    }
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

    #[tokio::test]
    async fn udp_is_exposed_without_capture_rules() {
        let text = "state-dir = \"s\"\ninbound.plaintext = \"enforce\"";
        let config = SidecarConfig::from_toml("x".as_ref(), text, Default::default()).unwrap();
        for (bound, exposed) in [("0.0.0.0:0", true), ("127.0.0.1:0", false)] {
            let application = std::net::UdpSocket::bind(bound).unwrap();
            let port = application.local_addr().unwrap().port();
            let serve = format!("dns.ops:53/udp=127.0.0.1:{port}").parse().unwrap();
            assert_eq!(takes_plaintext(&config, &serve).await, exposed, "{bound}");
        }
    }

    #[test]
    fn services_on_one_port_are_reported_if_their_policies_differ() {
        let served = [("db.a:1", 1), ("twin.a:2", 1), ("udp.a:1/udp", 1), ("other.a:1", 2)];
        let served: [ServeSpec; 4] =
            served.map(|(name, port)| format!("{name}=127.0.0.1:{port}").parse().unwrap());
        let closed = || BTreeSet::from(["closed.a".parse().unwrap()]);
        let [db, twin] = [0, 1].map(|index| served[index].service.clone());
        let only_db =
            |service: &ServiceName| if *service == db { closed() } else { BTreeSet::new() };
        assert_eq!(sharing_unequal_policies(&served, only_db), [db, twin].into());
        assert!(sharing_unequal_policies(&served, |_| closed()).is_empty());
    }
}
