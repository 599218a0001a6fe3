//! Detects the DNS domain of the Kubernetes cluster.

/// Written by the kubelet.
const RESOLV_CONF: &str = "/etc/resolv.conf";
const DEFAULT_DOMAIN: &str = "cluster.local";

/// The cluster domain from this pod's DNS search list, or `cluster.local`.
pub fn cluster_domain() -> String {
    let text = std::fs::read_to_string(RESOLV_CONF).unwrap_or_default();
    domain_from_search_list(&text).unwrap_or(DEFAULT_DOMAIN).to_owned()
}

/// Extracts DOMAIN from `search NAMESPACE.svc.DOMAIN svc.DOMAIN DOMAIN`.
fn domain_from_search_list(resolv_conf: &str) -> Option<&str> {
    let lines = resolv_conf.lines().filter_map(|line| line.trim_start().strip_prefix("search"));
    let domain =
        lines.flat_map(str::split_whitespace).find_map(|name| name.strip_prefix("svc."))?;
    Some(domain.trim_end_matches('.')).filter(|domain| !domain.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_domain_comes_from_the_search_list() {
        let text = "nameserver 10.0.0.10\nsearch mesh.svc.corp.example. svc.corp.example. \
            corp.example.\noptions ndots:5\n";
        assert_eq!(domain_from_search_list(text), Some("corp.example"));
        assert_eq!(domain_from_search_list("nameserver 1.1.1.1\nsearch example.com\n"), None);
        assert_eq!(domain_from_search_list("search svc. x"), None);
    }
}
