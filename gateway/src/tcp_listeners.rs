//! Binds the listeners of the TCP fallback.

use causeway_gateway_state::config::GatewayConfig;
use causeway_runtime::{BindError, bind_tcp};
use std::net::{SocketAddr, TcpListener};

const WHAT: &str = "the TCP fallback";

/// Binds the configured addresses, and the TCP ports with the numbers of the `overlay` ports. Those
/// are optional: something else may have been using them all along.
///
/// # Errors
/// An address of `--tcp-listen` cannot be bound.
pub(crate) fn bind(
    config: &GatewayConfig,
    overlay: &[SocketAddr],
) -> Result<Vec<TcpListener>, BindError> {
    let configured = config.tcp_listen.iter().map(|&addr| bind_tcp(WHAT, "--tcp-listen", addr));
    let mut listeners = configured.collect::<Result<Vec<_>, _>>()?;
    let own = || config.admin.iter().chain(&config.telemetry).chain(&config.tcp_listen);
    for &addr in overlay.iter().filter(|addr| own().all(|other| other.port() != addr.port())) {
        match bind_tcp(WHAT, "--listen", addr) {
            Ok(listener) => listeners.push(listener),
            Err(error) => tracing::warn!(%addr, %error, "this address accepts no TCP fallback"),
        }
    }
    Ok(listeners)
}
