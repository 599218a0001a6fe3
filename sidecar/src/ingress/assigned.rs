//! Compiles the entries from a controller into host tables. Unchanged parts keep their state.

use super::certificates::certificate_problem;
use super::hosts::{AssignedRoutes, HostTable, HostTarget};
use super::tls::ListenerTls;
use crate::names::SubscribedService;
use crate::routing::{OutboundRoute, PortRouteTable};
use causeway_control::CachedRoute;
use causeway_identity::{
    ClientAuthorities, IdentityError, PublicCertificate, PublicCertificateSet,
};
use causeway_model::ingress::{
    self, BackendEntry, ClientValidation, IngressEntries, IngressEntry, IngressProtocol,
    ListenerEntry,
};
use causeway_model::{PortKey, Revision, ServiceName, VipName};
use causeway_wire::view::ServiceView;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;
use tokio::sync::watch;

/// What a listener for HTTPS needs for handshakes.
struct ListenerCertificates {
    parsed: Vec<PublicCertificate>,
    clients: Option<Arc<ClientAuthorities>>,
    /// `None` until it has had a certificate.
    tls: Option<Arc<ListenerTls>>,
}

impl ListenerCertificates {
    /// Without `texts`, it keeps the certificates from `before`.
    fn new(
        texts: &[Arc<str>],
        validation: Option<&ClientValidation>,
        before: Option<&Self>,
    ) -> Result<Self, IdentityError> {
        let parsed = texts.iter().map(|pem| PublicCertificate::from_pem(pem, pem));
        let mut parsed = parsed.collect::<Result<Vec<_>, _>>()?;
        if let Some(before) = before
            && parsed.is_empty()
        {
            parsed.clone_from(&before.parsed);
        }
        let clients =
            validation.map(|one| ClientAuthorities::from_pem(&one.authorities, one.is_optional));
        let clients = clients.transpose()?.map(Arc::new);
        let set = Arc::new(PublicCertificateSet::default());
        set.replace(&parsed);
        let tls = (!parsed.is_empty()).then(|| ListenerTls::new(set, clients.clone()));
        Ok(Self { parsed, clients, tls: tls.transpose()?.map(Arc::new) })
    }
}

/// The last valid version of each entry. All maps have the keys of the entries.
#[derive(Default)]
pub(crate) struct AssignedConfiguration {
    texts: Arc<IngressEntries>,
    entries: BTreeMap<Arc<str>, IngressEntry>,
    errors: BTreeMap<Arc<str>, String>,
    certificates: BTreeMap<Arc<str>, ListenerCertificates>,
    tables: BTreeMap<Arc<str>, Arc<PortRouteTable>>,
}

impl AssignedConfiguration {
    /// Reads the entries that have changed.
    pub(crate) fn update(&mut self, texts: &Arc<IngressEntries>) {
        let old = std::mem::replace(&mut self.texts, Arc::clone(texts));
        for (key, text) in ingress::changes(&old, texts) {
            self.errors.remove(key);
            let Some(text) = text else {
                self.entries.remove(key);
                self.certificates.remove(key);
                continue;
            };
            if let Err(error) = self.read(key, text) {
                tracing::warn!(%key, %error, "invalid ingress entry; keeping its previous version");
                self.errors.insert(key.clone(), format!("{key} is invalid: {error}"));
            }
        }
    }

    fn read(&mut self, key: &Arc<str>, text: &str) -> Result<(), Box<dyn std::error::Error>> {
        let (entry, validation) = match serde_json::from_str(text)? {
            IngressEntry::MutualTlsListener(listener, validation) => {
                (IngressEntry::Listener(listener), Some(validation))
            }
            other => (other, None),
        };
        if let IngressEntry::Listener(ListenerEntry { protocol, certificates, .. }) = &entry {
            if *protocol == IngressProtocol::Https {
                let before = self.certificates.get(key);
                let new = ListenerCertificates::new(certificates, validation.as_ref(), before)?;
                self.certificates.insert(key.clone(), new);
            } else {
                self.certificates.remove(key);
            }
        }
        self.entries.insert(key.clone(), entry);
        Ok(())
    }

    /// Describes what needs attention.
    pub(crate) fn problems(&self) -> impl Iterator<Item = String> {
        let expiring = self.certificates.iter().flat_map(|(key, all)| {
            all.parsed.iter().filter_map(move |certificate| {
                certificate_problem(certificate, key, SystemTime::now())
            })
        });
        self.errors.values().cloned().chain(expiring)
    }

    pub(crate) fn backends(&self) -> impl Iterator<Item = &BackendEntry> {
        self.entries.values().filter_map(|entry| match entry {
            IngressEntry::Backend(backend) => Some(backend),
            _ => None,
        })
    }

    /// The hosts at each port of the ingress `name`.
    pub(crate) fn compile(
        &mut self,
        name: &ServiceName,
        subscribe: &dyn Fn(&VipName, u16) -> SubscribedService,
    ) -> BTreeMap<u16, HostTable<HostTarget>> {
        let mut routes = self.routes_by_listener();
        let before = std::mem::take(&mut self.tables);
        let http2 = self
            .backends()
            .filter(|backend| backend.http2)
            .map(|backend| (backend.service.clone(), backend.port));
        let http2: Arc<BTreeSet<_>> = Arc::new(http2.collect());
        let (_, view) =
            watch::channel(Some(ServiceView { name: name.clone(), offers: vec![] }.into()));
        let mut ports = BTreeMap::<_, Vec<_>>::new();
        for (key, entry) in &self.entries {
            let &IngressEntry::Listener(ListenerEntry { port, ref host, protocol, .. }) = entry
            else {
                continue;
            };
            let before = before.get(key).map(AsRef::as_ref);
            let compile =
                |routes| PortRouteTable::new(name, port, Arc::new(routes), before, subscribe);
            let table = routes.remove(key).map(compile).map(Arc::new);
            self.tables.extend(table.clone().map(|table| (key.clone(), table)));
            let certificates = self.certificates.get(key);
            let assigned = Some(Arc::new(AssignedRoutes {
                table,
                tls: certificates.and_then(|certificates| certificates.tls.clone()),
                clients: certificates.and_then(|certificates| certificates.clients.clone()),
                http2_backends: http2.clone(),
            }));
            let route = OutboundRoute::new(name.clone(), PortKey::tcp(port), view.clone());
            ports
                .entry(port)
                .or_default()
                .push((host.as_ref(), HostTarget { protocol, route, assigned }));
        }
        ports.into_iter().map(|(port, hosts)| (port, HostTable::new(hosts.into_iter()))).collect()
    }

    fn routes_by_listener(&self) -> BTreeMap<Arc<str>, Vec<CachedRoute>> {
        let mut routes = BTreeMap::<_, Vec<_>>::new();
        for entry in self.entries.values() {
            let IngressEntry::Route(entry) = entry else { continue };
            for listener in &entry.listeners {
                routes.entry(listener.clone()).or_default().push(CachedRoute {
                    name: entry.name.clone(),
                    created: Revision(entry.created),
                    route: Arc::clone(entry.clusterset_spec.as_ref().unwrap_or(&entry.spec)),
                });
            }
        }
        routes
    }
}
