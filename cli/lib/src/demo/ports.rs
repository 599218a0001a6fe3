//! Checks that the demo's addresses are free before starting, mainly to detect another running
//! demo.

use super::topology::{DemoIngress, DemoPlan};
use crate::error::CliError;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, UdpSocket};

/// # Errors
/// Fails on the first address that cannot be bound.
pub(super) fn check(plan: DemoPlan) -> Result<(), CliError> {
    for gateway in plan.gateways() {
        UdpSocket::bind(gateway.overlay())
            .map_err(|error| bind_error("UDP", gateway.overlay(), &error))?;
        check_tcp(gateway.admin())?;
        check_tcp(gateway.telemetry())?;
    }
    for sidecar in plan.sidecars() {
        sidecar.listen().into_iter().flatten().try_for_each(check_tcp)?;
        check_tcp(sidecar.telemetry())?;
    }
    [DemoIngress::addr(), DemoIngress::telemetry()].into_iter().try_for_each(check_tcp)?;
    plan.calls().try_for_each(|call| check_tcp(call.listen_addr()))
}

fn check_tcp(addr: SocketAddr) -> Result<(), CliError> {
    TcpListener::bind(addr).map(drop).map_err(|error| bind_error("TCP", addr, &error))
}

fn bind_error(protocol: &str, addr: SocketAddr, error: &std::io::Error) -> CliError {
    let failure = CliError::new(
        "demo_address",
        format!("the demo needs {protocol} {addr} on this machine: {error}"),
    );
    match error.kind() {
        ErrorKind::AddrInUse => failure
            .cause("another process is using it, most likely another demo")
            .fix("stop the other demo, or find the process with `ss -tulpn`"),
        ErrorKind::AddrNotAvailable => failure
            .cause(
                "this system assigns only 127.0.0.1 to loopback, not all of 127.0.0.0/8 as \
                Linux does",
            )
            .fix(
                "run the demo on Linux, or add the addresses 127.0.11.1 to 127.0.13.20 to the \
                loopback interface",
            ),
        _ => failure,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_in_use_is_reported() {
        let held = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = held.local_addr().unwrap();
        let failure = check_tcp(addr).unwrap_err();
        assert!(failure.message.contains(&format!("TCP {addr}")), "{failure:?}");
        assert!(failure.causes[0].contains("another demo"), "{failure:?}");
        check_tcp(SocketAddr::new(addr.ip(), 0)).unwrap();
    }
}
