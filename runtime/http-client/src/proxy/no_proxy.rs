//! The `NO_PROXY` list. Entries that it does not understand match nothing, because other programs
//! share the variable.

use causeway_model::HostPort;
use ipnet::IpNet;
use std::net::IpAddr;

#[derive(Clone)]
pub(super) struct NoProxy(String);

impl NoProxy {
    pub(super) fn new(list: &str) -> Self {
        Self(list.to_ascii_lowercase())
    }

    pub(super) fn matches(&self, target: &HostPort) -> bool {
        let mut entries = self.0.split(',').flat_map(str::split_whitespace);
        entries.any(|entry| match entry.trim_start_matches("*.").parse::<HostPort>() {
            Ok(entry) => entry.port() == target.port() && matches_host(entry.host(), target.host()),
            Err(_) => entry == "*" || matches_host(entry, target.host()),
        })
    }
}

fn matches_host(entry: &str, host: &str) -> bool {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return entry.trim_matches(['[', ']']).parse() == Ok(ip)
            || entry.parse::<IpNet>().is_ok_and(|network| network.contains(&ip));
    }
    let domain = entry.trim_start_matches("*.").trim_matches('.');
    let subdomain = host.trim_end_matches('.').strip_suffix(domain);
    subdomain.is_some_and(|subdomain| subdomain.is_empty() || subdomain.ends_with('.'))
}
