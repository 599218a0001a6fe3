//! Gathers what only this gateway can know about itself. Other gateways ask for the causes.

use super::findings::{CheckFindings, local, set_age};
use super::{
    Reason, certificates, company_ca, disk, federation, host, refused_sidecars, rejected_objects,
    restores,
};
use crate::scope::NamespaceScope;
use causeway_api::LocationKind;
use causeway_api::check::{WAIT_FILE_CHECK, failed};
use causeway_api::diagnosis::CauseLocation;
use causeway_gateway_state::{ClusterReplica, GatewayState};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::{Instant, SystemTime};

pub(crate) fn check(state: &GatewayState) -> CheckFindings {
    let mut found = CheckFindings::default();
    let here = local(&state.replica, LocationKind::Gateway, state.replica.node.id());
    let now = Instant::now();
    let probe = state.status.disk.status();
    let writable = disk::writable(state.status.disk.dir(), &probe, now);
    let failing_for = probe.failure.map(|(_, since)| now.saturating_duration_since(since));
    set_age(found.add(Reason::FailingDisk, &here, writable), failing_for);
    found.add(Reason::FullDisk, &here, disk::available(state.status.disk.dir()));

    let svid = state.replica.node.svid().current();
    let wall_time = SystemTime::now();
    let validity = certificates::SvidValidity {
        issued: svid.issued_at(),
        renew_at: svid.renew_at(),
        not_after: svid.not_after(),
    };
    let expired_for = wall_time.duration_since(validity.not_after).ok();
    let reason = expired_for.map_or(Reason::CertificateExpiring, |_| Reason::CertificateExpired);
    set_age(found.add(reason, &here, certificates::gateway_svid(validity, wall_time)), expired_for);
    check_signing(&state.replica, &here, &mut found);
    // only the leading controller applies documents
    rejected_objects::check(state, &NamespaceScope::default(), &mut found);
    restores::check_denials(state, &mut found);
    refused_sidecars::check(state, &mut found);
    federation::check_takeovers(state, &mut found);
    if let Some(file) = state.status.wait_file() {
        let why = "until it is deleted, this gateway accepts no sidecars, gateways or links";
        let fix = format!("apply your documents, and then delete {}", file.display());
        let check = failed(WAIT_FILE_CHECK, file.display().to_string(), why, fix);
        found.add(Reason::WaitingGateway, &here, check);
    }

    let paths = state.forwarder.paths().into_iter();
    let routes: Vec<_> =
        paths.filter_map(|path| Some((path.addr, route_mtu(path.addr)?))).collect();
    found.add(Reason::MtuTooSmall, &here, host::path_mtu(&routes));
    let sockets = state.forwarder.sockets();
    for check in host::buffers(sockets.receive_buffer, sockets.send_buffer) {
        found.add(Reason::SmallSocketBuffers, &here, check);
    }
    let cpu_wait = host::cpu_wait(state.telemetry.own_load().cpu_wait_percent);
    let host = Some(rustix::system::uname().nodename().to_string_lossy().into_owned());
    found.add(Reason::CpuStarvation, &CauseLocation { host, ..here }, cpu_wait);
    found
}

fn check_signing(replica: &ClusterReplica, here: &CauseLocation, found: &mut CheckFindings) {
    let node = &replica.node;
    let seal = replica.seal_keys();
    let store = node.seal_store();
    let seal_key = certificates::seal_key(node.role(), store.known().first(), seal.as_ref().err());
    found.add(Reason::CannotSign, here, seal_key);
    if seal.is_ok_and(|seal| seal.keys().len() > 1 && !store.is_in_key_file(seal.current())) {
        found.add(Reason::OldSealKeyFile, here, certificates::old_seal_key_file(store));
    }
    if let Some(files) = node.ca_files() {
        found.add(Reason::InvalidCaFiles, here, company_ca::files(files));
    }
}

/// The kernel's MTU for packets to `addr`, which includes what it learned from ICMP. Sends nothing.
fn route_mtu(addr: SocketAddr) -> Option<u32> {
    let socket = match addr {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)),
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)),
    };
    let socket = socket.ok()?;
    socket.connect(addr).ok()?;
    match addr {
        #[cfg(target_os = "linux")]
        SocketAddr::V4(_) => rustix::net::sockopt::ip_mtu(&socket).ok(),
        #[cfg(target_os = "linux")]
        SocketAddr::V6(_) => rustix::net::sockopt::ipv6_mtu(&socket).ok(),
        #[cfg(not(target_os = "linux"))]
        _ => None,
    }
}
