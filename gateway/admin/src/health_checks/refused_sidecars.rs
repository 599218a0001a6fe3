//! Reports the sidecars that a restored or rebuilt cluster has lost, and how to get them back.

use super::findings::{CheckFindings, cluster_wide};
use super::{MAX_LISTED, Reason};
use causeway_api::LocationKind;
use causeway_api::check::warning;
use causeway_api::text::join_limited;
use causeway_catalog::Catalog;
use causeway_gateway_state::GatewayState;
use causeway_gateway_state::restore::{REPORT_PERIOD, recent_restore};
use causeway_model::{ServiceName, SpiffeId, SpiffeRole};
use causeway_runtime::clock::unix_now;
use std::time::{Duration, Instant};

/// How long sidecars may take to find a restored gateway.
const REATTACH_TIME: Duration = Duration::from_secs(12);

pub(super) fn check(state: &GatewayState, found: &mut CheckFindings) {
    let catalog = state.replica.catalog();
    let now = Instant::now();
    let restored_for = recent_restore(&catalog).map(|(_, age)| age);
    let at = cluster_wide(&state.replica, LocationKind::Registry);

    let lost = state.refused_sidecars.lost_services.list(now);
    if !lost.is_empty() {
        let named = lost.iter().map(|(service, identity)| format!("{service} by {identity}"));
        let seen = join_limited(named, MAX_LISTED, ", ");
        let why = "sidecars serve what the restored backup lacks, so they get no calls";
        let commands = join_limited(lost.iter().filter_map(declaration), MAX_LISTED, ", ");
        let fix = format!(
            "apply your documents again, with the policies of these services. Then, if you confirm \
             that these identities may serve them, run {commands}"
        );
        found.add(Reason::LostService, &at, warning("lost services", seen, why, fix));
    }

    let mut hosts = state.refused_sidecars.other_roots.list(now);
    hosts.retain(|ip| !is_linked_gateway(&catalog, &ip.to_string()));
    if !hosts.is_empty() && (restored_for.is_some() || is_new(&catalog)) {
        let hosts = join_limited(hosts.iter().map(ToString::to_string), MAX_LISTED, ", ");
        let seen = format!("handshakes fail with {hosts}");
        let why = match restored_for {
            Some(_) => "the backup is from before a root rotation, and lacks the newer root's key",
            None => "these hosts expect an earlier cluster at this address",
        };
        let fix = match restored_for {
            Some(_) => {
                "restore a later backup if there is one; if not, start their sidecars with an \
                 empty state directory and a new token"
            }
            None => {
                "if this cluster was rebuilt, start their sidecars with an empty state directory \
                 and a new token, and apply your documents again; in clusters that were linked \
                 with it, `causeway diagnose` shows how to link again"
            }
        };
        found.add(Reason::UntrustedRoot, &at, warning("trusted roots", seen, why, fix));
    } else if restored_for.is_some_and(|age| age > REATTACH_TIME)
        && lost.is_empty()
        && state.status.wait_file().is_none()
        && catalog.services().any(|service| !service.identities.is_empty())
        && has_no_workloads(state)
    {
        let why = "they are stopped, or look for gateways at the addresses from before the restore";
        let fix = "give a gateway one of those addresses or DNS names, or start the sidecars with \
            an empty state directory and a new token";
        let seen = "none is connected";
        found.add(Reason::MissingSidecars, &at, warning("sidecars", seen, why, fix));
    }
}

/// The command that lets an identity serve a service.
fn declaration((service, identity): &(ServiceName, SpiffeId)) -> Option<String> {
    let SpiffeRole::Workload { namespace, account } = identity.role() else { return None };
    Some(format!(
        "`causeway token create --service {service} --namespace {namespace} --account {account}`"
    ))
}

fn has_no_workloads(state: &GatewayState) -> bool {
    let live = state.workloads.read();
    live.attached.is_empty() && live.presence.workload_count() == 0
}

/// The check of the link reports those.
fn is_linked_gateway(catalog: &Catalog, host: &str) -> bool {
    let gateways = catalog.links().flat_map(|link| link.gateways.values());
    gateways.flat_map(|gateway| &gateway.link_addrs).any(|addr| addr.host() == host)
}

fn is_new(catalog: &Catalog) -> bool {
    let age = catalog.cluster().map(|cluster| unix_now().saturating_sub(cluster.created_at));
    age.is_some_and(|age| age < REPORT_PERIOD.as_secs())
}
