//! Checks an intermediate CA under a company's root, and the files that it comes from.

use causeway_api::CheckResult;
use causeway_api::check::{failed, ok, warning};
use causeway_api::text::format_rough_duration;
use causeway_catalog::Catalog;
use causeway_gateway_state::ca_rotation::{requires_named_signers, summary};
use causeway_gateway_state::node::CaFiles;
use causeway_identity::CaSummary;
use std::time::SystemTime;

pub(super) fn expiry(ca: &CaSummary, now: SystemTime) -> CheckResult {
    // Scripts know the check by this name, whichever certificate of the chain expires first.
    const NAME: &str = "root certificate";
    let fix = "find out why its issuer does not renew the gateways' ca-certificate-file; without \
        that setting, run `causeway ca rotate --certificates FILE --key FILE`";
    let seen = match ca.expires.duration_since(now) {
        Ok(left) => format!("the intermediate expires in {}", format_rough_duration(left)),
        Err(past) => {
            let ago = format_rough_duration(past.duration());
            let cause = "no certificate can be issued, and new connections fail after 5 minutes";
            return failed(NAME, format!("the intermediate expired {ago} ago"), cause, fix);
        }
    };
    if now < ca.overdue_at {
        return ok(NAME, seen);
    }
    warning(NAME, seen, "the intermediate CA certificate has not been renewed", fix)
}

pub(super) fn files(files: &CaFiles) -> CheckResult {
    const NAME: &str = "CA files";
    let fix = "correct the files or their issuer; the gateway reads them again by itself";
    match files.problem() {
        Some(cause) => warning(NAME, "not used: the current CA keeps signing", cause, fix),
        None => ok(NAME, format!("{} is valid", files.path().display())),
    }
}

/// `None` unless a linked cluster has this cluster's root.
pub(super) fn shared_root(catalog: &Catalog) -> Option<CheckResult> {
    const NAME: &str = "shared root";
    let cluster = catalog.cluster()?;
    let link = catalog
        .links()
        .find(|link| link.roots.iter().any(|root| cluster.ca.roots.contains(root)))?;
    let seen = format!("cluster {} has the same root", link.peer.name);
    if requires_named_signers(catalog) {
        return Some(ok(NAME, seen));
    }
    let cause =
        "a CA under that root that names no trust domain can sign this cluster's identities";
    let fix = match summary(&cluster.ca)?.trust_domain {
        Some(_) => "set ca-certificate-file on the gateways; they refuse such CAs once the \
            certificates of the previous one have expired"
            .to_owned(),
        None => format!(
            "set ca-certificate-file to an intermediate with the URI name spiffe://{}",
            cluster.facts.trust_domain
        ),
    };
    Some(warning(NAME, seen, cause, fix))
}
