//! The settings of an ingress: a sidecar's, and those of its listeners.

mod spec;

pub use causeway_model::ingress::IngressProtocol;
pub use spec::{CertificateSpec, IngressListenSpec};

use crate::sidecar::SidecarConfig;
use causeway_model::IpNetwork;
use causeway_runtime::config::setting::{duration, inline, list, optional, path, secs, value};
use causeway_runtime::{ConfigDuration, ConfigReader, ConfigSection, settings};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The most entries of all listeners together, and the most certificates.
const MAX_ENTRIES: usize = 1000;
/// Each slow client's response holds one stream window. These leave room for 8,192 of them.
const STREAM_WINDOW: u32 = 128 << 10;
const STALLED_WINDOW: u32 = 1 << 30;
const ENTRY: &str = "[HOST@]IP:PORT=SERVICE.NAMESPACE:PORT";

settings! {
    /// The complete configuration of an ingress. [`IngressConfig::load`] validates it.
    pub struct IngressConfig {
        /// Its listeners.
        pub ingress: IngressSettings = inline().heading(IngressSettings::HEADING),
        /// Everything else.
        pub sidecar: SidecarConfig = inline().heading("As for a sidecar"),
    }
    then complete;
}

settings! {
    /// How an ingress accepts clients.
    pub struct IngressSettings {
        /// An address for plain HTTP, and the service that gets its requests; repeatable. With
        /// HOST, which may start with a wildcard, only those for that host.
        pub http: Vec<IngressListenSpec> = list(ENTRY).basic(),
        /// Like --http, for HTTPS.
        pub https: Vec<IngressListenSpec> = list(ENTRY).basic(),
        /// Like --https, but the service terminates TLS. They can share an address.
        pub tls_passthrough: Vec<IngressListenSpec> = list(ENTRY).basic(),
        /// An address whose connections go to a service as they are; repeatable.
        pub tcp: Vec<IngressListenSpec> = list("IP:PORT=SERVICE.NAMESPACE:PORT").basic(),
        /// PEM files with a certificate chain and its key, reloaded when they change; repeatable.
        /// The first is for clients whose server name matches none.
        pub certificate: Vec<CertificateSpec> = list("FILE[,KEY-FILE]").basic(),
        /// A PEM file with CA certificates and their revocation lists, reloaded when it changes.
        /// Clients of --https need a certificate from one of them.
        pub client_ca: Option<PathBuf> = path("FILE").basic(),
        /// Also serve clients without a valid certificate from --client-ca.
        pub client_certificate_optional: bool = value("BOOL", false),
        /// Also take listeners, certificates and routes from the platform's controller; needs
        /// --instance.
        pub from_controller: bool = value("BOOL", false),
        /// Load balancers that start each connection with a PROXY protocol header; repeatable.
        pub proxy_protocol_from: Vec<IpNetwork> = list("CIDR").basic(),
        /// Proxies whose X-Forwarded-For and related headers are kept; repeatable.
        pub trusted_proxy: Vec<IpNetwork> = list("CIDR").basic(),
        /// Maximum open requests, WebSockets and passthrough connections [default: 8192, or as
        /// many stream windows as transport.stalled-receive-window holds].
        pub max_requests: Option<u32> = optional::<u32>("N")
            .basic()
            .rule("an integer from 1 to 1000000", |max| matches!(max, None | Some(1..=1_000_000))),
        /// Maximum connections, and open requests, per IPv4 address or IPv6 /64 network.
        pub max_per_client: u32 = value("N", 1000).basic().range(1, 1_000_000),
        /// How long a client may pause while it sends a request body or receives a response.
        pub client_timeout: ConfigDuration = duration(secs(30)).basic().range(secs(1), secs(3600)),
        /// A request body up to this length is collected before the application gets the request,
        /// so that slow clients do not occupy it. 0 turns that off.
        pub body_buffer_size: u32 = value("BYTES", 64 << 10).range(0, 16 << 20),
        /// How long a connection stays open without a request. Keep it above that of an HTTP load
        /// balancer in front: 310s for OCI's, 620s for Google's.
        pub keep_alive_timeout: ConfigDuration =
            duration(secs(75)).basic().range(secs(1), secs(3600)),
    }
    then check;
}

impl IngressSettings {
    /// Their heading in the help.
    pub const HEADING: &str = "Ingress";

    /// The entries of all listeners.
    pub fn entries(&self) -> impl Iterator<Item = (IngressProtocol, &IngressListenSpec)> {
        use IngressProtocol::{Http, Https, Passthrough, Tcp};
        let lists = [
            (Http, &self.http),
            (Https, &self.https),
            (Passthrough, &self.tls_passthrough),
            (Tcp, &self.tcp),
        ];
        lists.into_iter().flat_map(|(protocol, all)| all.iter().map(move |spec| (protocol, spec)))
    }

