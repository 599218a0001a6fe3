//! The configuration that a platform's controller assigns to an ingress.
//!
//! It is a map from keys to the JSON of an [`IngressEntry`], so that a change sends one entry.
//! Gateways read only the keys.

use crate::route::HostPattern;
use crate::{Route, RouteName, ServiceName, Since};
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Bound;
use std::sync::Arc;

/// Maximum size of one entry with its key, in bytes.
pub const MAX_ENTRY_BYTES: usize = 256 << 10;
/// Maximum [size](total_size) of the entries of all ingresses, in bytes. Quoted as JSON, they
/// still fit into one request to the admin API.
pub const MAX_TOTAL_BYTES: usize = 8 << 20;

/// The end of the service account that the ingress of a Gateway runs as.
pub const ACCOUNT_SUFFIX: &str = "-causeway";

/// The start of the key of a [`BackendEntry`].
const BACKEND: &str = "backend ";

/// The entries of one ingress. They contain private keys.
pub type IngressEntries = BTreeMap<Arc<str>, Arc<str>>;
/// Changed entries. `None` removes one.
pub type IngressChanges = BTreeMap<Arc<str>, Option<Arc<str>>>;

/// One part of the configuration.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum IngressEntry {
    /// Accepts the traffic for a host at a port.
    Listener(ListenerEntry),
    /// Applies to the traffic of listeners.
    Route(RouteEntry),
    /// Describes a backend of routes.
    Backend(BackendEntry),
    /// A listener for clients with certificates. Ingresses before 0.3 cannot read it.
    MutualTlsListener(ListenerEntry, ClientValidation),
}

/// What a listener does with a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IngressProtocol {
    /// Serves HTTP.
    Http,
    /// Terminates TLS and serves HTTP.
    Https,
    /// Relays TLS.
    Passthrough,
    /// Relays all bytes.
    Tcp,
}

impl IngressProtocol {
    /// The flag that configures it.
    pub fn flag(self) -> &'static str {
        match self {
            Self::Http => "--http",
            Self::Https => "--https",
            Self::Passthrough => "--tls-passthrough",
            Self::Tcp => "--tcp",
        }
    }

    /// Whether its connections start with a TLS handshake.
    pub fn has_tls(self) -> bool {
        matches!(self, Self::Https | Self::Passthrough)
    }

    /// Whether listeners for different hosts can have the two protocols on one port.
    pub fn shares_port_with(self, other: Self) -> bool {
        self == other || self.has_tls() && other.has_tls()
    }
}

/// A listener, on all addresses of the ingress.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct ListenerEntry {
    /// Its TCP port.
    pub port: u16,
    /// `None` for all other hosts.
    pub host: Option<HostPattern>,
    /// All listeners on the port must [go together](IngressProtocol::shares_port_with).
    pub protocol: IngressProtocol,
    /// Each is a chain and its key, as PEM. Without any, the listener keeps those that it has.
    #[serde(default)]
    pub certificates: Vec<Arc<str>>,
}

/// Which clients a listener accepts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientValidation {
    /// The CAs of their certificates, as PEM.
    pub authorities: Arc<str>,
    /// Whether clients without a valid certificate are served too.
    pub is_optional: bool,
}

/// A route.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct RouteEntry {
    /// Its name in logs and statistics.
    pub name: RouteName,
    /// The lower number wins a tie.
    pub created: u64,
    /// The keys of its listeners.
    pub listeners: Box<[Arc<str>]>,
    /// Its parent is the ingress, as `ACCOUNT.NAMESPACE`.
    pub spec: Arc<Route>,
    /// Replaces `spec` if it has fields that ingresses before 0.3 cannot read, like `clusterset`.
    #[serde(default, skip_serializing_if = "Since::<5>::omit")]
    pub clusterset_spec: Option<Arc<Route>>,
}

/// A port of a service.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct BackendEntry {
    /// The service.
    pub service: ServiceName,
    /// The port.
    pub port: u16,
    /// Whether it expects HTTP/2.
    #[serde(default)]
    pub http2: bool,
    /// Its servers, if it is outside the mesh.
    #[serde(default)]
    pub addresses: Vec<SocketAddr>,
    /// Set if it expects its requests over TLS.
    #[serde(default, skip_serializing_if = "Since::<5>::omit")]
    pub tls: Option<BackendTls>,
}

/// How to verify a backend.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackendTls {
    /// The server name to send.
    pub hostname: String,
    /// Its certificate must have one of these DNS names or URIs. If empty, the host name.
    pub alternative_names: Vec<String>,
    /// Who may have issued the certificate.
    pub authorities: BackendAuthorities,
    /// The ingress's own chain and key, as PEM.
    pub client_certificate: Option<Arc<str>>,
    /// Whether a backend in the mesh is called by its clusterset name.
    pub is_clusterset: bool,
}

