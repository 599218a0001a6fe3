//! The HTTP proxy that the environment names, and the servers that it applies to. Tunnels to
//! gateways use it too.

mod client;
mod error;
mod no_proxy;

pub use client::ProxyClient;
pub use error::{ProxyError, ProxyFailure};

use causeway_model::HostPort;
use no_proxy::NoProxy;
use std::sync::LazyLock;

/// The first of these variables that is not empty names the proxy.
const VARIABLES: [&str; 4] = ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"];

/// A proxy and its exceptions. Not `Debug`, because it holds the password.
#[derive(Clone)]
pub struct ProxySettings {
    variable: &'static str,
    client: Result<ProxyClient, ProxyError>,
    no_proxy: NoProxy,
}

impl ProxySettings {
    /// The settings of this process, if it has a proxy. They are read once.
    pub fn from_environment() -> Option<&'static Self> {
        static SETTINGS: LazyLock<Option<ProxySettings>> = LazyLock::new(|| {
            ProxySettings::new(|name| Some(std::env::var_os(name)?.to_string_lossy().into_owned()))
        });
        SETTINGS.as_ref()
    }

    /// Reads the variables with `environment`. `None` if they name no proxy.
    pub fn new(environment: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let get = |name| environment(name).filter(|value| !value.trim().is_empty());
        let (variable, url) = VARIABLES.into_iter().find_map(|name| Some((name, get(name)?)))?;
        let no_proxy = get("NO_PROXY").or_else(|| get("no_proxy")).unwrap_or_default();
        Some(Self { variable, client: url.trim().parse(), no_proxy: NoProxy::new(&no_proxy) })
    }

    /// Whether `server` is neither this machine nor in `NO_PROXY`. Names are not resolved.
    pub fn applies_to(&self, server: &HostPort) -> bool {
        !is_this_machine(server) && !self.no_proxy.matches(server)
    }

    /// The client for the proxy.
    ///
    /// # Errors
    /// The URL is unusable. That is no error earlier, because it may be meant for other programs.
    pub fn client(&self) -> Result<&ProxyClient, ProxyError> {
        self.client.as_ref().map_err(Clone::clone)
    }

    /// Adds the proxy's address and its variable to `error`.
    pub fn failure(&self, error: ProxyError) -> ProxyFailure {
        let proxy = match &self.client {
            Ok(client) => format!("the proxy {} in {}", client.addr, self.variable),
            Err(_) => format!("the proxy in {}", self.variable),
        };
        ProxyFailure { proxy, error }
    }
}

fn is_this_machine(server: &HostPort) -> bool {
    if let Some(addr) = server.socket_addr() {
        let ip = addr.ip().to_canonical();
        return ip.is_loopback() || ip.is_unspecified();
    }
    // RFC 6761 section 6.3
    let name = server.host().trim_end_matches('.');
    name == "localhost" || name.ends_with(".localhost")
}

#[cfg(test)]
mod tests;
