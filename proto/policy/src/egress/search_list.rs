//! The domains with which a resolver completes short names.

use std::sync::Arc;

/// A search list, in lower case and without final dots. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct SearchList(Arc<[String]>);

impl SearchList {
    /// Reads the text of a resolv.conf(5), in which the last `search` or `domain` line counts.
    pub fn from_resolv_conf(text: &str) -> Self {
        let mut lists = text.lines().filter_map(|line| {
            let mut words = line.split_whitespace();
            matches!(words.next()?, "search" | "domain").then_some(words)
        });
        let domains = lists.next_back().into_iter().flatten();
        Self(domains.map(|domain| domain.trim_end_matches('.').to_ascii_lowercase()).collect())
    }

    /// The names that `name` may stand for, including itself.
    pub fn completions(&self, name: &str) -> Vec<String> {
        let completed = self.0.iter().map(|domain| format!("{name}.{domain}"));
        completed.chain([name.to_owned()]).collect()
    }

    /// Whether `full` is `short` with one of the domains.
    pub fn completes(&self, short: &str, full: &str) -> bool {
        domain_after(short, full).is_some_and(|domain| self.0.iter().any(|listed| listed == domain))
    }

    /// The part of `host` before a pod's first domain, `NAMESPACE.svc.DOMAIN`. With its autopath
    /// plugin, CoreDNS answers for such a host with an alias to any completion of that part.
    pub fn autopath_name<'a>(&self, host: &'a str) -> Option<&'a str> {
        let own = self.0.first().filter(|domain| domain.contains(".svc."))?;
        host.strip_suffix(own.as_str())?.strip_suffix('.')
    }

    /// The name whose addresses an answer for `host` has, if it is an alias for `target`.
    pub fn answered_name<'a>(&self, host: &'a str, target: Option<&'a str>) -> &'a str {
        match (self.autopath_name(host), target) {
            (Some(short), Some(target)) if short == target || self.completes(short, target) => {
                target
            }
            _ => host,
        }
    }
}

/// The labels that follow `short` in `full`.
pub(super) fn domain_after<'a>(short: &str, full: &'a str) -> Option<&'a str> {
    full.strip_prefix(short)?.strip_prefix('.')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_autopath_answer_is_for_its_target() {
        let text = "domain old\nsearch shop.svc.k8s. svc.k8s Corp.test\nnameserver 192.0.2.1\n";
        let search = SearchList::from_resolv_conf(text);
        for (host, target, answered) in [
            ("evil.test.shop.svc.k8s", Some("evil.test"), "evil.test"),
            ("wiki.shop.svc.k8s", Some("wiki.corp.test"), "wiki.corp.test"),
            ("db.bank.shop.svc.k8s", Some("db.bank.svc.k8s"), "db.bank.svc.k8s"),
            // an ExternalName Service, a pod, and an ordinary alias
            ("db.shop.svc.k8s", Some("db.cloud.test"), "db.shop.svc.k8s"),
            ("db-0.db.shop.svc.k8s", None, "db-0.db.shop.svc.k8s"),
            ("a.test.cdn.test", Some("a.test"), "a.test.cdn.test"),
        ] {
            assert_eq!(search.answered_name(host, target), answered);
        }
    }
}