    fn check(&self, file: &ConfigSection) {
        let mut hosts = BTreeSet::new();
        let mut protocols = BTreeMap::new();
        for (protocol, spec) in self.entries() {
            let key = protocol.flag().trim_start_matches('-');
            let addr = spec.listen.addr;
            let first = *protocols.entry(addr).or_insert(protocol);
            if !first.shares_port_with(protocol) {
                let what = if first.has_tls() { "TLS" } else { "plain HTTP" };
                file.reject(key, format!("{addr} already serves {what}: use another port"));
            } else if protocol == IngressProtocol::Tcp && spec.host.is_some() {
                file.reject(key, format!("{spec} has a host, which TCP does not name: remove it"));
            } else if !hosts.insert((addr, spec.host.as_ref().map(ToString::to_string))) {
                file.reject(key, format!("{spec} repeats the host and address of another entry"));
            }
        }
        let is_rejected = |keys: &[&str]| keys.iter().any(|key| file.is_rejected(key));
        if hosts.is_empty()
            && !self.from_controller
            && !is_rejected(&["http", "https", "tls-passthrough", "tcp"])
        {
            file.reject("http", "there is no listener: set http, https, tls-passthrough or tcp");
        }
        if self.https.is_empty() != self.certificate.is_empty()
            && !is_rejected(&["https", "certificate"])
        {
            file.reject("certificate", "https and certificate need each other: set both");
        }
        if self.client_ca.is_some() && self.https.is_empty() && !is_rejected(&["https"]) {
            file.reject("client-ca", "it applies only to the entries of https: add one");
        }
        if self.client_certificate_optional && self.client_ca.is_none() {
            file.reject("client-certificate-optional", "it has no effect without client-ca");
        }
        for (key, count) in [("https", hosts.len()), ("certificate", self.certificate.len())] {
            if count > MAX_ENTRIES {
                file.reject(key, format!("{count} entries, at most {MAX_ENTRIES} are allowed"));
            }
        }
    }
}

impl IngressConfig {
    /// Sets the keys whose defaults differ from a sidecar's.
    pub(crate) fn with_defaults(file: ConfigReader) -> ConfigReader {
        for (key, bytes) in
            [("stream-receive-window", STREAM_WINDOW), ("stalled-receive-window", STALLED_WINDOW)]
        {
            if !file.table("transport").has(key) {
                file.set(&format!("transport.{key}"), &bytes.to_string());
            }
        }
        file
    }

    fn complete(&mut self, file: &ConfigSection) {
        if self.ingress.from_controller && self.sidecar.instance.is_none() {
            file.reject("from-controller", "it requires instance, the platform's name for the pod");
        }
        let transport = &self.sidecar.transport;
        let windows = transport.stalled_receive_window / transport.stream_receive_window.max(1);
        self.ingress.max_requests.get_or_insert(windows.max(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(text: &str) -> Result<IngressConfig, String> {
        let reader = ConfigReader::parse("", &format!("state-dir = '/s'\n{text}"));
        crate::loading::read(
            IngressConfig::with_defaults(reader.unwrap()),
            Default::default(),
            |config: &IngressConfig| &config.sidecar,
        )
        .map_err(|errors| errors.to_string())
    }

    #[test]
    fn the_request_limit_follows_the_windows() {
        let limit =
            |more| load(&format!("http = '[::]:80=a.b:80'\n{more}")).unwrap().ingress.max_requests;
        assert_eq!(limit(""), Some(8192));
        assert_eq!(limit("transport.stream-receive-window = 2097152"), Some(512));
        assert_eq!(limit("max-requests = 7"), Some(7));
    }

    #[test]
    fn each_mistake_is_one_error() {
        for (text, expected) in [
            ("", "no listener"),
            ("http = 'a.b:80'", "[HOST@]IP:PORT"),
            ("http = '[::]:80=a.b:80/udp'", "[HOST@]IP:PORT"),
            ("http = 'a.*@[::]:80=a.b:80'", "DNS labels"),
            ("http = ['a@[::]:80=a.b:80', 'A@[::]:80=c.d:80']", "repeats"),
            ("http = '[::]:80=a.b:80'\ntls-passthrough = 'a@[::]:80=a.b:80'", "plain HTTP"),
            ("https = '[::]:443=a.b:80'", "set both"),
            ("tcp = 'a@[::]:22=a.b:22'", "has a host"),
            ("tcp = '[::]:80=a.b:22'\ntls-passthrough = 'a@[::]:80=a.b:80'", "serves TLS"),
            ("http = '[::]:80=a.b:80'\nclient-ca = '/ca'", "only to the entries of https"),
        ] {
            let error = load(text).unwrap_err();
            assert!(error.contains(expected) && error.lines().count() == 1, "{text}: {error}");
        }
    }
}
