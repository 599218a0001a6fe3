//! Applies access policies to plaintext UDP. The sidecar does not see those datagrams, so it has
//! the kernel close each port that is not open to everyone.

use crate::config::{PlaintextMode, SidecarConfig};
use causeway_capture::ClosedUdpPorts;
use causeway_model::PortKey;
use causeway_policy::{InboundPolicy, PortScope};
use causeway_runtime::Tasks;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use tokio::sync::watch;

/// Takes over the ports of the previous process. `None` unless plaintext is restricted.
pub(super) fn resume(config: &SidecarConfig) -> Option<ClosedUdpPorts> {
    let state_dir = config.state_dir.as_deref()?;
    let ports = match config.inbound.plaintext {
        PlaintextMode::Ignore => return None,
        PlaintextMode::DryRun => ClosedUdpPorts::open(state_dir).map(|_| None),
        PlaintextMode::Enforce | PlaintextMode::Refuse => {
            ClosedUdpPorts::resume(state_dir).map(Some)
        }
    };
    ports.inspect_err(warn_open).ok()?
}

/// Keeps `ports` in step with `policy`.
pub(super) fn keep_closed(
    ports: Option<ClosedUdpPorts>,
    mut policy: watch::Receiver<Arc<InboundPolicy>>,
    tasks: &Tasks,
) {
    let Some(mut ports) = ports else { return };
    let stop = tasks.token();
    policy.mark_changed();
    tasks.spawn("closed UDP ports", async move {
        let mut reported = Vec::new();
        while let Some(Ok(())) = stop.run_until_cancelled(policy.changed()).await {
            let policy = Arc::clone(&policy.borrow_and_update());
            let is_known = |port: &u16| policy.knows(PortScope::Application(PortKey::udp(*port)));
            let local = policy.restricted_udp().into_iter().filter(is_on_this_host);
            let mut wanted: BTreeSet<u16> = local.map(|socket| socket.port()).collect();
            wanted.extend(ports.closed().iter().filter(|port| !is_known(port)));
            ports.set(&wanted).unwrap_or_else(|error| warn_open(&error));
            let denied: Vec<u16> = ports.closed().iter().copied().filter(is_known).collect();
            for port in denied.iter().filter(|port| !reported.contains(*port)) {
                tracing::warn!(
                    port,
                    "an access policy closes this UDP port to plaintext, such as datagrams to the \
                     pod's IP: to open it, allow the cidrs 0.0.0.0/0 and ::/0 on that port"
                );
            }
            reported = denied;
        }
    });
}

fn is_on_this_host(socket: &SocketAddr) -> bool {
    !UdpSocket::bind((socket.ip(), 0))
        .is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

fn warn_open(error: &io::Error) {
    // Without the rules, `causeway check` reports the affected services.
    if error.kind() != ErrorKind::Unsupported {
        tracing::warn!(
            %error,
            "cannot update the capture rules: access policies may not apply to plaintext UDP"
        );
    }
}
