//! Lookup of the names known to this gateway.

use super::NameKind;
use crate::ingress_backends::ingress_backends;
use crate::wildcard::wildcard_matches;
use causeway_catalog::{Catalog, LinkRecord, TokenKind};
use causeway_gateway_state::{ClusterReplica, GatewayState, LinkTable, LiveWorkloads};
use causeway_model::{AccountPattern, ClusterLabels, Locality, ServiceName, SpiffeId, SpiffeRole};
use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of candidate names per comparison.
pub(super) const MAX_CANDIDATES: usize = 20_000;

/// Existing names, plus those created by the documents being applied.
pub(super) struct KnownNames {
    replica: Arc<ClusterReplica>,
    workloads: Arc<LiveWorkloads>,
    links: Arc<LinkTable>,
    catalog: Arc<Catalog>,
    backends: BTreeSet<ServiceName>,
    /// Kind and name of the documents being applied.
    pending: Arc<BTreeSet<(&'static str, String)>>,
    namespaces: OnceCell<BTreeSet<String>>,
    identities: OnceCell<BTreeSet<SpiffeId>>,
    identity_texts: OnceCell<BTreeSet<String>>,
    /// The names that exist, by kind, for the kinds that were needed. Thousands of documents may
    /// each refer to one of thousands.
    indexes: RefCell<BTreeMap<NameKind, BTreeSet<String>>>,
}

impl KnownNames {
    pub(super) fn new(
        state: &GatewayState,
        pending: Arc<BTreeSet<(&'static str, String)>>,
    ) -> Self {
        let namespaces = OnceCell::new();
        let identities = OnceCell::new();
        Self {
            replica: state.replica.clone(),
            workloads: state.workloads.clone(),
            links: state.links.clone(),
            catalog: state.replica.catalog(),
            backends: ingress_backends(state),
            pending,
            namespaces,
            identities,
            identity_texts: OnceCell::new(),
            indexes: RefCell::default(),
        }
    }

    /// Whether `name` exists. It may contain a `*` wildcard where [`NameKind`] allows one.
    pub(super) fn contains(&self, name_kind: NameKind, name: &str) -> bool {
        match name_kind {
            NameKind::New => true,
            NameKind::Service | NameKind::LocalService if self.is_backend(name) => true,
            NameKind::Service => self.is_local(name) || !self.exporting_clusters(name).is_empty(),
            NameKind::LocalService => match name.strip_prefix("*.") {
                Some(namespace) => namespace == "*" || self.namespaces().contains(namespace),
                None => self.is_local(name),
            },
            NameKind::Namespace => self.namespaces().contains(name),
            NameKind::Account => name.parse::<AccountPattern>().is_ok_and(|pattern| {
                self.is_indexed(name_kind, name, |account| pattern.matches(account) != Some(false))
            }),
            NameKind::Identity => {
                let short = name.split_once('/').and_then(|(namespace, account)| {
                    Some(format!("{namespace}/{}", causeway_model::account::parse(account).ok()?))
                });
                let exact = name.parse().ok().map(SpiffeId::with_account_label);
                let Some(above) = name.strip_suffix("/*").map(|above| format!("{above}/")) else {
                    return exact.is_some_and(|id| self.identities().contains(&id))
                        || short
                            .is_some_and(|short| self.is_indexed(name_kind, &short, |_| false));
                };
                let texts = || self.identities().iter().map(ToString::to_string).collect();
                let mut later = self.identity_texts.get_or_init(texts).range(above.clone()..);
                later.next().is_some_and(|id| id.starts_with(&above))
            }
            _ => self.is_indexed(name_kind, name, |known| wildcard_matches(name, known)),
        }
    }

    /// Whether `name` is a candidate, or is a pattern that `matches` one.
    fn is_indexed(&self, name_kind: NameKind, name: &str, matches: impl Fn(&str) -> bool) -> bool {
        let mut indexes = self.indexes.borrow_mut();
        let build = || self.candidates(name_kind, "").into_iter().collect();
        let index = indexes.entry(name_kind).or_insert_with(build);
        // long and dotted account names are stored in another form
        let is_literal = !name.contains(['*', '.']) && name.len() < 64;
        index.contains(name) || (!is_literal && index.iter().any(|known| matches(known)))
    }

    /// Whether all names of this kind are known. Imports are only known while their link is up, and
    /// client-only workloads are not reported at all.
    pub(super) fn is_complete(&self, name_kind: NameKind) -> bool {
        match name_kind {
            NameKind::Service | NameKind::Namespace => {
                self.catalog.links().all(|link| self.has_current_imports(link))
            }
            NameKind::CallerNamespace | NameKind::Account => {
                self.catalog.links().len() == 0
                    && self.catalog.attestors_after(None).next().is_none()
            }
            _ => true,
        }
    }

    fn has_current_imports(&self, link: &LinkRecord) -> bool {
        let is_current = self.links.with_peer(link.peer.id, |peer| {
            peer.sessions.values().any(|count| *count > 0) && !peer.imports.is_withheld()
        });
        is_current == Some(true) && !link.paused && !link.peer_paused
    }

    /// Returns the existing names to compare `name` with.
    pub(super) fn candidates(&self, name_kind: NameKind, name: &str) -> Vec<String> {
        match name_kind {
            NameKind::New => Vec::new(),
            NameKind::Service => self.local_services().chain(self.imported_services()).collect(),
            NameKind::LocalService if name.starts_with("*.") => {
                self.namespaces().iter().map(|namespace| format!("*.{namespace}")).collect()
            }
            NameKind::LocalService => self.local_services().collect(),
            NameKind::Namespace => self.namespaces().iter().cloned().collect(),
            NameKind::Cluster => {
                let linked = self.catalog.links().map(|link| link.peer.name.to_string());
                linked
                    .chain([self.replica.node.cluster().name.to_string()])
                    .chain(self.pending("Link"))
                    .collect()
            }
            NameKind::Selector => {
                let labels = self.cluster_labels().flat_map(ClusterLabels::as_map);
                let texts = labels.flat_map(|(key, value)| [key.clone(), format!("{key}={value}")]);
                BTreeSet::from_iter(texts).into_iter().collect()
            }
            NameKind::TrustDomain => {
                let linked = self.catalog.links().map(|link| link.peer.trust_domain.to_string());
                linked.chain([self.replica.node.cluster().trust_domain.to_string()]).collect()
            }
            NameKind::Identity if name.contains("://") => {
                self.identities().iter().map(ToString::to_string).collect()
            }
            NameKind::Identity => self.identities().iter().map(short_identity).collect(),
            NameKind::CallerNamespace => self.callers().map(|(namespace, _)| namespace).collect(),
            NameKind::Account => self.callers().map(|(_, account)| account).collect(),
            NameKind::Region => self.localities().map(|locality| locality.region).collect(),
            NameKind::Zone => self.localities().map(|locality| locality.zone).collect(),
            NameKind::Export => to_candidates(self.catalog.exports().map(|export| &export.service)),
            NameKind::AccessPolicy => {
                to_candidates(self.catalog.access_policies_after(None).map(|(name, _)| name))
            }
            NameKind::Route => to_candidates(self.catalog.routes_after(None).map(|(name, _)| name)),
            NameKind::Attestor => {
                to_candidates(self.catalog.attestors_after(None).map(|(name, _)| name))
            }
            NameKind::Credential => {
                to_candidates(self.catalog.tokens().filter_map(|token| match &token.kind {
                    TokenKind::Operator { name, .. } if !token.revoked => Some(name),
                    _ => None,
                }))
            }
            NameKind::Revoked => {
                to_candidates(self.catalog.revoked().map(|revoked| &revoked.revocation.subject))
            }
        }
    }

    /// The labels of the federation members among this cluster and the linked ones.
    pub(super) fn cluster_labels(&self) -> impl Iterator<Item = &ClusterLabels> {
        let linked = self.catalog.links().map(|link| &link.peer.name);
        let names = linked.chain([&self.replica.node.cluster().name]);
        names.filter_map(|name| self.catalog.cluster_labels(name))
    }

    /// Localities of gateways, linked clusters and workloads.
    fn localities(&self) -> impl Iterator<Item = Locality> {
        let own = self.catalog.gateways().map(|gateway| gateway.locality.clone());
        let linked = self.catalog.links().flat_map(|link| {
            let gateways = link.gateways.values().map(|gateway| gateway.locality.clone());
            gateways.chain([link.peer.locality.clone()])
        });
        let live = self.workloads.read();
        let workloads: BTreeSet<Locality> =
            live.presence.workloads().map(|workload| workload.row.locality.clone()).collect();
        drop(live);
        own.chain(linked).chain(workloads)
    }

    /// The linked clusters that offer a service of this name.
    pub(super) fn exporting_clusters(&self, name: &str) -> Vec<String> {
        let Ok(name) = name.parse::<ServiceName>() else { return Vec::new() };
        let offers = |link: &&LinkRecord| {
            let offered =
                self.links.with_peer(link.peer.id, |peer| peer.imports.by_name(&name).is_some());
            offered == Some(true)
        };
        self.catalog.links().filter(offers).map(|link| link.peer.name.to_string()).collect()
    }

    /// Whether this cluster has the service. One without ports or identities is only a placeholder.
    pub(super) fn is_local(&self, name: &str) -> bool {
        let service = name.parse().ok().and_then(|name: ServiceName| self.catalog.service(&name));
        service.is_some_and(|service| !service.is_placeholder()) || self.is_pending("Service", name)
    }

    /// Whether that document is being applied.
    pub(super) fn is_pending(&self, kind: &'static str, name: &str) -> bool {
        self.pending.contains(&(kind, name.to_owned()))
    }

    fn is_backend(&self, name: &str) -> bool {
        name.parse().is_ok_and(|name: ServiceName| self.backends.contains(&name))
    }

    fn pending(&self, kind: &'static str) -> impl Iterator<Item = String> {
        // A range lookup avoids scanning all documents for each document.
        let from = (kind, String::new());
        self.pending
            .range(from..)
            .take_while(move |(known, _)| *known == kind)
            .map(|(_, name)| name.clone())
    }

    fn local_services(&self) -> impl Iterator<Item = String> {
        let services = self
            .catalog
            .services()
            .filter(|service| !service.is_placeholder())
            .take(MAX_CANDIDATES);
        services.map(|service| service.name.to_string()).chain(self.pending("Service"))
    }

    fn imported_services(&self) -> Vec<String> {
        let linked = self.links.read();
        let offers = linked.values().flat_map(|peer| peer.imports.imports());
        offers.take(MAX_CANDIDATES).map(|offer| offer.name().to_string()).collect()
    }

    /// The namespaces of services.
    fn namespaces(&self) -> &BTreeSet<String> {
        self.namespaces.get_or_init(|| {
            let namespace =
                |name: String| name.rsplit_once('.').map(|(_, namespace)| namespace.to_owned());
            let backends = self.backends.iter().map(ToString::to_string);
            let all = self.local_services().chain(self.imported_services()).chain(backends);
            all.filter_map(namespace).collect()
        })
    }

    /// Identities that may serve a service, have a token, or are running in this cluster.
    fn identities(&self) -> &BTreeSet<SpiffeId> {
        self.identities.get_or_init(|| {
            let servers =
                self.catalog.services().flat_map(|service| service.identities.iter().cloned());
            let tokens = self.catalog.tokens().filter_map(|token| match &token.kind {
                TokenKind::Workload { identity, .. } => Some(identity.clone()),
                TokenKind::Gateway { .. } | TokenKind::Operator { .. } => None,
            });
            let mut candidates: BTreeSet<SpiffeId> = servers.chain(tokens).collect();
            candidates.extend(
                self.workloads
                    .read()
                    .presence
                    .workloads()
                    .map(|workload| workload.row.identity.clone()),
            );
            candidates
        })
    }

    /// Namespace and service account of each known identity.
    fn callers(&self) -> impl Iterator<Item = (String, String)> {
        self.identities().iter().filter_map(|id| match id.role() {
            SpiffeRole::Workload { namespace, account } => {
                Some((namespace.to_string(), account.to_string()))
            }
            _ => None,
        })
    }
}

/// Converts up to [`MAX_CANDIDATES`] names to strings.
fn to_candidates<T: ToString>(names: impl Iterator<Item = T>) -> Vec<String> {
    names.take(MAX_CANDIDATES).map(|name| name.to_string()).collect()
}

/// Formats a workload identity as `NAMESPACE/ACCOUNT`.
fn short_identity(id: &SpiffeId) -> String {
    match id.role() {
        SpiffeRole::Workload { namespace, account } => format!("{namespace}/{account}"),
        _ => id.to_string(),
    }
}