/// The CAs of a backend.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum BackendAuthorities {
    /// Those that the operating system trusts.
    System,
    /// These certificates.
    Pem(Arc<str>),
    /// The settings are invalid for this reason, so every request fails.
    Invalid(String),
}

impl BackendEntry {
    /// The key of its entry.
    pub fn key(&self) -> String {
        format!("{BACKEND}{}:{}", self.service, self.port)
    }
}

/// The service of each [`BackendEntry`] in `entries`.
pub fn backend_services(entries: &IngressEntries) -> impl Iterator<Item = ServiceName> {
    let keys = entries.range::<str, _>((Bound::Included(BACKEND), Bound::Unbounded));
    let backends = keys.map_while(|(key, _)| key.strip_prefix(BACKEND));
    backends.filter_map(|backend| backend.split_once(':')?.0.parse().ok())
}

/// The approximate memory of an entry, in bytes.
pub fn entry_size(key: &str, entry: Option<&str>) -> usize {
    96 + key.len() + entry.map_or(0, str::len)
}

/// The approximate memory of `entries`, in bytes.
pub fn total_size(entries: &IngressEntries) -> usize {
    entries.iter().map(|(key, entry)| entry_size(key, Some(entry))).sum()
}

/// Applies `changes` to `entries`.
pub fn apply(entries: &mut IngressEntries, changes: IngressChanges) {
    for (key, entry) in changes {
        match entry {
            Some(entry) => entries.insert(key, entry),
            None => entries.remove(&key),
        };
    }
}

/// The entries that differ from `old` to `new`, in one pass over both. `None` is a removed one.
pub fn changes<'a>(
    old: &'a IngressEntries,
    new: &'a IngressEntries,
) -> impl Iterator<Item = (&'a Arc<str>, Option<&'a Arc<str>>)> {
    let mut old = old.iter().peekable();
    let mut new = new.iter().peekable();
    // unchanged texts are usually shared
    let is_same = |a: &Arc<str>, b: &Arc<str>| Arc::ptr_eq(a, b) || a == b;
    std::iter::from_fn(move || {
        loop {
            let order = match (old.peek(), new.peek()) {
                (Some((a, _)), Some((b, _))) if is_same(a, b) => Ordering::Equal,
                (Some((a, _)), Some((b, _))) => a.cmp(b),
                (Some(_), None) => Ordering::Less,
                (None, _) => Ordering::Greater,
            };
            if order.is_lt() {
                return old.next().map(|(key, _)| (key, None));
            }
            let (key, entry) = new.next()?;
            let before = old.next_if(|_| order.is_eq());
            if before.is_none_or(|(_, before)| !is_same(before, entry)) {
                return Some((key, Some(entry)));
            }
        }
    })
}

/// The [`changes`] in batches that each fit into a message.
pub fn difference(old: &IngressEntries, new: &IngressEntries) -> Vec<IngressChanges> {
    let mut batches = Vec::new();
    let mut batch = IngressChanges::new();
    let mut bytes = 0;
    for (key, entry) in changes(old, new).map(|(key, entry)| (key, entry.cloned())) {
        if bytes > MAX_ENTRY_BYTES {
            batches.push(std::mem::take(&mut batch));
            bytes = 0;
        }
        bytes += entry_size(key, entry.as_deref());
        batch.insert(key.clone(), entry);
    }
    batches.push(batch);
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_difference_has_only_changes_and_leads_to_the_new_entries() {
        let entry = |key: u32, fill: &str| (key.to_string().into(), fill.repeat(50_000).into());
        let mut old: IngressEntries = (0..40).map(|key| entry(key, "a")).collect();
        let new = (10..60).map(|key| entry(key, if key < 30 { "a" } else { "b" })).collect();
        let batches = difference(&old, &new);
        assert_eq!(batches.iter().map(IngressChanges::len).sum::<usize>(), 40);
        for batch in batches {
            assert!(batch.values().flatten().count() * 50_000 < 2 * MAX_ENTRY_BYTES);
            apply(&mut old, batch);
        }
        assert!(old == new);
    }

    #[test]
    fn backends_are_found_by_their_keys() {
        let service: ServiceName = "web.shop".parse().unwrap();
        let backend: BackendEntry =
            serde_json::from_str(r#"{ "service": "web.shop", "port": 80 }"#).unwrap();
        let keys = ["HTTPRoute a.b:1", &backend.key(), "listener a.b:1"];
        let entries = keys.map(|key| (key.into(), "".into())).into();
        assert_eq!(Vec::from_iter(backend_services(&entries)), [service]);
    }
}
