//! The settings of a gateway.

use super::admin_name::AdminName;
use super::advertised_addr::AdvertisedAddr;
use super::ca::CaSettings;
use causeway_model::{
    ClusterId, ClusterName, Defaults, GatewayName, GatewayRole, IpNetwork, TrustDomain,
};
use causeway_otlp::OtlpConfig;
use causeway_runtime::config::setting::{
    duration, inline, list, optional, path, secret, secs, table, value,
};
use causeway_runtime::{ConfigDuration, ConfigSection, LogFormat, Secret, settings};
use causeway_transport::{STANDARD_DATAGRAM, TransportSettings};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

settings! {
    /// The flags and keys of a gateway. `GatewayConfig` has the private ones in validated form.
    pub struct GatewaySettings {
        /// The cluster's name, a DNS label such as iad.
        pub(super) cluster: Option<ClusterName> =
            optional("NAME").required("the name of this gateway's cluster, for example iad"),
        /// The gateway's name in commands, as an alternative to its node id [default: the host
        /// name].
        ///
        /// The gateway has no name if none is given and the host name is not a valid one.
        pub name: Option<GatewayName> = optional("NAME"),
        /// The region the gateway runs in; nearer endpoints are preferred.
        pub(super) region: Option<String> =
            optional("REGION").required("the region it runs in, for example us-ashburn-1"),
        /// The zone (availability domain) in that region.
        pub(super) zone: Option<String> = optional("ZONE")
            .required("the zone (availability domain) it runs in, for example AD-1"),
        /// Directory for the registry, keys and certificates; created with mode 0700.
        pub(super) data_dir: Option<PathBuf> =
            path("DIR").required("the directory for its registry and keys"),
        /// The overlay's UDP address, usually port 7443; repeatable.
        pub listen: Vec<SocketAddr> =
            list("IP:PORT").required("the UDP address of the overlay, for example 0.0.0.0:7443"),
        /// The address that others use to reach this gateway [default: the --listen address].
        /// Prefix cluster= to limit it to this cluster's sidecars and gateways, or link= for linked
        /// clusters. Repeatable.
        pub advertise: Vec<AdvertisedAddr> = list("[cluster=|link=]HOST:PORT"),
        /// The admin API's HTTPS address, usually port 7444 [default: not served].
        pub admin: Option<SocketAddr> = optional("IP:PORT"),
        /// A name or address that operators use to reach the admin API, added to its certificate;
        /// CLI contexts use the first [default: the --admin address, or the advertised host if that
        /// is 0.0.0.0 or [::]]. Repeatable.
        pub admin_names: Vec<AdminName> = list("HOST[:PORT]").key("admin-name"),
        /// Address for /metrics, /live and /ready over plain HTTP, preferably on loopback [default:
        /// not served].
        pub telemetry: Option<SocketAddr> = optional("IP:PORT"),
        /// The SPIFFE trust domain; fixed at the first start [default: CLUSTER-<12 hex of the root
        /// key's hash>.mesh].
        pub trust_domain: Option<TrustDomain> = optional("TD").heading("First start"),
        /// The cluster's id, 1 to 16777215; fixed at the first start [default: the first 24 bits of
        /// SHA-256 of the trust domain].
        pub cluster_id: Option<ClusterId> = optional("N"),
        /// The join token for an additional gateway, from `causeway token create --role gateway`.
        pub(super) join: Option<Secret<String>> = secret("TOKEN"),
        /// A file with the join token, or - for standard input; keeps the token hidden from other
        /// users of this host.
        pub join_file: Option<PathBuf> = path("FILE").conflicts_with("join"),
        /// The name of the CLI context to write [default: the cluster's name on its first gateway,
        /// none on others].
        pub context: Option<String> = optional("NAME"),
        /// gateway (stores the registry and signs certificates) or forwarder (only forwards
        /// packets).
        pub role: GatewayRole = value("ROLE", GatewayRole::Gateway).heading("Settings"),
        /// The release whose default behavior the cluster uses: 0.2, or 0.3 for new clusters. It
        /// applies once all gateways have the same value. `causeway check` lists what would change.
        pub defaults: Defaults = value("RELEASE", Defaults::V0_2).omit_default(),
        /// A file with the key that seals the CA key: 64 hexadecimal digits, the same on every
        /// gateway. A rotation adds a line [default: generated in the data directory].
        pub seal_key_file: Option<PathBuf> = path("FILE"),
        /// If this file exists at startup, serve only the admin API until it is deleted; lets you
        /// update a restored registry before sidecars use it.
        pub wait_file: Option<PathBuf> = path("FILE"),
        /// The registry's election timeout, up to 1s; raise it on busy hosts [default: 300ms].
        pub(super) election_timeout: Option<ConfigDuration> = optional("DURATION"),
        /// The packet path.
        pub forwarder: GatewayForwarderSettings = table(),
        /// QUIC and datagram settings.
        pub(super) transport: GatewayTransportSettings = table(),
        /// A further address for the TCP fallback, usually on port 443, which others also try;
        /// repeatable.
        pub tcp_listen: Vec<SocketAddr> = list("IP:PORT"),
        /// A network, such as that of a private line, in which the addresses of linked gateways are
        /// used first; repeatable.
        pub prefer_network: Vec<IpNetwork> = list("CIDR"),
        /// Maximum time to drain on shutdown.
        pub drain: Duration = duration(secs(15)),
        /// Log filter, such as info or warn,causeway_gateway=debug [default: $CAUSEWAY_LOG, else
        /// $RUST_LOG, else info].
        pub log: Option<String> = optional("FILTER"),
        /// text or json.
        pub log_format: LogFormat = value("FORMAT", LogFormat::Text),
        /// The certificate authority.
        pub ca: CaSettings = inline().heading("Certificates"),
        /// Where to push the metrics.
        pub otlp: OtlpConfig = inline().heading("OpenTelemetry"),
    }
}

settings! {
    /// The `[forwarder]` table.
    pub struct GatewayForwarderSettings {
        /// Number of forwarding threads and sockets [default: one per core].
        pub threads: usize = value("N", 0),
    }
}

settings! {
    /// The `[transport]` table.
    pub(super) struct GatewayTransportSettings {
        /// Maximum UDP payload of the gateway's own connections in bytes, 1200 to 8900; forwarded
        /// packets may have any size.
        pub(super) datagram_size: u16 = value("BYTES", STANDARD_DATAGRAM),
        /// Use TLS over TCP where UDP is blocked, on the port of --listen.
        pub(super) tcp_fallback: bool = value("BOOL", true),
    }
    then check;
}

impl GatewayTransportSettings {
    pub(super) fn to_transport(&self) -> TransportSettings {
        let Self { datagram_size, tcp_fallback } = *self;
        TransportSettings { datagram_size, tcp_fallback, ..TransportSettings::default() }
    }

    fn check(&self, table: &ConfigSection) {
        self.to_transport().check(table);
    }
}
