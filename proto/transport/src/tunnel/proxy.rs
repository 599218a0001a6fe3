//! The HTTP proxy that the environment names: which gateways it applies to, and why it failed.
//!
//! Like the environment, this state belongs to the process.

mod error;

pub use error::ProxyFailure;

use crate::happy_eyeballs::resolve;
use crate::udp::canonical;
use causeway_http_client::proxy::{ProxyError, ProxySettings};
use causeway_model::HostPort;
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

/// Maximum entries in each list of the state, because peers choose the addresses.
const MAX_ENTRIES: usize = 1024;

/// Resolves a gateway's address. Tunnels only know IP addresses, so this also remembers those whose
/// name is in `NO_PROXY`.
///
/// # Errors
/// The resolver's error, with the host name added.
pub async fn resolve_gateway(host: &HostPort) -> io::Result<Vec<SocketAddr>> {
    let addrs = resolve(host).await?;
    if let Some(proxy) = TunnelProxy::from_environment() {
        proxy.record_name(host, &addrs);
    }
    Ok(addrs)
}

/// Why the proxy failed in the latest attempt to open a tunnel to `addr`. Waits for an attempt in
/// progress. `None` if the tunnel opened, or no proxy applies.
pub async fn proxy_failure(addr: SocketAddr) -> Option<ProxyFailure> {
    TunnelProxy::from_environment()?.latest_failure(addr).await
}

pub(super) struct TunnelProxy {
    pub(super) settings: ProxySettings,
    state: Mutex<TunnelProxyState>,
}

#[derive(Default)]
struct TunnelProxyState {
    excluded_by_name: VecDeque<(SocketAddr, ())>,
    latest_attempts: VecDeque<(SocketAddr, watch::Receiver<Option<ProxyFailure>>)>,
    /// Each error is logged once, until the gateway for which it was logged is reached.
    logged: VecDeque<(ProxyError, SocketAddr)>,
}

impl TunnelProxy {
    pub(super) fn from_environment() -> Option<&'static Self> {
        static PROXY: LazyLock<Option<TunnelProxy>> =
            LazyLock::new(|| ProxySettings::from_environment().cloned().map(TunnelProxy::new));
        PROXY.as_ref()
    }

    fn new(settings: ProxySettings) -> Self {
        Self { settings, state: Mutex::default() }
    }

    pub(super) fn applies_to(&self, addr: SocketAddr) -> bool {
        let addr = canonical(addr);
        // the synthetic addresses of transit and tunnels are multicast
        !addr.ip().is_multicast()
            && self.settings.applies_to(&addr.into())
            && !self.state().excluded_by_name.contains(&(addr, ()))
    }

    fn record_name(&self, host: &HostPort, addrs: &[SocketAddr]) {
        if !self.settings.applies_to(host) {
            for addr in addrs {
                remember(&mut self.state().excluded_by_name, canonical(*addr), ());
            }
        }
    }

    /// Records that a tunnel to the gateway at `addr` is being opened.
    pub(super) fn begin(&self, addr: SocketAddr) -> ProxyAttempt<'_> {
        let addr = canonical(addr);
        let (failure, receiver) = watch::channel(None);
        remember(&mut self.state().latest_attempts, addr, receiver);
        ProxyAttempt { proxy: self, addr, failure }
    }

    async fn latest_failure(&self, addr: SocketAddr) -> Option<ProxyFailure> {
        let addr = canonical(addr);
        let (_, mut failure) =
            self.state().latest_attempts.iter().find(|(to, _)| *to == addr)?.clone();
        failure.wait_for(Option::is_some).await.ok()?.clone()
    }

    fn state(&self) -> MutexGuard<'_, TunnelProxyState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Adds or replaces an entry. A full list loses its oldest one.
fn remember<K: PartialEq, V>(list: &mut VecDeque<(K, V)>, key: K, value: V) {
    list.retain(|(other, _)| *other != key);
    list.truncate(MAX_ENTRIES - 1);
    list.push_front((key, value));
}

/// An attempt to reach a gateway, both directly and through the proxy.
pub(super) struct ProxyAttempt<'a> {
    proxy: &'a TunnelProxy,
    addr: SocketAddr,
    failure: watch::Sender<Option<ProxyFailure>>,
}

impl ProxyAttempt<'_> {
    pub(super) fn succeed(self) {
        self.proxy.state().logged.retain(|(_, addr)| *addr != self.addr);
    }

    pub(super) fn fail(self, error: ProxyError) -> ProxyFailure {
        let failure = ProxyFailure(self.proxy.settings.failure(error.clone()));
        let mut state = self.proxy.state();
        if !state.logged.iter().any(|(logged, _)| *logged == error) {
            remember(&mut state.logged, error, self.addr);
            tracing::warn!(
                addr = %self.addr, error = %failure,
                "cannot reach a gateway directly or through the proxy"
            );
        }
        self.failure.send_replace(Some(failure.clone()));
        failure
    }
}

#[cfg(test)]
mod tests;
